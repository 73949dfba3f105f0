//! The daemon's clock. It never jumps, and it keeps running while the host is suspended. So a lease can expire during a
//! suspend, although no process runs then. No time daemon changes its speed: chrony would do so by a twelfth, which is
//! more than the margin of a long bound.

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use cluster_conf::bound::FILTER_LATENESS;
use cluster_engine::engine::Now;
use cluster_engine::ms;
use nix::time::{ClockId, clock_gettime};

/// The lowest speed of `CLOCK_BOOTTIME` that adjtimex(2) allows, in thousandths: a tenth less by the tick, and a little
/// less by the frequency.
const SLOWEST_SPEED: u32 = 899;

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

/// The time on `CLOCK_BOOTTIME` to wait for `left`. At any speed of that clock, it ends within [`FILTER_LATENESS`] of that.
fn slewed(left: Duration) -> Duration {
    left.min((left + FILTER_LATENESS) * SLOWEST_SPEED / 1000)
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
    #[must_use]
    pub fn boot_time(self, at_ms: u64) -> u64 {
        // In this order, a thread that is held up between the two gets an earlier time, and never a later one.
        let boot_time = read(ClockId::CLOCK_BOOTTIME);
        match at_ms.checked_sub(self.ms()) {
            Some(left_ms) => boot_time.saturating_add(nanoseconds(slewed(Duration::from_millis(left_ms)))),
            None => 0,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_time_daemon_delays_a_deadline_beyond_its_margin() {
        let usual = Duration::from_secs(6);
        assert_eq!(slewed(usual), usual);
        for left in [1, 6, 26, 600].map(Duration::from_secs) {
            assert!(slewed(left) * 1000 / SLOWEST_SPEED <= left + FILTER_LATENESS, "{left:?}");
        }
    }
}
