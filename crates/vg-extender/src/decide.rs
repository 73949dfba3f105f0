//! Decides when a space (a snapshot, or a pool's data or metadata) is extended, when its writers wait, and when it is
//! checked again. Sizes are in bytes, and times count from any fixed moment.

use std::time::Duration;

/// The assumed maximum write rate, in bytes a second. It sets how often an idle snapshot or pool is checked.
const MAX_WRITE_RATE: u64 = 1 << 30;
/// A space is extended if it would be full within this time at the measured rate. The time covers a vg-tool that waits
/// for the cluster, and a restart of this program.
const EXTEND_HORIZON: Duration = Duration::from_secs(10);
/// Writers are suspended if the space would be full within this time.
const HOLD_HORIZON: Duration = Duration::from_secs(1);
/// The fill rate is measured over at least this time.
const SAMPLE_INTERVAL: Duration = Duration::from_millis(200);
/// A measured rate decays over about this time, because writes come in bursts.
const RATE_DECAY_PERIOD: Duration = Duration::from_secs(30);
const MIN_POLL_INTERVAL: Duration = Duration::from_millis(5);
const MAX_POLL_INTERVAL: Duration = Duration::from_secs(1);
/// The poll interval while an extension is running.
const BUSY_POLL_INTERVAL: Duration = Duration::from_millis(20);
/// The pauses before the next try: after a failed extension, and after an extension that found no free space.
const FAILURE_RETRY_DELAY: Duration = Duration::from_secs(1);
const NO_SPACE_RETRY_DELAY: Duration = Duration::from_secs(5);
/// The time before each attempt to record the loss of a snapshot. The first waits until the failure itself is dealt with.
const RECORD_LOSS_DELAY: Duration = Duration::from_secs(60);

/// How full a snapshot, or a pool's data or metadata, is according to the kernel.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Fill {
    pub used: u64,
    pub total: u64,
    /// The size from which the space cannot overflow, so that it needs no further extension.
    pub enough: u64,
    /// How many bytes a burst of writes can use at once. `None`: the kernel itself blocks writers of a full space.
    pub burst: Option<u64>,
}

/// The state of the last extension, or its result if it has ended since the last check.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Job {
    None,
    Running,
    Succeeded,
    Failed,
}

/// What to do after one check of a space.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Decision {
    /// Begin an extension to this size.
    pub extend: Option<u64>,
    /// Whether the devices that write to the space must be suspended.
    pub hold: bool,
    /// The time until the next check.
    pub pause: Duration,
    pub trouble: Option<Trouble>,
}

/// Why a space may overflow.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Trouble {
    /// vg-tool has found no free extent in the volume group.
    NoSpace,
    /// The writers have waited for the longest time that is allowed.
    HeldTooLong,
}

/// Whether the metadata knows that a snapshot is lost. The kernel cannot mark a snapshot as invalid while its disk is away,
/// so after a power cut of this host it would return as valid. A refresh marks it in the metadata.
#[derive(Debug, Clone, Copy, Default)]
pub enum Loss {
    /// The snapshot has not been found lost.
    #[default]
    Unseen,
    /// A refresh is due at this time.
    RecordAt(Duration),
    /// The refresh has been started.
    Recording,
    Recorded,
}

impl Loss {
    /// The state after a check that has found the snapshot lost, and whether a refresh must begin now.
    pub fn next(self, now: Duration, job: Job) -> (Self, bool) {
        match (self, job) {
            (Self::Recorded, _) | (_, Job::Running) => (self, false),
            (Self::Recording, Job::Succeeded) => (Self::Recorded, false),
            (Self::Unseen | Self::Recording, _) => (Self::RecordAt(now + RECORD_LOSS_DELAY), false),
            (Self::RecordAt(due), _) if now >= due => (Self::Recording, true),
            (Self::RecordAt(_), _) => (self, false),
        }
    }
}

/// The fill rate and the past extensions of one snapshot or pool.
#[derive(Debug, Clone, Default)]
pub struct History {
    /// The time and the used bytes at the start of the present measurement.
    sample: Option<(Duration, u64)>,
    /// The measured rate of filling, in bytes a second.
    pub rate: u64,
    /// The size of the space at the last check. When it changes, `held_since` and `is_group_full` are reset.
    total: u64,
    /// The size when the last extension began.
    extended_from: u64,
    /// Since when the writers have been suspended for the present size.
    held_since: Option<Duration>,
    /// The last extension has found no free extents in the group.
    is_group_full: bool,
    /// No extension begins before this time.
    not_before: Duration,
}

