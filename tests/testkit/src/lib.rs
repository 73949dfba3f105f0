//! Tools to test AoE targets.
//!
//! - [`initiator`] sends single messages to a target and receives the answers.
//! - [`conform`] checks a target against the protocol.
//! - [`load`] measures a target under load and verifies the data.
//! - [`null`] is a target without a disk. It shows how much time the network alone takes.
//! - [`middlebox`] simulates a cable that loses, duplicates and reorders frames.
//! - [`slow`] simulates a slow disk.
//! - [`random`] makes random numbers that depend only on a seed.
//! - [`locks`] makes the cluster's locks and members, for tests of the programs that read them.
#![forbid(unsafe_code)]

pub mod conform;
mod golden;
pub mod initiator;
pub mod load;
pub mod locks;
pub mod middlebox;
pub mod null;
pub mod random;
pub mod slow;

pub use golden::md_disk;
