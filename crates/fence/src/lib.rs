//! Runs fence agents: programs that get `name=value` lines on stdin, and whose exit status says whether a
//! node is off.
//!
//! [`run`] carries out a [`Job`]. [`plan`] decides in which order the devices of a method are switched, and [`way`] how
//! to make sure that each device is really off. [`options`] builds the agent's input, and [`agent`] calls the agent
//! with a deadline.
//!
//! [`metadata`] is an agent's description of itself, and [`describe`] asks the agent for it. With its help,
//! [`complaints`] finds the errors of a device in cluster.conf.
#![forbid(unsafe_code)]

pub mod agent;
pub mod complaints;
pub mod describe;
pub mod metadata;
mod off;
pub mod options;
pub mod plan;
pub mod run;
mod status;
mod step;
pub mod way;

pub use agent::Agents;
pub use cluster_conf::job::{Action, End, Job};
pub use metadata::Metadata;
pub use run::Rest;