fn bytes_in(rate: u64, time: Duration) -> u64 {
    u64::try_from(u128::from(rate) * time.as_millis() / 1000).unwrap_or(u64::MAX)
}

impl History {
    /// Decides whether to extend the space and suspend its writers. They wait at most `max_hold` for one extension.
    pub fn decide(&mut self, now: Duration, fill: Fill, job: Job, max_hold: Duration) -> Decision {
        self.measure(now, fill.used);
        self.note_extension(now, fill.total, job);
        if fill.total >= fill.enough {
            return Decision { extend: None, hold: false, pause: MAX_POLL_INTERVAL, trouble: None };
        }

        let free = fill.total.saturating_sub(fill.used);
        let burst = fill.burst.unwrap_or_default();
        let wanted = bytes_in(self.rate, EXTEND_HORIZON).saturating_add(burst.saturating_mul(2)).max(fill.total / 4);
        let mut extend = None;
        if free < wanted && job != Job::Running && now >= self.not_before {
            self.extended_from = fill.total;
            extend = Some(fill.used.saturating_add(wanted.saturating_mul(2)).min(fill.enough));
        }

        let reserve = bytes_in(self.rate, HOLD_HORIZON).saturating_add(burst);
        // If the group has no free space, suspending the writers would only delay the overflow.
        let is_urgent = fill.burst.is_some() && free < reserve && !self.is_group_full;
        let mut hold = false;
        if is_urgent {
            let held_since = *self.held_since.get_or_insert(now);
            hold = now.saturating_sub(held_since) < max_hold;
        }
        let trouble = if self.is_group_full {
            Some(Trouble::NoSpace)
        } else if is_urgent && !hold && !max_hold.is_zero() {
            Some(Trouble::HeldTooLong)
        } else {
            None
        };

        // Check again before even the fastest writer can use half of the remaining room.
        let room = Duration::from_millis(free.saturating_sub(burst) / (MAX_WRITE_RATE.max(self.rate) / 500));
        let pause = if hold {
            BUSY_POLL_INTERVAL
        } else if job == Job::Running || extend.is_some() {
            room.clamp(MIN_POLL_INTERVAL, BUSY_POLL_INTERVAL)
        } else if trouble.is_some() {
            MAX_POLL_INTERVAL
        } else if fill.burst.is_none() {
            room.clamp(SAMPLE_INTERVAL, MAX_POLL_INTERVAL)
        } else {
            room.clamp(MIN_POLL_INTERVAL, MAX_POLL_INTERVAL)
        };
        Decision { extend, hold, pause, trouble }
    }

    /// Notes the size of the space, and the result of the last extension.
    fn note_extension(&mut self, now: Duration, total: u64, job: Job) {
        if total != self.total {
            self.total = total;
            self.held_since = None;
            self.is_group_full = false;
            self.not_before = now;
        }
        match job {
            Job::Succeeded if total == self.extended_from => {
                self.is_group_full = true;
                self.not_before = now + NO_SPACE_RETRY_DELAY;
            }
            Job::Failed => self.not_before = now + FAILURE_RETRY_DELAY,
            Job::None | Job::Running | Job::Succeeded => {}
        }
    }

