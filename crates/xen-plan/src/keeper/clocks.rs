//! Detects clock skew between the hosts. Each report contains the time at which it was written, and the other keepers
//! compare that with their own clocks when they see the report a moment later.

use std::collections::BTreeMap;
use std::time::Duration;

use nines_proto::records::Report;
use nines_proto::records::outages::CLOCKS;

use super::View;

/// A new report's time is compared only if the previous look was this recent. Otherwise the report may be old.
const WATCHING: Duration = Duration::from_secs(20);
/// A report is written at least this often, in seconds, so that a clock that drifts is noticed.
const DAILY: u64 = 86_400;
/// The longest time between two reports, in seconds, while another host says that this host's clock differs.
const DOUBTED: u64 = 600;

#[derive(Debug, Clone, Default)]
pub struct Clocks {
    /// The time of the last look, by the monotonic clock and by the wall clock.
    looked: Option<(Duration, u64)>,
    /// The time in each host's report at that look.
    times: BTreeMap<String, Option<u64>>,
    ahead: BTreeMap<String, i64>,
    /// The time in this host's report when its clock last jumped. While the report has this time, a new one is due.
    was_set: Option<u64>,
}

impl Clocks {
    /// How many seconds each differing host's clock is ahead of ours, for [`Report::clocks`].
    pub fn ahead(&self) -> BTreeMap<String, i64> {
        self.ahead.clone()
    }

    /// Whether the other hosts need a new report with this host's time. `own` is its present report.
    pub fn is_due(&self, view: View<'_>, own: &Report) -> bool {
        let reports = view.situation.nodes.values().filter_map(|node| node.report.as_ref());
        let is_doubted = reports.into_iter().any(|report| report.value.clocks.contains_key(&view.situation.node));
        let lasts = if is_doubted { DOUBTED } else { DAILY };
        own.time.is_none_or(|time| time.abs_diff(view.here.time) >= lasts || self.was_set == Some(time))
    }

    pub fn look(&mut self, view: View<'_>) {
        let (situation, time) = (view.situation, view.here.time);
        let time_of = |name: &String| situation.report(name)?.time;
        let last = self.looked.replace((view.now, time)).map(|(then, time)| (view.now.saturating_sub(then), time));
        if last.is_some_and(|(passed, then)| then.saturating_add(passed.as_secs()).abs_diff(time) > CLOCKS / 2) {
            (self.was_set, self.ahead) = (time_of(&situation.node), BTreeMap::new());
        }
        let is_watching = last.is_some_and(|(passed, _)| passed <= WATCHING);
        let times: BTreeMap<_, _> = situation.nodes.keys().map(|name| (name.clone(), time_of(name))).collect();
        for (name, theirs) in times.iter().filter(|(name, _)| is_watching && **name != situation.node) {
            let Some(theirs) = theirs.filter(|_| self.times.get(name) != Some(theirs)) else { continue };
            let ahead = i64::try_from(i128::from(theirs) - i128::from(time)).unwrap_or(i64::MAX);
            if ahead.unsigned_abs() <= CLOCKS {
                self.ahead.remove(name);
            // Small changes are not published. Otherwise two hosts would answer each other's reports for ever.
            } else if self.ahead.get(name).is_none_or(|known| known.abs_diff(ahead) > CLOCKS) {
                self.ahead.insert(name.clone(), ahead);
            }
        }
        self.ahead.retain(|name, _| situation.is_member(name));
        self.times = times;
    }
}
