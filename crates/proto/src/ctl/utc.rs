//! Formats a point in time for people.

use jiff::Timestamp;

/// Seconds since 1970 as `2026-11-22 17:20:01 UTC`.
#[must_use]
pub fn utc(seconds: u64) -> String {
    at(seconds).strftime("%F %T UTC").to_string()
}

/// Seconds since 1970 as ctime(3) writes them, in UTC: `Sun Nov 22 17:20:01 2026`.
#[must_use]
pub fn ctime(seconds: u64) -> String {
    at(seconds).strftime("%a %b %e %T %Y").to_string()
}

fn at(seconds: u64) -> Timestamp {
    seconds.try_into().ok().and_then(|seconds| Timestamp::from_second(seconds).ok()).unwrap_or(Timestamp::MAX)
}

#[cfg(test)]
mod tests {
    use super::{ctime, utc};

    #[test]
    fn days_and_leap_days_come_out_as_date_says() {
        for (seconds, wanted) in [
            (0, "1970-01-01 00:00:00 UTC"),
            (951_782_400, "2000-02-29 00:00:00 UTC"),
            (1_795_368_001, "2026-11-22 17:20:01 UTC"),
            (4_107_542_399, "2100-02-28 23:59:59 UTC"),
            (4_107_542_400, "2100-03-01 00:00:00 UTC"),
        ] {
            assert_eq!(utc(seconds), wanted);
        }
        assert_eq!(ctime(0), "Thu Jan  1 00:00:00 1970");
        assert_eq!(ctime(1_795_368_001), "Sun Nov 22 17:20:01 2026");
    }
}
