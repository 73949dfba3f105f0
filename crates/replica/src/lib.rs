//! Tracks which copies of a domain's data are in sync. In keys, output and identifiers, such a copy is "current".
//!
//! A guest mirrors its disks over volumes of several hosts. When one volume fails, the guest continues with the others,
//! and the copy on the failed volume becomes stale ("old"). If the domain later started from that copy, all newer
//! writes would be lost. So the cluster has a record of each domain's copies, and a guest runs degraded only after the
//! record lists the failed copy as stale.
//!
//! ```text
//! gate         queues failed requests, so that the guest does not see the error yet
//! guest_md     a mirror of the guest's own md: which copies a domain may start from
//! host_raid    a mirror of the host: the state of its legs, and the plan for its next table
//! sectors      finds bad sectors, and collects their bytes from other copies
//! kernel_log   reads the kernel's log, which alone tells of a resync that has skipped a bad sector
//! lost_cache   what a failed flush means for the copies on its disk
//! legs         reads and writes single legs of an active raid1
//! counters     which areas of a device are read and written
//! changes      where a raid1 volume was written since its last backup
//! mapped       which disks a device was created on, so that a swapped disk is noticed
//! slow         which disks a start should not wait for
//! dying        which disks fail reads so slowly that nobody should read them
//! keeper_lock  whether vg-keeper runs; volumes get gates only if it does
//! ```
//!
//! The records are in [`nines_proto::records`], and the formats on the disks in [`md_format`].
#![forbid(unsafe_code)]

pub mod changes;
pub mod counters;
pub mod dying;
pub mod gate;
pub mod guest_md;
pub mod host_raid;
mod keeper_lock;
pub mod kernel_log;
pub mod legs;
pub mod lost_cache;
pub mod mapped;
pub mod sectors;
pub mod slow;

pub use keeper_lock::KeeperLock;

/// xen-domctl sets this variable for vg-tool. Without it, a copy in a guest's mirror is activated read-only.
pub const FOR_DOMAIN: &str = "VG_TOOL_FOR_DOMAIN";

/// lvm2's words in front of a volume that is not activated, and of the cause. xen-keeper quotes what follows them.
pub const ACTIVATION_REFUSED: &str = "Refusing activation of ";
