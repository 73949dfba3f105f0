//! Which copies of a domain's data are current.
//!
//! A guest mirrors its disks over volumes of several hosts. When one volume fails, the guest goes on with the others.
//! From then on the copy on the failed volume is old: if the domain later started from it, everything that was written
//! since would be lost. So the cluster has a record of the copies of each such domain, and a guest goes on without a
//! copy only after the record says that this copy is old:
//!
//! ```text
//! gate         holds the requests that failed, so that the guest does not know yet      [gate]
//! record       the key `xen/copies/NAME`, changed before the gate lets the error pass   [Record]
//! superblock   what the guest's own md says of the copies, as a second source           [Superblock]
//! comparison   whether md has made the copies equal after a crash                       [Comparison]
//! start        which copies a domain may start from                                     [start]
//! late_writes  what a failed host has sent must land before a copy is used              [late_writes]
//! mapped       which disks a device was made on, so that it gets no other one           [mapped]
//! mirror       the same for volumes that the host mirrors                               [mirror]
//! ```
#![forbid(unsafe_code)]

pub mod bitmap;
mod comparison;
pub mod gate;
mod keeper;
pub mod late_writes;
pub mod mapped;
mod medium;
pub mod mirror;
pub mod partitions;
pub mod start;
pub mod superblock;

/// xen-domctl sets this variable for vg-tool. Without it, a copy in a guest's mirror is activated read-only.
pub const FOR_DOMAIN: &str = "VG_TOOL_FOR_DOMAIN";

pub use comparison::{Compared, Comparison};
pub use keeper::Keeper;
pub use medium::Medium;
pub use superblock::Superblock;
