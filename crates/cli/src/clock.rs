//! Reads the wall clock, and throttles background work on disks, so that it does not starve the guests.

use std::thread;
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

/// The longest sleep of [`rest_after`]. Without a limit, a step that waited long for a stalled disk would be followed
/// by an equally long sleep.
const MAX_REST_TIME: Duration = Duration::from_secs(1);

/// The present time, in seconds since 1970.
pub fn now() -> u64 {
    SystemTime::now().duration_since(UNIX_EPOCH).map_or(0, |since| since.as_secs())
}

/// Sleeps as long as a step has taken since it `began`, so that guests have the disks to themselves for half of the time.
pub fn rest_after(began: Instant) {
    thread::sleep(began.elapsed().min(MAX_REST_TIME));
}
