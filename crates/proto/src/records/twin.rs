//! The key `xen/twins/NAME`: a paused twin of the domain has all that its guest has ever shown, and may take its place.
//!
//! Only the host with the domain's lock writes the key. It deletes the key before the guest shows anything that the
//! twin lacks, and so does each start of the domain.

use serde::{Deserialize, Serialize};

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Twin {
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
