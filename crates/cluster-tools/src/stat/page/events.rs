//! "What happened" on the HTML page: the hosts' events from the audit log, and the guests' from their history.

use nines_proto::ctl::{AuditRecord, utc};
use nines_proto::records::history::{Event, Happening};

use super::markup::Markup;
use crate::stat::survey::Survey;

const MAX_LINES: usize = 40;
/// A change such as a new node is recorded in several steps, within this many seconds.
const SAME_CHANGE_SECONDS: u64 = 60;

struct Line<'a> {
    time: u64,
    /// The CSS class: `good`, `warn`, `bad`, or `off` for a routine change.
    class: &'static str,
    subject: &'a str,
    what: String,
}

pub fn add(page: &mut Markup, survey: &Survey) {
    let guests = survey.history.iter().rev().map(of_guest);
    let mut lines: Vec<_> = guests.chain(survey.log.iter().filter_map(of_host)).collect();
    lines.sort_by_key(|line| std::cmp::Reverse(line.time));
    lines.dedup_by(|older, newer| {
        let is_same = older.subject == newer.subject && older.what == newer.what;
        older.class == "off" && is_same && newer.time - older.time < SAME_CHANGE_SECONDS
    });

    page.add("<section><h2>What happened</h2><ol class=log>\n");
    for Line { time, class, subject, what } in lines.into_iter().take(MAX_LINES) {
        page.add("<li><time>").text(utc(time)).add("</time> <b class=").add(class).add(">").text(subject);
        page.add("</b> <span>").text(what).add("</span></li>\n");
    }
    page.add("</ol><p class=legend>For more: <code>cluster-stat log</code> and <code>xen-domctl history</code></p></section>\n");
}

fn of_guest(Event { time, domain, host, user, what }: &Event) -> Line<'_> {
    let (class, what) = match what {
        // Whoever may see the page need not see the settings that were typed.
        Happening::Typed { command, has_failed } => {
            let words: Vec<_> = command.split(' ').take(2).collect();
            let shortened = Happening::Typed { command: words.join(" "), has_failed: *has_failed };
            ("off", format!("{shortened}, by {user} on {host}"))
        }
        Happening::Moved { .. } => ("off", format!("{what}, from {host}")),
        _ => ("warn", format!("on {host}: {what}")),
    };
    Line { time: *time, class, subject: domain, what }
}

/// `None`: the record is a step of the cluster's own work.
fn of_host(AuditRecord { time, kind, subject, why, .. }: &AuditRecord) -> Option<Line<'_>> {
    let (class, what) = match kind.as_str() {
        "joined" => ("good", "has joined the cluster".into()),
        "lost" => ("bad", "has stopped answering".into()),
        "fenced" => ("bad", "is fenced, so its guests can start elsewhere".into()),
        "fence-failed" => ("bad", format!("could not be fenced: {why}")),
        "forced" => ("bad", format!("a majority was forced: {why}")),
        "left" => ("off", "has left the cluster".into()),
        "added" | "removed" => ("off", format!("was {kind}")),
        "configured" => {
            return Some(Line { time: *time, class: "off", subject: "cluster.conf", what: "has changed".into() });
        }
        _ => return None,
    };
    Some(Line { time: *time, class, subject, what })
}
