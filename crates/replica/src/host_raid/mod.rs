//! Volumes that the host mirrors, of LVM2's types `raid1` and `mirror`. Their copies are called legs.
//!
//! As with a guest's mirror, the volume runs degraded only after the loss of a leg is recorded. In a clustered group
//! each part of the volume has a gate, and the key `xen/mirrors/ID` says which legs are in sync.

mod health;
pub mod parked;
mod plan;
pub mod waiting;
mod write_mostly;

pub use health::{GROWS, Health, SyncAction, Top, WHOLE, maps_legs};
pub use plan::{Found, Plan, needs_metas, plan, resume};
pub use write_mostly::safe_marks;

/// The device that combines the legs has the volume's uuid, with this suffix added.
pub const LEGS: &str = "-real";

/// A host begins a long resync only while fewer than this many resyncs run there. More would not end sooner, and each
/// queues its requests in front of the guests'.
pub const RESYNCS: usize = 2;
