//! A rate limit for log lines that other hosts cause. Without it, any host could flood the log with its frames.

use std::fmt::Display;
use std::time::{Duration, Instant};

use nines_cli::log;

use crate::target::Target;

/// The most lines that are written in [`RATE_PERIOD`].
const LINES: u32 = 10;
const RATE_PERIOD: Duration = Duration::from_secs(10);

/// Limits the rate of one kind of log line.
#[derive(Debug, Default)]
pub(super) struct LogLimit {
    /// When the present period began. `None`: no line was logged yet.
    since: Option<Instant>,
    written: u32,
    left_out: u64,
}

impl LogLimit {
    /// Returns `None` if the line must be suppressed. Otherwise returns how many lines were suppressed before it.
    pub fn allows(&mut self, now: Instant) -> Option<u64> {
        if self.since.is_none_or(|since| now.saturating_duration_since(since) >= RATE_PERIOD) {
            self.since = Some(now);
            self.written = 0;
        }
        if self.written == LINES {
            self.left_out += 1;
            return None;
        }
        self.written += 1;
        Some(std::mem::take(&mut self.left_out))
    }

    /// Logs what `who` has just changed in a target, if anything.
    pub fn log_change(&mut self, target: &mut Target, who: impl Display) {
        let Some(change) = target.take_last_change() else { return };
        let address = target.address();
        match self.allows(Instant::now()) {
            None => {}
            Some(0) => log(format_args!("{address}: {who} has changed the {change}")),
            Some(more) => {
                log(format_args!("{address}: {who} has changed the {change} ({more} earlier changes not logged)"));
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ten_lines_are_written_in_ten_seconds_and_the_others_are_counted() {
        let mut limit = LogLimit::default();
        let start = Instant::now();
        let written = |limit: &mut LogLimit, now| (0..25).filter_map(|_| limit.allows(now)).collect::<Vec<_>>();
        assert_eq!(written(&mut limit, start), [0; 10]);
        assert!(written(&mut limit, start + RATE_PERIOD / 2).is_empty());
        assert_eq!(written(&mut limit, start + RATE_PERIOD), [40, 0, 0, 0, 0, 0, 0, 0, 0, 0]);
    }
}
