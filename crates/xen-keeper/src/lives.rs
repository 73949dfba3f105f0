//! Follows each guest across its reboots, to detect crashes, reboot loops and times without a network. A guest is known by
//! its name here, because xl gives it a new id at each reboot. A *run* is the time from one boot to the next.
//!
//! The times are kept in memory, because a host that is cut off from the cluster cannot record them.

use std::time::Duration;

use nines_proto::records::history::Happening;
use nines_proto::records::outages::{Hang, Stall, Why};
use xen_plan::{Cause, Found};

use crate::booting::Booting;
use crate::reported::Reported;
use crate::stalls;

/// This many short runs in a row are a loop. An HVM Linux reboots after a panic, so Xen reports no crash.
const LOOP_RUNS: u32 = 4;
const SHORT_RUN: Duration = Duration::from_secs(180);
/// A loop is over when a run has lasted twice as long as its longest, and at least this long.
const MIN_STEADY_RUN: Duration = Duration::from_secs(30);
/// The history gets this many reboots of a guest in an hour, because all guests share its room.
const MAX_RECORDED_REBOOTS: usize = 6;
const HOUR: Duration = Duration::from_secs(3600);
/// A guest that was asked to shut down hangs after this many seconds.
const SHUTDOWN_TIMEOUT: u64 = 300;

/// What one pass of the main loop has observed of a guest.
#[derive(Debug, Clone, Copy, Default)]
pub struct Observation {
    /// The host's uptime.
    pub uptime: Duration,
    /// In seconds since 1970.
    pub time: u64,
    /// xl's id of the domain. `None`: xl does not list it.
    pub id: Option<u32>,
    pub found: Option<Found>,
    /// It answers its probe.
    pub answers: bool,
    /// The guest reboots because of `xen-domctl reboot`.
    pub is_ordered_to_reboot: bool,
    /// The guest cannot reach the network.
    pub is_cut_off: bool,
    /// Xen's watchdog has ended it.
    pub by_watchdog: bool,
}

impl Observation {
    pub fn has_ended(self) -> bool {
        matches!(self.found, Some(Found::Ended(_)))
    }
}

/// What the keeper remembers of one guest while this host has its lock.
#[derive(Debug, Default)]
pub struct Life {
    /// The first observation of the present run. Its flags `answers` and `is_ordered_to_reboot` also collect later ones.
    run: Option<Observation>,
    /// The short runs right before it.
    series: Option<Series>,
    has_crashed: bool,
    /// When the reboots happened that were last written to the history.
    recorded_reboots: Vec<Duration>,
    /// Since when the guest is asked to shut down, in seconds since 1970.
    pub shutdown_asked_at: Option<u64>,
    /// A start that an earlier keeper has begun still stands still.
    pub has_stuck_start: bool,
    pub booting: Booting,
    /// The downtimes caused by reboot loops.
    loops: Vec<Stall>,
    /// The times without a network.
    cuts: Vec<Stall>,
}

/// Short runs in a row.
#[derive(Debug, Clone, Copy)]
struct Series {
    count: u32,
    silent: Option<SilentRuns>,
    longest: Duration,
}

/// The last runs of a series, which have answered no probe. Only they count as downtime.
#[derive(Debug, Clone, Copy)]
struct SilentRuns {
    count: u32,
    /// When the first one began, in seconds since 1970.
    since: u64,
}

impl Life {
    /// Begins to follow a guest at `time`. A reported hang goes on until the guest shows that it is over.
    pub fn begin(reported: Reported, time: u64) -> Self {
        let mut life = Self::default();
        match reported.hang {
            Some(Hang::Deaf) => life.shutdown_asked_at = Some(time.saturating_sub(SHUTDOWN_TIMEOUT)),
            Some(Hang::Starting) => life.has_stuck_start = true,
            Some(Hang::Loops) => {
                let silent = reported.down_since.map(|since| SilentRuns { count: LOOP_RUNS, since });
                // Nothing says how long the runs were, so only a run that is not short ends the loop.
                life.series = Some(Series { count: LOOP_RUNS, silent, longest: SHORT_RUN });
                stalls::update(&mut life.loops, time, reported.down_since, Why::Unknown);
            }
            _ => {}
        }
        life
    }

    /// Whether the guest has ignored the request to shut down for too long.
    pub fn ignores_shutdown(&self, time: u64) -> bool {
        self.shutdown_asked_at.is_some_and(|asked| time >= asked + SHUTDOWN_TIMEOUT)
    }

