//! Decides whether another daemon of this host hangs and has to be killed, and what to report about it.
//!
//! Each daemon counts the passes through its main loop in a small file. The content of that file is a [`Beat`], and it
//! is sampled every five seconds. Time is counted in samples, so a pause of the whole host does not look like a hang.

use std::time::Duration;

use nines_cli::pulse::{Beat, Pulse};
use nines_proto::records::daemons::Trouble;

use super::activity::Activity;

pub const SAMPLE_INTERVAL: Duration = Duration::from_secs(5);
/// An idle daemon still beats at intervals. After this long without a beat, the daemon is suspect.
const SUSPECT_AFTER: Duration = Pulse::LONGEST_WAIT.saturating_add(SAMPLE_INTERVAL);
/// A suspect daemon hangs when it has not even woken for this long. No call of our daemons waits a minute for an
/// answer.
const SLEEP_TIMEOUT: Duration = Duration::from_secs(40);
/// A suspect daemon also hangs when it spins, or retries, for this long.
const TASK_TIMEOUT: Duration = Duration::from_secs(600);
/// After this long without a beat, the daemon is reported, whatever it waits for.
const REPORT_AFTER: Duration = Duration::from_secs(120);
/// The restart of a daemon that hung is reported for this many seconds.
const RESTART_REPORT_SECS: u64 = 3600;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Verdict {
    LeaveAlone,
    /// The caller has to kill the daemon.
    Hangs,
}

/// What the samples of one daemon have shown so far.
#[derive(Debug, Default)]
pub struct HangDetector {
    last_beat: Option<Beat>,
    /// The time since the last pass through the main loop, also if the daemon was restarted meanwhile.
    time_without_beat: Duration,
    /// For how long the suspect process has not woken.
    time_asleep: Duration,
    /// For how long the suspect process has been busy or asleep. Waiting for a disk or a CPU does not count.
    time_in_task: Duration,
    /// The problem that the daemon has now. Its next beat clears it.
    current_trouble: Option<Trouble>,
    /// When the verdict was last [`Verdict::Hangs`], in seconds since 1970.
    killed_at: Option<u64>,
}

impl HangDetector {
    /// Takes a sample at `now`, in seconds since 1970. `observe` returns what the daemon does, or `None` if its process
    /// is gone.
    pub fn sample(&mut self, now: u64, beat: Beat, observe: impl FnOnce() -> Option<Activity>) -> Verdict {
        let has_changed = self.last_beat != Some(beat);
        self.last_beat = Some(beat);
        if has_changed {
            self.time_asleep = Duration::ZERO;
            self.time_in_task = Duration::ZERO;
        }
        // A new process whose count is still 0 has not reached its main loop.
        if has_changed && beat.count > 0 {
            self.time_without_beat = Duration::ZERO;
            self.current_trouble = None;
            return Verdict::LeaveAlone;
        }
        self.time_without_beat += SAMPLE_INTERVAL;
        if self.time_without_beat < SUSPECT_AFTER {
            return Verdict::LeaveAlone;
        }
        let Some(activity) = observe() else {
            self.current_trouble = Some(Trouble::Gone);
            return Verdict::LeaveAlone;
        };
        let trouble = match activity {
            Activity::WaitsForDisk => Trouble::WaitsForDisk,
            Activity::WaitsForCpu => Trouble::WaitsForProcessor,
            Activity::Busy => {
                self.time_asleep = Duration::ZERO;
                self.time_in_task += SAMPLE_INTERVAL;
                Trouble::Busy
            }
            Activity::Asleep => {
                self.time_asleep += SAMPLE_INTERVAL;
                self.time_in_task += SAMPLE_INTERVAL;
                Trouble::Busy
            }
        };

        // The first cause stays, because each change would be another alert.
        if self.time_without_beat >= REPORT_AFTER && self.current_trouble.is_none() {
            self.current_trouble = Some(trouble);
        }
        if self.time_asleep < SLEEP_TIMEOUT && self.time_in_task < TASK_TIMEOUT {
            return Verdict::LeaveAlone;
        }
        self.time_asleep = Duration::ZERO;
        self.time_in_task = Duration::ZERO;
        self.killed_at = Some(now);
        self.current_trouble = Some(Trouble::Gone);
        Verdict::Hangs
    }

    /// What to report about the daemon: its present problem, or else a recent restart.
    pub fn trouble(&self, now: u64) -> Option<Trouble> {
        if self.current_trouble.is_some() {
            return self.current_trouble;
        }
        match self.killed_at {
            Some(at) if now.abs_diff(at) < RESTART_REPORT_SECS => Some(Trouble::Restarted { at }),
            _ => None,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const BEAT: Beat = Beat { process: 7, thread: 7, descriptor: 3, count: 1 };

    /// After one beat, the loop does these things in turn for an hour. Returns when it is killed, and what is reported.
    fn after_last_beat(activities: &[Option<Activity>]) -> (Option<u64>, HangDetector) {
        let mut detector = HangDetector::default();
        let mut activities = activities.iter().cycle();
        let mut seconds = (0..3600).step_by(5);
        let killed = seconds.find(|now| detector.sample(*now, BEAT, || *activities.next().unwrap()) == Verdict::Hangs);
        (killed, detector)
    }

    #[test]
    fn a_loop_that_never_wakes_is_killed_within_a_minute_and_its_restart_is_news_for_an_hour() {
        let (killed, mut detector) = after_last_beat(&[Some(Activity::Asleep)]);
        assert_eq!(killed, Some(55));
        assert_eq!(detector.trouble(55), Some(Trouble::Gone));
        detector.sample(60, Beat { process: 8, ..BEAT }, || unreachable!());
        assert_eq!(detector.trouble(60), Some(Trouble::Restarted { at: 55 }));
        assert_eq!(detector.trouble(3655), None);
    }

    #[test]
    fn a_loop_that_spins_or_retries_is_killed_after_ten_minutes() {
        assert_eq!(after_last_beat(&[Some(Activity::Busy)]).0, Some(615));
        assert_eq!(after_last_beat(&[Some(Activity::Asleep), Some(Activity::Busy)]).0, Some(615));
    }

    #[test]
    fn waiting_for_a_disk_or_a_cpu_is_reported_but_is_no_hang() {
        for (activity, trouble) in
            [(Activity::WaitsForDisk, Trouble::WaitsForDisk), (Activity::WaitsForCpu, Trouble::WaitsForProcessor)]
        {
            let (killed, detector) = after_last_beat(&[Some(activity)]);
            assert_eq!((killed, detector.trouble(3600)), (None, Some(trouble)));
        }
    }

    #[test]
    fn a_daemon_that_crashes_at_each_start_is_gone() {
        let mut detector = HangDetector::default();
        for process in 0..10 {
            let activity = (process % 2 == 1).then_some(Activity::Busy);
            assert_eq!(detector.sample(0, Beat { process, count: 0, ..BEAT }, || activity), Verdict::LeaveAlone);
        }
        assert_eq!(detector.trouble(0), Some(Trouble::Gone));
    }
}
