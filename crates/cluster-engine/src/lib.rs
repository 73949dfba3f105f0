//! The decision logic of a cluster node: its replicated state, its locks, its log, and the engine that drives them.
//!
//! There is no clock, socket, file or thread in this crate. The daemon tells [`engine::Engine`] what has happened, and
//! carries out the actions that the engine returns. `cluster-sim` does the same in simulated histories.
#![forbid(unsafe_code)]

pub mod engine;
mod incarnation;
pub mod lock;
pub mod log;
pub mod peer;
pub mod state;

use std::time::Duration;

pub use incarnation::Incarnation;

/// A duration in milliseconds, the unit of the engine.
#[must_use]
pub fn ms(duration: Duration) -> u64 {
    u64::try_from(duration.as_millis()).unwrap_or(u64::MAX)
}
