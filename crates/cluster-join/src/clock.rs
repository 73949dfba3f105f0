//! The daemon's clock. It never jumps, and it keeps running while the host is suspended. So a lease can expire during a
//! suspend, although no process runs then.

use std::time::Duration;

use cluster_engine::engine::Now;
use cluster_engine::ms;
use nix::time::{ClockId, clock_gettime};

/// Counts the milliseconds since the daemon started.
#[derive(Debug, Clone, Copy)]
pub struct Clock {
    started: u64,
}

/// Milliseconds since the host booted, suspensions included.
fn since_boot() -> u64 {
    // Linux has this clock since version 2.6.39, so this does not fail.
    clock_gettime(ClockId::CLOCK_BOOTTIME).map_or(0, |time| ms(Duration::from(time)))
}

impl Clock {
    #[must_use]
    pub fn start() -> Self {
        Self { started: since_boot() }
    }

    #[must_use]
    pub fn ms(self) -> u64 {
        since_boot().saturating_sub(self.started)
    }

    #[must_use]
    pub fn now(self) -> Now {
        Now { ms: self.ms(), unix: nines_cli::now() }
    }
}
