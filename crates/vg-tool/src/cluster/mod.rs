//! Locks, and the cluster's records of groups, disks and mirrors.

pub mod homes;
pub mod legs;
pub mod lock;
mod pause;
pub mod reach;
mod remarks;
pub mod seqno;
pub mod unwritable;
