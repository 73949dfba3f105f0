//! Starts, lists, stops and moves Xen domains. A cluster lock for each domain says which host runs it.
//!
//! There are three layers, and no import leads upwards: `cmd` with `args` and `help`, below them `backup`, and then the rest.
#![forbid(unsafe_code)]

mod args;
pub mod backup;
mod cluster;
mod cmd;
mod context;
mod definition;
mod enrolled;
mod gates;
mod guest_md;
mod help;
mod history;
pub mod hotplug;
mod image;
mod making;
mod migrate;
mod names;
mod nics;
mod pause;
mod progress;
mod question;
mod remote;
mod running;
mod saved;
mod unfinished;
mod volume;
mod whereabouts;
pub mod xend;
mod xendomains;

pub use args::Args;
pub use cmd::main;
pub use cmd::maintenance::drain;
pub use remote::message::{ToClient, ToServer};
pub use saved::trailer::Trailer;
