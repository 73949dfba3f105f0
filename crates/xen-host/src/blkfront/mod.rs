//! Protects a guest from two bugs of Linux's xen-blkfront. Both show when the guest resumes after a migration or a
//! restore (`blkfront_resume` in drivers/block/xen-blkfront.c, 6.1 to 6.12).
//!
//! - blkfront completes a write twice if the write belongs to a flush and was in flight. [`watch`] detects this in the
//!   rings of the suspended guest, and the suspension is then cancelled. That is safe, because the front end keeps its
//!   rings after a cancelled suspension.
//! - blkfront hangs if the number of queues changes while a flush is in flight. [`queues`] keeps the number the same.

pub mod frontend;
pub mod queues;
pub mod requests;
pub mod ring;
#[cfg(test)]
mod tests;
mod watch;

pub use watch::{MID_FLUSH, TRIES, Watch, log_retry};
