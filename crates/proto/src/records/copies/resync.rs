//! The progress of the resync of a stale copy of a mirror, as the cluster records it. Any host can then show the
//! percentage and the remaining time.

use serde::{Deserialize, Serialize};

use super::Wording;
use crate::ctl::age;

/// The progress is noted in steps of this many percent, because each change of a record goes into the cluster's log.
const STEP: u8 = 5;
/// After this many seconds a smaller step is noted too, and the speed is measured from the last note.
const SLOW_STEP_SECONDS: u64 = 60;

/// The progress of a guest that resyncs a copy. Times are in seconds since 1970.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Resync {
    /// The progress in percent. `None`: md does not report it.
    pub percent: Option<u8>,
    /// When `percent` was noted.
    pub noted: u64,
    /// Since when the speed is measured.
    pub began: u64,
    /// The value of `percent` at the time `began`.
    pub from: u8,
}

impl Resync {
    /// The progress to record when md reports `percent`. Returns `former` until `percent` reaches the next step.
    #[must_use]
    pub fn after(former: Option<Self>, percent: Option<u8>, now: u64) -> Self {
        let step = percent.map(|percent| percent / STEP * STEP);
        // In these comparisons, an unknown percentage is less than any number.
        match former {
            // A slow resync: note its exact progress, and measure the speed from the last note.
            Some(Self { percent: Some(from), noted, .. })
                if Some(from) < percent && now.saturating_sub(noted) > SLOW_STEP_SECONDS =>
            {
                Self { percent, noted: now, began: noted, from }
            }
            // The resync has reached the next step.
            Some(former) if former.percent < step => Self { percent: step, noted: now, ..former },
            // It is still within the same step.
            Some(former) if former.percent <= percent => former,
            // It has just begun, or has begun again.
            _ => Self { percent: step, noted: now, began: now, from: step.unwrap_or(0) },
        }
    }

    /// Estimates the remaining seconds from the speed so far. `None`: the speed is unknown, or the resync is done.
    #[must_use]
    pub fn left(&self) -> Option<u64> {
        let percent = self.percent?;
        let done = percent.checked_sub(self.from)?;
        let rest = 100u8.checked_sub(percent)?;
        let seconds_so_far = self.noted.checked_sub(self.began)?;
        let left = seconds_so_far.checked_mul(rest.into())?.checked_div(done.into())?;
        (left > 0).then_some(left)
    }

    #[must_use]
    pub fn describe(&self, wording: Wording) -> String {
        let verb = match wording {
            Wording::Scripts => "filled",
            Wording::People => "resynced",
        };
        match (self.percent, self.left()) {
            (None, _) => format!("being {verb}"),
            (Some(percent), None) => format!("{percent}% {verb}"),
            (Some(percent), Some(left)) => format!("{percent}% {verb}, {} left", age(left, 0)),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn progress_is_noted_in_steps_and_gives_the_time_left() {
        let first = Resync::after(None, Some(21), 100);
        assert_eq!(first.describe(Wording::Scripts), "20% filled");
        assert_eq!(Resync::after(Some(first), Some(24), 110), first);
        let later = Resync::after(Some(first), Some(43), 160);
        assert_eq!(later.describe(Wording::Scripts), "40% filled, 3m00s left");
        assert_eq!(
            Resync::after(Some(later), Some(5), 170).describe(Wording::Scripts),
            "5% filled",
            "md has begun again"
        );
        assert_eq!(
            Resync::after(Some(later), Some(50), 7).describe(Wording::Scripts),
            "50% filled",
            "the clock was set back"
        );
        let slowed = Resync::after(Some(later), Some(41), 460);
        assert_eq!(slowed.left(), Some(59 * 300), "the present speed counts");
        assert_eq!(Resync::after(Some(slowed), Some(42), 470), slowed);
        assert_eq!(Resync::after(None, None, 1).describe(Wording::Scripts), "being filled");
    }
}
