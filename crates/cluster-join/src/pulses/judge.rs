//! Decides from samples whether a daemon hangs. Time is counted in samples, so a pause of the whole host is no hang.

use std::time::Duration;

use nines_cli::pulse::{Beat, Pulse};
use nines_proto::records::daemons::Trouble;

use super::activity::Activity;

pub const SAMPLE_INTERVAL: Duration = Duration::from_secs(5);
/// After this long without a beat, a loop is not just idle.
const SUSPECT_AFTER: Duration = Pulse::LONGEST_WAIT.saturating_add(SAMPLE_INTERVAL);
/// A suspect loop hangs when it has not even woken for this long. No call of our daemons waits a minute for an answer.
const SLEEP_TIMEOUT: Duration = Duration::from_secs(40);
/// It also hangs when it spins, or retries, for this long.
const TASK_TIMEOUT: Duration = Duration::from_secs(600);
/// After this long without a beat, people are told, whatever the loop waits for.
const REPORT_AFTER: Duration = Duration::from_secs(120);
/// For this many seconds, they are told of a restart.
const RESTART_REPORT_SECS: u64 = 3600;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Verdict {
    Leave,
    Hangs,
}

#[derive(Debug, Default)]
pub struct Judge {
    last: Option<Beat>,
    /// Since the last turn of the loop, also if the daemon was restarted meanwhile.
    silence: Duration,
    /// For how long this process has not woken, and for how long it has waited for neither a disk nor a CPU.
    sleep: Duration,
    task: Duration,
    acute: Option<Trouble>,
    killed_at: Option<u64>,
}

impl Judge {
    /// Takes a sample. `observe` tells what the loop does, and `None` if its process is gone.
    pub fn sample(&mut self, now: u64, beat: Beat, observe: impl FnOnce() -> Option<Activity>) -> Verdict {
        let has_changed = self.last != Some(beat);
        self.last = Some(beat);
        if has_changed {
            self.sleep = Duration::ZERO;
            self.task = Duration::ZERO;
        }
        if has_changed && beat.count > 0 {
            self.silence = Duration::ZERO;
            self.acute = None;
            return Verdict::Leave;
        }
        self.silence += SAMPLE_INTERVAL;
        if self.silence < SUSPECT_AFTER {
            return Verdict::Leave;
        }
        let Some(activity) = observe() else {
            self.acute = Some(Trouble::Gone);
            return Verdict::Leave;
        };
        let trouble = match activity {
            Activity::WaitsForDisk => Trouble::WaitsForDisk,
            Activity::WaitsForCpu => Trouble::WaitsForProcessor,
            Activity::Busy => {
                self.sleep = Duration::ZERO;
                self.task += SAMPLE_INTERVAL;
                Trouble::Busy
            }
            Activity::Asleep => {
                self.sleep += SAMPLE_INTERVAL;
                self.task += SAMPLE_INTERVAL;
                Trouble::Busy
            }
        };

        if self.silence >= REPORT_AFTER {
            // The first cause stays, because each change would be another alert.
            self.acute.get_or_insert(trouble);
        }
        if self.sleep < SLEEP_TIMEOUT && self.task < TASK_TIMEOUT {
            return Verdict::Leave;
        }
        self.sleep = Duration::ZERO;
        self.task = Duration::ZERO;
        self.killed_at = Some(now);
        self.acute = Some(Trouble::Gone);
        Verdict::Hangs
    }

    pub fn trouble(&self, now: u64) -> Option<Trouble> {
        let recent_kill = self.killed_at.filter(|at| now.abs_diff(*at) < RESTART_REPORT_SECS);
        self.acute.or(recent_kill.map(|at| Trouble::Restarted { at }))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const BEAT: Beat = Beat { process: 7, thread: 7, descriptor: 3, count: 1 };

    /// After one beat, the loop does these things in turn for an hour. Returns when it is killed, and what is reported.
    fn after_last_beat(activities: &[Option<Activity>]) -> (Option<u64>, Judge) {
        let mut judge = Judge::default();
        let mut activities = activities.iter().cycle();
        let mut seconds = (0..3600).step_by(5);
        let killed = seconds.find(|now| judge.sample(*now, BEAT, || *activities.next().unwrap()) == Verdict::Hangs);
        (killed, judge)
    }

    #[test]
    fn a_loop_that_never_wakes_is_killed_within_a_minute_and_its_restart_is_news_for_an_hour() {
        let (killed, mut judge) = after_last_beat(&[Some(Activity::Asleep)]);
        assert_eq!(killed, Some(55));
        assert_eq!(judge.trouble(55), Some(Trouble::Gone));
        judge.sample(60, Beat { process: 8, ..BEAT }, || unreachable!());
        assert_eq!(judge.trouble(60), Some(Trouble::Restarted { at: 55 }));
        assert_eq!(judge.trouble(3655), None);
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
            let (killed, judge) = after_last_beat(&[Some(activity)]);
            assert_eq!((killed, judge.trouble(3600)), (None, Some(trouble)));
        }
    }

    #[test]
    fn a_daemon_that_crashes_at_each_start_is_gone() {
        let mut judge = Judge::default();
        for process in 0..10 {
            let activity = (process % 2 == 1).then_some(Activity::Busy);
            assert_eq!(judge.sample(0, Beat { process, count: 0, ..BEAT }, || activity), Verdict::Leave);
        }
        assert_eq!(judge.trouble(0), Some(Trouble::Gone));
    }
}
