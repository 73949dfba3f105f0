//! The driver's estimate of a device's round trip time, from which it computes its retransmit timeout.

use std::fs;
use std::time::Duration;

use aoe_driver::paths;

/// The smoothed mean and deviation of the round trip time, as debugfs shows them.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct RoundTrip {
    /// The mean time until an answer.
    pub mean: Duration,
    /// The mean deviation of the round trip time.
    pub deviation: Duration,
}

impl RoundTrip {
    /// The present estimate for a device; `None` if it is not in debugfs.
    #[must_use]
    pub fn of(name: &str) -> Option<Self> {
        Self::parse(&fs::read_to_string(paths::debug(name)).ok()?)
    }

    fn parse(text: &str) -> Option<Self> {
        let number = |name: &str| {
            let (_, rest) = text.split_once(name)?;
            rest.split_whitespace().next()?.parse().ok().map(Duration::from_micros)
        };
        Some(Self { mean: number("rttavg:")?, deviation: number("rttdev:")? })
    }

    /// The driver's retransmit timeout: how long it waits for an answer before it sends a frame again.
    #[must_use]
    pub fn retransmit_timeout(&self) -> Duration {
        self.mean.saturating_mul(2).saturating_add(self.deviation.saturating_mul(8))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_frame_of_a_new_device_is_sent_again_after_fifteen_seconds() {
        let fresh = RoundTrip::parse("rttavg: 249024 rttdev: 1781223\nnskbpool: 1\n").unwrap();
        assert_eq!(fresh.retransmit_timeout().as_millis(), 14747);
        let warm = RoundTrip::parse("rttavg: 230 rttdev: 12\n").unwrap();
        assert_eq!(warm.retransmit_timeout().as_micros(), 556);
        for bad in ["", "rttavg: x rttdev: 1", "rttavg: 1", "rttavg: -1 rttdev: 2"] {
            assert_eq!(RoundTrip::parse(bad), None, "{bad}");
        }
    }
}
