//! What Linux's md and dm-raid keep on a disk. This crate knows nothing of a cluster.
//!
//! ```text
//! superblock   md's superblocks, of versions 0.90 and 1
//! bitmap       md's write-intent bitmap
//! partitions   the MBR or GPT in which a guest's md members may lie
//! comparison   whether md has finished the resync after a crash, by the data itself
//! scrub        where two members of a mirror differ, or cannot be read
//! raid_meta    the metadata part of a leg of LVM2's raid1
//! medium       what all these are read from
//! ```
#![forbid(unsafe_code)]

pub mod bitmap;
mod comparison;
mod medium;
pub mod partitions;
mod raid_meta;
pub mod scrub;
pub mod superblock;

pub use comparison::{Compared, Comparison};
pub use medium::Medium;
pub use raid_meta::Meta;
pub use superblock::Superblock;
