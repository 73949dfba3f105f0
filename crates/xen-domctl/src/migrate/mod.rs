//! Live migration: a domain moves from the source to the target, and runs on exactly one of them whatever fails.
//!
//! xl copies the memory, and suspends, resumes and unpauses the copies. The cluster's lock decides which copy may run.
//! [`source`] and [`target`] are state machines that only decide. [`source_driver`] and [`target_driver`] carry out
//! their decisions, and [`driver`] has what both do alike. So a test can break a migration at every step, within one
//! process.

mod arrival;
mod command;
mod drain;
mod driver;
mod handshake;
mod late;
mod link;
mod message;
mod receive;
mod source;
mod source_driver;
mod sweep;
mod target;
mod target_driver;
mod transport;
mod underway;
mod waits;
mod watch;
#[cfg(test)]
mod world;

use crate::lock::Ownership;

pub use command::{Options as Migrate, migrate};
pub use drain::{check_gates, drain};
pub use receive::{Options as Receive, receive};
pub use transport::pipe;
pub use underway::{Migration, migrations};

/// TCP port of `xen-domctl receive`. It was xend's relocation port.
pub const PORT: u16 = 8002;
