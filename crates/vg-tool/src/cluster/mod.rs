//! Locks, and the cluster's records of groups, disks and mirrors.

pub mod homes;
pub mod legs;
pub mod lock;
mod pause;
pub mod reach;
pub mod seqno;
pub mod unwritable;
