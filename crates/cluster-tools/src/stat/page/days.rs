//! The strip of days beside a domain on the HTML page. It shows on which days the domain was down.

use nines_cli::age;
use nines_proto::ctl::utc;
use nines_proto::records::outages::{Ledger, Why};

use super::DAY;
use super::markup::Markup;

/// How many days the strip has, including today.
pub const DAYS: u64 = 30;
/// A day with more seconds of downtime than this gets the colour of long outages.
const LONG_OUTAGE_SECONDS: u64 = 300;

#[derive(Debug, Clone, PartialEq, Eq)]
struct Day {
    /// The CSS class, which gives the day its colour.
    class: &'static str,
    /// The text of its tooltip.
    what: String,
}

/// Adds the strip to the page. Neighbouring days that look the same become one element.
pub fn add(page: &mut Markup, ledger: &Ledger, now: u64) {
    let today = now / DAY;
    let days: Vec<_> = (0..DAYS).map(|back| today.saturating_sub(DAYS - 1 - back)).collect();
    page.add("<p class=days role=img aria-label=\"").text(format_args!("The last {DAYS} days")).add("\">");
    for same in days.chunk_by(|a, b| day(ledger, *a, now) == day(ledger, *b, now)) {
        let Day { class, what } = day(ledger, same[0], now);
        let date = |day: u64| utc(day * DAY)[..10].to_owned();
        let first = date(same[0]);
        let last = date(same[same.len() - 1]);
        let when = if first == last { first } else { format!("{first} to {last}") };
        page.add("<i class=").add(class).add(" style=flex:").number(same.len() as u64);
        page.add(" title=\"").text(format_args!("{when}: {what}")).add("\"></i>");
    }
    page.add("</p>");
}

fn day(ledger: &Ledger, day: u64, now: u64) -> Day {
    let share = ledger.share(day * DAY, ((day + 1) * DAY).min(now));
    let lost = share.lost();
    let away = share.away.keys().map(|why| why.word()).collect::<Vec<_>>().join(", ");
    if share.seconds == 0 {
        Day { class: "none", what: "nothing is known".into() }
    } else if lost > 0 {
        let class = if lost > LONG_OUTAGE_SECONDS { "bad" } else { "short" };
        Day { class, what: format!("down for {} ({away})", age(lost, 0)) }
    } else if share.away.contains_key(&Why::Planned) {
        Day { class: "planned", what: "planned".into() }
    } else {
        Day { class: "good", what: "no outage".into() }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn equal_days_are_one_element_and_each_outage_has_its_own() {
        let now = 20_000 * DAY + 100;
        let ledger = Ledger::begin(now - 9 * DAY).down(now - 3 * DAY, Why::Host).up(now - 3 * DAY + 42);
        let mut page = Markup::default();
        add(&mut page, &ledger, now);
        let html = page.finish();
        let classes: Vec<_> =
            html.split("<i class=").skip(1).map(|part| part.split(" title").next().unwrap()).collect();
        assert_eq!(classes, ["none style=flex:20", "good style=flex:6", "short style=flex:1", "good style=flex:3"]);
        assert!(html.contains(": down for 42s (host)\""), "{html}");
    }
}
