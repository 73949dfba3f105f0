//! Protects a guest from two faults of Linux's xen-blkfront, which show when the guest resumes after a migration or a
//! restore (`blkfront_resume` in drivers/block/xen-blkfront.c, 6.1 to 6.12).
//!
//! - It completes a write twice if that write goes with a flush and was under way. [`watch`] finds that out from the
//!   rings of the suspended guest, and the guest then goes on where it was. That is safe: after a suspension that was
//!   called off, the front end keeps its rings.
//! - It waits for ever if it is offered another number of queues while a flush is under way. [`queues`] offers it the
//!   number that it has.

pub mod frontend;
pub mod queues;
pub mod ring;
#[cfg(test)]
mod tests;
mod watch;

pub use watch::{MID_FLUSH, TRIES, Watch, tell_retry};
