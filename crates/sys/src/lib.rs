//! Every kernel interface that needs unsafe code, one file each. All other crates of the workspace forbid
//! `unsafe`, so a reviewer finds all of it here.

#[cfg(feature = "blk")]
pub mod blk;
pub mod child;
#[cfg(feature = "disk")]
pub mod disk;
#[cfg(feature = "dm")]
pub mod dm;
pub mod fds;
pub mod file;
#[cfg(feature = "frames")]
pub mod frames;
#[cfg(feature = "blk")]
pub mod gntdev;
pub mod group;
#[cfg(feature = "packet")]
pub mod packet;
pub mod poll;
pub mod proc;
#[cfg(feature = "sandbox")]
pub mod sandbox;
pub mod tcp;
pub mod term;
#[cfg(feature = "watchdog")]
pub mod watchdog;

/// An alignment that is enough for direct I/O with any device.
pub const PAGE: usize = 4096;
