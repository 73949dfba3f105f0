//! The format of the consensus log on disk. The daemon writes the files.
//!
//! Each write is one checksummed batch. It is synced before anything that depends on it is sent or answered. If a crash
//! interrupted the last write, that batch is cut off at the next start. Any other damage is an error, in the last batch
//! too: `batch.rs` says why.
//!
//! ```text
//! STATE/identity        whose log this is (JSON and a checksum)
//! STATE/snapshot-INDEX  the replicated state at INDEX
//! STATE/log-NUMBER      batches, then zeros; NUMBER grows each time the log is rewritten shorter
//! STATE/next-*          files with space for new versions of the files above
//! ```

mod batch;
mod identity;
mod snapshot;
mod store;

pub use batch::{Damage, HEADER, Recovered, SECTOR, encode as encode_batch, header, recover};
pub use identity::{Forced, Identity};
pub use snapshot::{decode as decode_snapshot, encode as encode_snapshot, pad};
pub use store::{Loaded, Store};

/// A write that must be durable before the engine goes on.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Write {
    /// Append to the log.
    Append(Vec<u8>),
    /// Replace the snapshot and the log. The snapshot is written first.
    Replace { index: u64, snapshot: Vec<u8>, log: Vec<u8> },
    /// Discard the snapshot and the log, and start with this new log.
    StartOver { log: Vec<u8> },
}
