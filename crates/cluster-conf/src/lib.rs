//! cluster.conf: reads it, checks it, edits its text, and computes the time limits that follow from it.
#![forbid(unsafe_code)]

pub mod bound;
pub mod check;
pub mod conf;
pub mod diff;
pub mod edit;
pub mod fence;
pub mod file;
pub mod job;
mod node_id;
mod pair;
pub mod proof;
mod reader;
pub mod schema;
pub mod secret;
mod syntax;

pub use bound::{Bound, grace_of_pair, grace_of_restart};
pub use conf::{ClusterNode, Conf, ConfError, MAX_FILE, MAX_NODES, MAX_VOTERS};
pub use edit::{hash, without};
pub use fence::{Device, FenceDaemon, Method, Watchdog};
pub use node_id::NodeId;
pub use secret::without_secrets;
