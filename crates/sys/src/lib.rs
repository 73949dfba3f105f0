//! Every kernel interface that needs unsafe code, one file each. All other crates of the workspace forbid
//! `unsafe`, so a reviewer finds all of it here.

pub mod blk;
pub mod bpf;
pub mod child;
pub mod disk;
pub mod dm;
pub mod fds;
pub mod file;
pub mod frames;
pub mod gntdev;
pub mod group;
pub mod packet;
pub mod poll;
pub mod proc;
pub mod sandbox;
pub mod tc;
pub mod tcp;
pub mod term;
pub mod watchdog;

/// An alignment that is enough for direct I/O with any device.
pub const PAGE: usize = 4096;
