//! The messages that our programs and our hosts exchange, one module for each protocol. Nothing here opens a device or
//! reads the time of day. The socket clients use a monotonic clock for their timeouts.
#![forbid(unsafe_code)]

pub mod aoe;
pub mod ctl;
pub mod mac;
pub mod records;
pub mod session;
