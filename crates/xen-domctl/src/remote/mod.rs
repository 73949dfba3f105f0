//! Runs a command on the host that has its domain, so that an administrator can type it on any host.
//!
//! The command line travels in a Noise session to that host's `xen-domctl receive`, which accepts only the verbs of
//! `Command::domain_for_its_host` and starts no shell. [`client`] is the typing end, and `cmd::receive::server` the other one.

pub mod client;
pub mod message;

/// The version in the greeting of a session for a command. It tells such a session from a migration.
pub const VERSION: u32 = 2;
