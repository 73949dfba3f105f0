//! Volumes that the host mirrors, of LVM2's types `raid1` and `mirror`. Their copies are called legs.
//!
//! The rule is the same as for the copies of a guest. In a clustered group each part of such a volume has a gate, and the
//! key `xen/mirrors/ID` says which legs are current.

mod health;
mod plan;

pub use health::{Health, Top};
pub use plan::{Found, Plan, needs_metas, plan};

/// The device with the legs has the uuid of the volume, with this at the end.
pub const LEGS: &str = "-real";
