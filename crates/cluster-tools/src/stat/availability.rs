//! `cluster-stat availability`: a table of each enrolled domain's downtime by its reason, and the availability to expect over
//! a year. The numbers come from the domain's *ledger*, in which the keepers record its outages.

use nines_cli::{age, aligned};
use nines_proto::ctl::utc;
use nines_proto::records::outages::{Share, Why};
use serde_json::json;
use xen_plan::Situation;

use super::picture::Picture;

const YEAR: f64 = 365.25 * 86_400.0;
pub const REASONS: [Why; 8] =
    [Why::Host, Why::Storage, Why::Crash, Why::NoRoom, Why::Unknown, Why::Planned, Why::Migration, Why::Network];

/// A row for each domain, with its availability from `since` to `now`. If `failures` gives the failures per host and
/// year, the expected availability is shown too.
pub fn picture(situation: &Situation, since: u64, failures: Option<f64>, now: u64) -> Picture {
    let heads = ["domain", "since", "availability"].into_iter().chain(REASONS.map(Why::word)).chain(["one-copy"]);
    let mut rows = vec![heads.map(str::to_owned).collect::<Vec<_>>()];
    let mut picture = Picture { good: true, ..Picture::default() };
    for (domain, ledger) in &situation.ledgers {
        let share = ledger.value.share(since, now);
        let availability = share.availability();
        let mut row = vec![domain.clone(), utc(share.from), availability.map_or_else(|| "-".into(), percent)];
        row.extend(REASONS.map(|why| share.away.get(&why).map_or_else(|| "-".into(), |seconds| age(*seconds, 0))));
        let one_copy = ledger.value.on_one_copy(since, now);
        row.push(if one_copy == 0 { "-".into() } else { age(one_copy, 0) });
        rows.push(row);
        picture.json.push(object(domain, &share, one_copy).to_string());
        // The facts contain no durations, because `--watch` would report a growing duration as a change.
        let open = ledger.value.open.map_or("", |open| open.why.word());
        picture.facts.insert(domain.clone(), format!("{} outages {open}", ledger.value.outages.len()));
    }

    // Scripts count the columns, so `network` comes after `one-copy`.
    for row in &mut rows {
        row.swap(REASONS.len() + 2, REASONS.len() + 3);
    }
    picture.text = aligned(&rows, &[0, 1]);
    if let Some(failures) = failures {
        picture.text += &match mean_host_outage(situation) {
            Some(outage) => format!(
                "\nA host's failure has cost {} on average. If each host fails {failures} times a year: {}\n",
                age(outage, 0),
                percent(expected(failures, outage as f64))
            ),
            None => "\nNo host has failed yet, so nothing can be said about the next failure.\n".into(),
        };
    }
    picture
}

fn object(domain: &str, share: &Share, one_copy: u64) -> serde_json::Value {
    let away: serde_json::Map<_, _> =
        share.away.iter().map(|(why, seconds)| (why.word().to_owned(), (*seconds).into())).collect();
    json!({
        "domain": domain,
        "since": share.from,
        "seconds": share.seconds,
        "away": away,
        "availability": share.availability(),
        "one_copy": one_copy,
    })
}

/// Prints 0.99999 as `99.9990 %`. The number is rounded down, so that a domain with an outage never shows 100 %.
pub fn percent(part: f64) -> String {
    let text = format!("{:.4}", (part * 1e6).floor() / 1e4);
    format!("{} %", if part >= 1.0 { "100" } else { &text })
}

/// The average length in seconds of the outages that the failure of a host has caused.
fn mean_host_outage(situation: &Situation) -> Option<u64> {
    let outages = situation.ledgers.values().flat_map(|ledger| &ledger.value.outages);
    let lengths: Vec<_> = outages.filter(|outage| outage.why == Why::Host).map(|outage| outage.seconds).collect();
    let total = lengths.iter().fold(0u64, |sum, length| sum.saturating_add(*length));
    total.checked_div(lengths.len() as u64)
}

/// The availability to expect of a domain if its host fails `failures` times a year, and each failure causes an outage
/// of `outage` seconds. The outages are added to the year, because a host cannot fail again during the outage.
fn expected(failures: f64, outage: f64) -> f64 {
    YEAR / (YEAR + failures * outage)
}

#[cfg(test)]
mod tests {
    use super::*;
    use nines_testkit::random::splitmix64;

    #[test]
    fn percentages_are_never_better_than_the_truth() {
        assert_eq!(percent(1.0), "100 %");
        assert_eq!(percent(0.999_999_999), "99.9999 %");
        assert_eq!(percent(0.999_987_6), "99.9987 %");
        assert_eq!(percent(0.0), "0.0000 %");
    }

    /// Simulates a thousand domains for a hundred years each, with failures at random times.
    #[test]
    fn the_formula_agrees_with_chance() {
        let failures = 40.0;
        let outage = 3600.0;
        let mut seed = 7u64;
        // Numbers between 0 and 1.
        let mut random = || ((splitmix64(&mut seed) >> 11) as f64 + 0.5) / (1u64 << 53) as f64;
        let mut ran = 0.0;
        let mut away = 0.0;
        while ran < 100_000.0 * YEAR {
            ran += -random().ln() * YEAR / failures;
            away += outage;
        }
        assert!((expected(0.0, outage) - 1.0).abs() < f64::EPSILON);
        let measured = ran / (ran + away);
        assert!((measured - expected(failures, outage)).abs() < 1e-5, "{measured}");
    }
}
