//! The messages that our programs and our hosts exchange, one module for each protocol. Nothing here opens a device or
//! reads the time of day. The socket clients use a monotonic clock for their timeouts.
#![forbid(unsafe_code)]

#[cfg(feature = "aoe")]
pub mod aoe;
#[cfg(feature = "ctl")]
pub mod ctl;
pub mod mac;
#[cfg(feature = "ctl")]
pub mod records;
#[cfg(feature = "session")]
pub mod session;
