//! Reads the clock, and paces long work.

use std::thread;
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

/// Without a bound, a disk that has stalled would cost its stall twice.
const MAX_REST_TIME: Duration = Duration::from_secs(1);

/// The present time, in seconds since 1970.
pub fn now() -> u64 {
    SystemTime::now().duration_since(UNIX_EPOCH).map_or(0, |since| since.as_secs())
}

/// Sleeps as long as a step has taken since it `began`, so that guests have the disks to themselves for half of the time.
pub fn rest_after(began: Instant) {
    thread::sleep(began.elapsed().min(MAX_REST_TIME));
}
