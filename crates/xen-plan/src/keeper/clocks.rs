//! Detects clock skew between the hosts. Each report contains the time at which it was written, and the other keepers
//! compare that with their own clocks when they see the report a moment later.

use std::collections::BTreeMap;
use std::time::Duration;

use nines_proto::records::Report;
use nines_proto::records::outages::CLOCKS;

use super::View;

/// A new report's time is compared only if the previous comparison was this recent. Otherwise the report may be old.
const MAX_LOOK_GAP: Duration = Duration::from_secs(20);
/// A report is written at least this often, in seconds, so that a clock that drifts is noticed.
const REPORT_PERIOD: u64 = 86_400;
/// The longest time between two reports, in seconds, while another host says that this host's clock differs.
const SKEWED_REPORT_PERIOD: u64 = 600;

/// This host's two clocks at one moment.
#[derive(Debug, Clone, Copy)]
struct Reading {
    uptime: Duration,
    /// In seconds since 1970.
    time: u64,
}

#[derive(Debug, Clone, Default)]
pub struct Clocks {
    /// This host's clocks at the last comparison.
    last_look: Option<Reading>,
    /// The time in each host's report at that comparison.
    times: BTreeMap<String, Option<u64>>,
    /// The seconds by which each other host's clock is ahead of ours, if they differ by more than [`CLOCKS`].
    ahead: BTreeMap<String, i64>,
    /// The time in this host's report when its clock last jumped. While the report has this time, a new one is due.
    report_time_at_jump: Option<u64>,
}

impl Clocks {
    /// How many seconds each differing host's clock is ahead of ours, for [`Report::clocks`].
    pub fn ahead(&self) -> BTreeMap<String, i64> {
        self.ahead.clone()
    }

    /// Whether the other hosts need a new report with this host's time. `own` is its present report.
    pub fn is_due(&self, view: View<'_>, own: &Report) -> bool {
        let mut reports = view.situation.nodes.values().filter_map(|node| node.report.as_ref());
        let is_reported_as_skewed = reports.any(|report| report.value.clocks.contains_key(&view.situation.node));
        let period = if is_reported_as_skewed { SKEWED_REPORT_PERIOD } else { REPORT_PERIOD };
        own.time.is_none_or(|time| time.abs_diff(view.here.time) >= period || self.report_time_at_jump == Some(time))
    }

    /// Compares the time of each new report with this host's clock, and notices if that clock has jumped.
    pub fn compare(&mut self, view: View<'_>) {
        let situation = view.situation;
        let time = view.here.time;
        let reported_time = |name: &String| situation.report(name)?.time;
        let times: BTreeMap<_, _> = situation.nodes.keys().map(|name| (name.clone(), reported_time(name))).collect();

        if let Some(last) = self.last_look {
            let passed = view.now.saturating_sub(last.uptime);
            let has_jumped = last.time.saturating_add(passed.as_secs()).abs_diff(time) > CLOCKS / 2;
            if has_jumped {
                self.report_time_at_jump = reported_time(&situation.node);
                self.ahead.clear();
            }
            for (name, theirs) in &times {
                let is_new = passed <= MAX_LOOK_GAP && self.times.get(name) != Some(theirs);
                if is_new
                    && *name != situation.node
                    && let Some(theirs) = theirs
                {
                    self.note_skew(name, *theirs, time);
                }
            }
        }

        self.ahead.retain(|name, _| situation.is_member(name));
        self.times = times;
        self.last_look = Some(Reading { uptime: view.now, time });
    }

    fn note_skew(&mut self, host: &str, theirs: u64, ours: u64) {
        let ahead = i64::try_from(i128::from(theirs) - i128::from(ours)).unwrap_or(i64::MAX);
        // Small changes are not published. Otherwise two hosts would answer each other's reports for ever.
        let has_changed = self.ahead.get(host).is_none_or(|known| known.abs_diff(ahead) > CLOCKS);
        if ahead.unsigned_abs() <= CLOCKS {
            self.ahead.remove(host);
        } else if has_changed {
            self.ahead.insert(host.to_owned(), ahead);
        }
    }
}