    /// Takes in a new observation. If the guest has crashed or rebooted, this may return an event for the guest's history.
    pub fn update(&mut self, seen: Observation) -> Option<Happening> {
        stalls::update(&mut self.cuts, seen.time, seen.is_cut_off.then_some(seen.time), Why::Network);
        let had_crashed = self.has_crashed;
        self.has_crashed = seen.found == Some(Found::Ended(Cause::Crashed));
        if seen.has_ended() {
            self.run = None;
            self.end_series(seen.time);
            let what = if seen.by_watchdog { Happening::EndedByWatchdog } else { Happening::Crashed };
            return (self.has_crashed && !had_crashed).then_some(what);
        }

        // During a reboot, xl does not list the domain.
        let id = seen.id?;
        let run = *self.run.get_or_insert(seen);
        let age = seen.uptime.saturating_sub(run.uptime);
        let was_looping = self.loops();
        let is_short = age < self.steady_run();
        if seen.is_ordered_to_reboot || !is_short {
            self.end_series(run.time);
        } else if seen.answers {
            self.end_silence(run.time);
        }
        if run.id == Some(id) {
            self.run = Some(Observation {
                answers: run.answers || seen.answers,
                is_ordered_to_reboot: run.is_ordered_to_reboot || seen.is_ordered_to_reboot,
                ..run
            });
            return None;
        }

        // The domain has a new id, so the guest has rebooted.
        self.run = Some(Observation { answers: false, is_ordered_to_reboot: false, ..seen });
        if is_short && !run.is_ordered_to_reboot {
            self.count_short_run(run, age, seen.time);
        }
        self.recorded_reboots.retain(|then| seen.uptime.saturating_sub(*then) < HOUR);
        if was_looping || self.recorded_reboots.len() >= MAX_RECORDED_REBOOTS {
            return None;
        }
        self.recorded_reboots.push(seen.uptime);
        Some(if self.loops() { Happening::RebootLoop } else { Happening::Rebooted })
    }

    /// How long a run must last to end the series of short ones.
    fn steady_run(&self) -> Duration {
        match self.series {
            Some(series) if self.loops() => (2 * series.longest).clamp(MIN_STEADY_RUN, SHORT_RUN),
            _ => SHORT_RUN,
        }
    }

    /// Adds a run to the series. It has lasted for `length`, and has ended at `time`.
    fn count_short_run(&mut self, run: Observation, length: Duration, time: u64) {
        let series = self.series.get_or_insert(Series { count: 0, silent: None, longest: length });
        series.count = series.count.saturating_add(1);
        series.longest = series.longest.max(length);
        if run.answers {
            series.silent = None;
        } else {
            let silent = series.silent.get_or_insert(SilentRuns { count: 0, since: run.time });
            silent.count = silent.count.saturating_add(1);
        }
        let down_since = series.silent.filter(|silent| silent.count >= LOOP_RUNS).map(|silent| silent.since);
        stalls::update(&mut self.loops, time, down_since, Why::Unknown);
    }

    /// Ends the downtime of the series at `time`.
    fn end_silence(&mut self, time: u64) {
        if let Some(series) = &mut self.series
            && series.silent.is_some()
        {
            series.silent = None;
            stalls::update(&mut self.loops, time, None, Why::Unknown);
        }
    }

    fn end_series(&mut self, time: u64) {
        self.end_silence(time);
        self.series = None;
    }

    /// Whether the guest is in a reboot loop.
    pub fn loops(&self) -> bool {
        self.series.is_some_and(|series| series.count >= LOOP_RUNS)
    }

    pub fn stalls(&self) -> impl Iterator<Item = &Stall> {
        self.loops.iter().chain(&self.cuts).chain(self.booting.stalls()).filter(|stall| stall.until != Some(stall.from))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(time: u64, id: u32) -> Observation {
        Observation { uptime: Duration::from_secs(time), time, id: Some(id), ..Observation::default() }
    }

    #[test]
    fn a_loop_counts_from_its_first_short_run_to_the_boot_that_lasts() {
        let mut life = Life::default();
        let told: Vec<_> = [0, 1000, 1010, 1020, 1030, 1040, 1050]
            .into_iter()
            .zip(1..)
            .map(|(time, id)| life.update(at(time, id)))
            .collect();
        assert_eq!(told[4..], [Some(Happening::Rebooted), Some(Happening::RebootLoop), None]);
        life.update(at(1079, 7));
        assert!(life.loops());
        life.update(at(1080, 7));
        assert_eq!(life.stalls().map(|it| (it.from, it.until)).collect::<Vec<_>>(), [(1000, Some(1050))]);
    }

    #[test]
    fn a_reported_loop_goes_on_until_a_run_lasts() {
        let mut life = Life::begin(Reported { hang: Some(Hang::Loops), down_since: Some(400) }, 1000);
        for (time, id) in [(1000, 7), (1100, 8), (1279, 8)] {
            assert_eq!(life.update(at(time, id)), None, "the history has the loop already");
            assert!(life.loops());
        }
        life.update(at(1280, 8));
        assert!(!life.loops());
        assert_eq!(life.stalls().map(|it| (it.from, it.until)).collect::<Vec<_>>(), [(400, Some(1100))]);
    }

    #[test]
    fn a_loop_of_runs_that_answer_is_told_and_its_downtime_is_left_to_the_probe() {
        let mut life = Life::default();
        for id in 1..6 {
            life.update(at(u64::from(id) * 20, id));
            life.update(Observation { answers: true, ..at(u64::from(id) * 20 + 10, id) });
        }
        assert_eq!((life.loops(), life.stalls().count()), (true, 0));
        life.update(Observation { answers: true, ..at(140, 5) });
        assert!(!life.loops());
    }

    #[test]
    fn runs_that_are_told_to_reboot_or_end_in_a_crash_are_no_loop() {
        for (is_ordered_to_reboot, found) in [(true, None), (false, Some(Found::Ended(Cause::Crashed)))] {
            let mut life = Life::default();
            for id in 1..10 {
                life.update(at(id.into(), id));
                let told =
                    [(); 2].map(|()| life.update(Observation { is_ordered_to_reboot, found, ..at(id.into(), id) }));
                assert_eq!((told, life.stalls().count()), ([found.map(|_| Happening::Crashed), None], 0));
                assert!(!life.loops());
            }
        }
    }
}
