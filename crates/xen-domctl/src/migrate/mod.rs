//! Live migration: a domain moves from the source to the destination, and runs on exactly one of them whatever fails.
//!
//! xl copies the memory, and suspends, resumes and unpauses the copies. The cluster's lock decides which copy may run.
//! [`source`] and [`destination`] are state machines that only decide. Each has a `driver` module that carries out its
//! decisions, and [`driver`] has the shared code. So a test can break a migration at every step, within one process.

pub mod destination;
pub mod driver;
pub mod link;
pub mod message;
pub mod source;
pub mod sweep;
pub mod waits;
#[cfg(test)]
mod world;

use std::path::PathBuf;

/// TCP port of `xen-domctl receive`. It was xend's relocation port.
pub const PORT: u16 = 8002;

/// The options of `xen-domctl migrate`. A command that is sent to another host uses them for its connection too.
#[derive(Debug, Clone)]
pub struct Options {
    pub port: u16,
    /// The path of cluster.conf. `None`: the default.
    pub conf: Option<PathBuf>,
    /// The path of the cluster's key. `None`: the default.
    pub key: Option<PathBuf>,
    /// The longest time for which the guest may stand still, in milliseconds. `None`: as the domain is enrolled.
    pub max_pause: Option<u64>,
}

impl Default for Options {
    fn default() -> Self {
        Self { port: PORT, conf: None, key: None, max_pause: None }
    }
}
