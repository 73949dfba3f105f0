//! What a target has done so far: in total for the log, and for each client for the control socket.

mod clients;
mod histogram;

use std::fmt;

use crate::target::Ignored;

pub use clients::{ClientId, Clients};

/// The counters of one export. They need not be atomic, because only one thread updates them.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Counters {
    /// Frames received for the export.
    pub frames: u64,
    /// Reads from the disk.
    pub reads: u64,
    pub sectors_read: u64,
    /// Writes to the disk.
    pub writes: u64,
    pub sectors_written: u64,
    /// Flushes that clients have requested.
    pub flushes: u64,
    /// Trims of the disk.
    pub trims: u64,
    /// Reads, writes, flushes and trims that have failed on the disk.
    pub disk_errors: u64,
    /// Frames that were truncated, or had a multicast source address.
    pub malformed: u64,
    /// Frames that were answers, or for another target.
    pub not_ours: u64,
    /// Frames from hosts not on the mask list.
    pub masked: u64,
    /// Frames from denied hosts.
    pub denied: u64,
    /// Config queries whose test string did not match the config string.
    pub tests_failed: u64,
    /// Answers that were longer than the MTU, and so were not sent.
    pub too_long: u64,
}

impl Counters {
    /// Counts a frame that gets no answer.
    pub fn ignored(&mut self, why: Ignored) {
        let counter = match why {
            Ignored::Malformed => &mut self.malformed,
            Ignored::NotOurs => &mut self.not_ours,
            Ignored::Masked => &mut self.masked,
            Ignored::Denied => &mut self.denied,
            Ignored::TestFailed => &mut self.tests_failed,
            Ignored::TooLong => &mut self.too_long,
        };
        *counter += 1;
    }
}

impl fmt::Display for Counters {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let table = [
            ("frames", self.frames),
            ("reads", self.reads),
            ("sectors_read", self.sectors_read),
            ("writes", self.writes),
            ("sectors_written", self.sectors_written),
            ("flushes", self.flushes),
            ("trims", self.trims),
            ("disk_errors", self.disk_errors),
            ("malformed", self.malformed),
            ("not_ours", self.not_ours),
            ("masked", self.masked),
            ("denied", self.denied),
            ("tests_failed", self.tests_failed),
            ("too_long", self.too_long),
        ];
        for (at, (name, value)) in table.into_iter().enumerate() {
            write!(f, "{}{name}={value}", if at == 0 { "" } else { " " })?;
        }
        Ok(())
    }
}
