//! Adds a guest's setbacks to the output of `xen-domctl history`: the times when it waited for a disk, had no network,
//! or lost a copy of its data.
//!
//! They are not stored in the history, but computed from the guest's record of outages (its ledger) and its record of
//! copies. So a flapping disk or the loss of a large host pushes no other event out of the history, and needs no
//! majority to be noted.

use nines_cli::age;
use nines_proto::records::copies::Copy;
use nines_proto::records::history::{Event, Happening, KEEPER};
use nines_proto::records::outages::{Ledger, Why};
use xen_plan::Situation;

/// Setbacks of one kind that are at most this many seconds apart share a line.
const SERIES_GAP: u64 = 600;
/// The most lines for each kind of setback of a guest, and for all guests together. The newest are shown.
const LINES_OF_A_KIND: usize = 10;
const LINES: usize = 200;

/// The setbacks of one guest or of all, the oldest first.
pub fn all(situation: &Situation, only: Option<&str>) -> Vec<Event> {
    let is_wanted = |domain: &String| only.is_none_or(|only| only == domain);
    let mut events = Vec::new();
    for (domain, ledger) in situation.ledgers.iter().filter(|(domain, _)| is_wanted(domain)) {
        events.extend(of_ledger(&ledger.value).into_iter().map(|(time, what)| event(time, domain, "", what)));
    }
    for (domain, copies) in situation.copies.iter().filter(|(domain, _)| is_wanted(domain)) {
        events.extend(copies.iter().filter_map(|copy| of_copy(domain, copy)));
    }
    events.sort_by_key(|event| event.time);
    events.split_off(events.len().saturating_sub(LINES))
}

fn event(time: u64, domain: &str, host: &str, what: String) -> Event {
    Event { time, domain: domain.into(), host: host.into(), user: KEEPER.into(), what: Happening::Other(what) }
}

/// The event for a stale copy. `None` also for a copy that is being filled for the first time, because that was not
/// lost.
fn of_copy(domain: &str, copy: &Copy) -> Option<Event> {
    if !copy.state.is_stale() || copy.state.is_incomplete() {
        return None;
    }
    let why = if copy.why.is_none() { String::new() } else { format!(": {}", copy.why) };
    Some(event(copy.since, domain, &copy.home, format!("has lost its copy {}{why}", copy.volume)))
}

/// The time and the text of each setback in a guest's record of outages.
fn of_ledger(ledger: &Ledger) -> Vec<(u64, String)> {
    let mut told = describe_outages(ledger, Why::Storage, "waited for a disk", "waits for a disk");
    told.extend(describe_outages(ledger, Why::Network, "had no network", "has no network"));
    if let Some(times) = &ledger.one_copy {
        told.extend(describe_outages(times, Why::Storage, "had only one copy in sync", "has only one copy in sync"));
    }
    told
}

/// Outages that followed each other closely.
struct Series {
    from: u64,
    until: u64,
    count: usize,
    seconds: u64,
}

/// The time and the text of each series of outages with the reason `why`, and of one that lasts.
fn describe_outages(ledger: &Ledger, why: Why, past: &str, present: &str) -> Vec<(u64, String)> {
    let mut all: Vec<Series> = Vec::new();
    for outage in ledger.outages.iter().filter(|outage| outage.why == why && outage.seconds > 0) {
        let until = outage.from.saturating_add(outage.seconds);
        match all.last_mut().filter(|series| outage.from.saturating_sub(series.until) <= SERIES_GAP) {
            Some(series) => {
                series.until = until;
                series.count += 1;
                series.seconds = series.seconds.saturating_add(outage.seconds);
            }
            None => all.push(Series { from: outage.from, until, count: 1, seconds: outage.seconds }),
        }
    }
    let line = |series: &Series| {
        let length = age(series.seconds, 0);
        let text = match series.count {
            1 => format!("{past} for {length}"),
            count => format!("{past} {count} times within {}, for {length} in all", age(series.until, series.from)),
        };
        (series.from, text)
    };
    let lasting = ledger.open.filter(|open| open.why == why).map(|open| (open.from, format!("{present} since then")));
    all.iter().skip(all.len().saturating_sub(LINES_OF_A_KIND)).map(line).chain(lasting).collect()
}

#[cfg(test)]
mod tests {
    use nines_proto::records::copies::State;

    use super::*;

    fn stalled(times: impl Iterator<Item = u64>) -> Ledger {
        times.fold(Ledger::begin(0), |ledger, time| ledger.down(time, Why::Storage).up(time + 2))
    }

    #[test]
    fn a_flapping_disk_gets_one_line_and_a_bad_month_only_its_last_ones() {
        let flapping = stalled((0..30).map(|number| 100 + number * 10));
        assert_eq!(of_ledger(&flapping), [(100, "waited for a disk 30 times within 4m52s, for 1m00s in all".into())]);
        let lines = of_ledger(&stalled((1..=30).map(|day| day * 86_400)));
        assert_eq!((lines.len(), &lines[9]), (LINES_OF_A_KIND, &(30 * 86_400, "waited for a disk for 2s".into())));
    }

    #[test]
    fn a_lost_copy_is_named_while_it_is_stale_and_its_time_stays() {
        let volume = "vg/web_rimage_1".into();
        let home = "n2".into();
        let why = "its disk failed".into();
        let copy = Copy { volume, home, why, since: 50, state: State::Stale, ..Copy::default() };
        let what = "has lost its copy vg/web_rimage_1: its disk failed".into();
        assert_eq!(of_copy("web", &copy), Some(event(50, "web", "n2", what)));
        for state in [State::InSync, State::Incomplete] {
            assert_eq!(of_copy("web", &Copy { state, ..copy.clone() }), None);
        }
        let ledger = Ledger::begin(0).with_one_copy(Some(50), 51);
        assert_eq!(of_ledger(&ledger), [(50, "has only one copy in sync since then".into())]);
        assert_eq!(of_ledger(&ledger.with_one_copy(None, 170)), [(50, "had only one copy in sync for 2m00s".into())]);
    }
}
