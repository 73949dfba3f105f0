//! The daemon's clock. It never jumps, and it keeps running while the host is suspended. So a lease can expire during a
//! suspend, although no process runs then. No time daemon changes its speed: chrony would do so by a twelfth, which is
//! more than the margin of a long bound.

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use cluster_engine::engine::Now;
use cluster_engine::ms;
use nix::time::{ClockId, clock_gettime};

/// The longest time for which this host is known to have been suspended, in nanoseconds.
static SUSPENDED: AtomicU64 = AtomicU64::new(0);

/// Counts the milliseconds since the daemon started.
#[derive(Debug, Clone, Copy)]
pub struct Clock {
    started: u64,
}

fn nanoseconds(time: Duration) -> u64 {
    u64::try_from(time.as_nanos()).unwrap_or(u64::MAX)
}

fn read(clock: ClockId) -> u64 {
    // Linux has these clocks since version 2.6.39, so this does not fail.
    clock_gettime(clock).map_or(0, |time| nanoseconds(Duration::from(time)))
}

/// Milliseconds since the host booted, suspensions included.
fn since_boot() -> u64 {
    // In this order, a thread that is held up between the two finds too little, and never too much.
    let with_suspensions = read(ClockId::CLOCK_BOOTTIME);
    let found = with_suspensions.saturating_sub(read(ClockId::CLOCK_MONOTONIC));
    let suspended = SUSPENDED.fetch_max(found, Ordering::Relaxed).max(found);
    ms(Duration::from_nanos(read(ClockId::CLOCK_MONOTONIC_RAW) + suspended))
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

    /// Converts a time of this clock to nanoseconds of `CLOCK_BOOTTIME`. A BPF program can read no clock that is not slewed.
    /// The short bound allows for that.
    #[must_use]
    pub fn boot_time(self, at_ms: u64) -> u64 {
        // In this order, a thread that is held up between the two gets an earlier time, and never a later one.
        let boot_time = read(ClockId::CLOCK_BOOTTIME);
        match at_ms.checked_sub(self.ms()) {
            Some(left_ms) => boot_time.saturating_add(nanoseconds(Duration::from_millis(left_ms))),
            None => 0,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_distant_deadline_is_not_brought_forward() {
        let clock = Clock::start();
        let before = read(ClockId::CLOCK_BOOTTIME);
        let left = Duration::from_nanos(clock.boot_time(600_000) - before);
        assert!((590..610).contains(&left.as_secs()), "{left:?}");
    }
}
