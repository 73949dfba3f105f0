//! The key `xen/twins/NAME` says that a domain has a **twin**: a paused copy on another host, which may take its place
//! after a failover. The key is the promise that the guest has sent no packet and no write that the twin does not know
//! of.
//!
//! Only the host with the domain's lock writes the key. It deletes the key before it releases output that the twin
//! lacks, and so does each start of the domain.

use serde::{Deserialize, Serialize};

/// The value of the key.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Twin {
    /// The host that keeps the twin.
    pub host: String,
    /// Tells this twin from earlier ones. Empty while the twin is renewed: then none may run.
    pub id: String,
    /// The longest time for which the guest's output was held, in the minute before the key was written.
    pub lag_ms: u64,
}

/// The key `xen/no-twin/NAME`: why the domain has no twin although it wants one.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct NoTwin {
    /// The domain's host, which owns the key.
    pub host: String,
    pub why: String,
}