    fn measure(&mut self, now: Duration, used: u64) {
        let (then, before) = *self.sample.get_or_insert((now, used));
        let time = now.saturating_sub(then);
        if time >= SAMPLE_INTERVAL {
            let rate = u128::from(used.saturating_sub(before)) * 1000 / time.as_millis();
            let kept = u128::from(self.rate) * RATE_DECAY_PERIOD.saturating_sub(time).as_millis()
                / RATE_DECAY_PERIOD.as_millis();
            self.rate = u64::try_from(rate.max(kept)).unwrap_or(u64::MAX);
            self.sample = Some((now, used));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MIB: u64 = 1 << 20;
    const HOLD_TIMEOUT: Duration = Duration::from_secs(30);

    fn snapshot(used: u64, total: u64) -> Fill {
        Fill { used: used * MIB, total: total * MIB, enough: u64::MAX, burst: Some(16 * MIB) }
    }

    fn at(seconds: u64) -> Duration {
        Duration::from_secs(seconds)
    }

    /// Simulates a writer that is idle for a minute, and then writes at `rate` for two minutes. An extension takes
    /// `delay`. Returns how long the writer waited, and the number of extensions.
    fn simulate(rate: u64, delay: Duration) -> (Duration, u32) {
        let mut history = History::default();
        let mut fill = snapshot(0, 64);
        let mut now = Duration::ZERO;
        let mut waited = Duration::ZERO;
        let mut count = 0;
        let mut running: Option<(Duration, u64)> = None;
        while now < at(180) {
            let job = match running.take_if(|(end, _)| *end <= now) {
                Some((_, size)) => {
                    fill.total = size;
                    Job::Succeeded
                }
                None => running.map_or(Job::None, |_| Job::Running),
            };
            let decision = history.decide(now, fill, job, HOLD_TIMEOUT);
            if let Some(size) = decision.extend {
                assert!(running.replace((now + delay, size)).is_none() && size > fill.total);
                count += 1;
            }
            if decision.hold {
                waited += decision.pause;
            } else if now >= at(60) {
                fill.used += bytes_in(rate, decision.pause);
            }
            // Keep a margin of half a burst: the kernel may have accepted writes that it does not report as used yet.
            assert!(fill.used + 8 * MIB <= fill.total, "{rate} bytes a second, {delay:?}: full at {now:?}");
            now += decision.pause;
        }
        (waited, count)
    }

    #[test]
    fn no_writer_fills_a_snapshot_however_slow_the_extension_is() {
        for rate in [MIB, 30 * MIB, 200 * MIB, MAX_WRITE_RATE] {
            for delay in [Duration::from_millis(50), at(1), at(8), at(25)] {
                let (_, count) = simulate(rate, delay);
                assert!(count <= 20, "{count} extensions");
            }
        }
    }

    #[test]
    fn a_writer_waits_only_until_its_rate_is_known() {
        assert_eq!(simulate(10 * MIB, at(1)).0, Duration::ZERO);
        assert!(simulate(MAX_WRITE_RATE, at(1)).0 <= at(2));
    }

    #[test]
    fn what_has_room_for_everything_or_is_idle_is_left_alone() {
        for fill in [Fill { enough: 100 * MIB, ..snapshot(99, 100) }, snapshot(700, 1000)] {
            let decision = History::default().decide(at(0), fill, Job::None, HOLD_TIMEOUT);
            assert_eq!((decision.extend, decision.hold), (None, false));
        }
    }

    #[test]
    fn a_full_group_ends_the_hold_and_is_asked_again_later() {
        let mut history = History::default();
        let mut decide = |time, job| history.decide(at(time), snapshot(60, 64), job, HOLD_TIMEOUT);
        assert!(decide(0, Job::None).hold);
        let full = decide(1, Job::Succeeded);
        assert_eq!((full.extend, full.hold, full.trouble), (None, false, Some(Trouble::NoSpace)));
        assert!(decide(6, Job::None).extend.is_some());
    }

    #[test]
    fn writers_go_on_when_extensions_keep_failing() {
        let mut history = History::default();
        let mut decide = |time, total, job| history.decide(at(time), snapshot(60, total), job, HOLD_TIMEOUT);
        assert!(decide(0, 64, Job::None).hold && decide(29, 64, Job::Failed).hold);
        let late = decide(30, 64, Job::None);
        assert_eq!((late.extend.is_some(), late.hold, late.trouble), (true, false, Some(Trouble::HeldTooLong)));
        assert!(decide(31, 68, Job::Succeeded).hold, "a new size has its own patience");
    }

    #[test]
    fn a_lost_snapshot_is_refreshed_each_minute_until_that_succeeds() {
        let mut loss = Loss::default();
        for (second, job, wanted) in [
            // An extension was still under way.
            (0, Job::Running, false),
            (1, Job::Succeeded, false),
            (60, Job::None, false),
            (61, Job::None, true),
            (200, Job::Running, false),
            (201, Job::Failed, false),
            (261, Job::None, true),
            (262, Job::Succeeded, false),
            (9000, Job::None, false),
            (9060, Job::None, false),
        ] {
            let must_refresh;
            (loss, must_refresh) = loss.next(at(second), job);
            assert_eq!(must_refresh, wanted, "second {second}");
        }
    }

    #[test]
    fn the_writers_of_a_pool_are_left_to_the_kernel() {
        let decision =
            History::default().decide(at(0), Fill { burst: None, ..snapshot(64, 64) }, Job::None, HOLD_TIMEOUT);
        assert_eq!((decision.extend, decision.hold), (Some(96 * MIB), false));
    }
}
