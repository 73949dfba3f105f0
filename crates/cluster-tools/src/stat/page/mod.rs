//! The cluster as one HTML page that needs nothing else: no script, no other file, no network.

mod days;
mod events;
pub mod markup;

use nines_cli::age;
use nines_proto::ctl::{Member, MemberState, Note, Status, utc};
use nines_proto::records::copies::{State, Wording};
use xen_plan::{Board, Standing};

use super::availability::percent;
use super::causes::{self, Account, Length, Problem};
use super::check;
use super::domains::downtime;
use super::screen::state;
use super::survey::Survey;
use markup::Markup;

const DAY: u64 = 86_400;
const MIN_SECONDS_FOR_PERCENT: u64 = 7 * DAY;
const STYLE: &str = include_str!("style.css");

/// The page about the cluster.
pub fn html(survey: &Survey) -> String {
    let Survey { status, now, .. } = survey;
    let Account { problems, notices } = causes::of(&check::overview(survey), &check::notices(survey), Length::Short);
    let (class, verdict) = verdict(status, problems.len());
    let mut page = begin(&status.cluster, &verdict);
    page.add("<header><h1>").text(&status.cluster).add("</h1><p class=\"verdict ").add(class).add("\">");
    page.text(&verdict).add("</p><p class=facts>").text(votes(status));
    page.add(" Seen from ").text(&status.node).add(" at <time>").text(utc(*now)).add("</time>.</p></header>\n<main>\n");
    notes(&mut page, &status.danger, &problems);
    add_notices(&mut page, &notices);
    domains(&mut page, survey);
    hosts(&mut page, survey);
    events::add(&mut page, survey);
    end(page)
}

/// The page that is written while cluster-join does not answer. `why` says what is wrong.
pub fn trouble(why: &str, now: u64) -> String {
    let verdict = "No answer from cluster-join";
    let mut page = begin("cluster", verdict);
    page.add("<header><h1>Cluster</h1><p class=\"verdict bad\">").text(verdict).add("</p><p class=facts>").text(why);
    page.add(" At <time>").text(utc(now)).add("</time>.</p></header>\n<main>\n");
    end(page)
}

fn begin(cluster: &str, verdict: &str) -> Markup {
    let mut page = Markup::default();
    page.add("<!doctype html>\n<html lang=en>\n<meta charset=utf-8>\n");
    page.add("<meta name=viewport content=\"width=device-width, initial-scale=1\">\n");
    page.add("<meta name=color-scheme content=\"light dark\">\n<meta http-equiv=refresh content=30>\n");
    page.add("<meta http-equiv=Content-Security-Policy content=\"default-src 'none'; style-src 'unsafe-inline'; img-src data:\">\n");
    page.add("<link rel=icon href=\"data:,\">\n<title>")
        .text(cluster)
        .add(": ")
        .text(verdict)
        .add("</title>\n<style>\n");
    page.add(STYLE).add("</style>\n");
    page
}

fn end(mut page: Markup) -> String {
    page.add("</main>\n<footer>Made by <code>cluster-stat --html</code></footer>\n");
    page.finish()
}

/// The CSS class and the text of the page's headline.
fn verdict(status: &Status, problems: usize) -> (&'static str, String) {
    match problems {
        _ if !status.danger.is_empty() => ("bad", "Data is in danger".into()),
        _ if !status.quorate => ("bad", "No quorum".into()),
        0 => ("good", "Healthy".into()),
        1 => ("warn", "1 thing to look at".into()),
        count => ("warn", format!("{count} things to look at")),
    }
}

fn votes(status: &Status) -> String {
    let leader = status.leader.as_ref().map(|leader| format!("; {leader} leads")).unwrap_or_default();
    let count = format!("{} of {} votes, {} needed{leader}.", status.votes, status.votes_expected, status.votes_needed);
    match &status.reason {
        Some(reason) if !status.quorate => format!("{count} {reason}."),
        _ => count,
    }
}

fn notes(page: &mut Markup, dangers: &[Note], problems: &[Problem]) {
    if dangers.is_empty() && problems.is_empty() {
        return;
    }
    let begin = |page: &mut Markup, note: &Note| {
        page.add("<li>").text(&note.what);
        if let Some(command) = &note.command {
            page.add("<code># ").text(command).add("</code>");
        }
    };
    page.add("<section><h2>To look at</h2><ul class=notes>\n");
    let dangers = dangers.iter().map(|note| (note, &[][..]));
    for (note, effects) in dangers.chain(problems.iter().map(|problem| (&problem.note, &problem.effects[..]))) {
        begin(page, note);
        if !effects.is_empty() {
            page.add("<ul>");
            for effect in effects {
                begin(page, effect);
                page.add("</li>");
            }
            page.add("</ul>");
        }
        page.add("</li>\n");
    }
    page.add("</ul></section>\n");
}

fn add_notices(page: &mut Markup, notices: &[Note]) {
    for notice in notices {
        page.add("<p class=facts>Notice: ").text(&notice.what).add("</p>\n");
    }
}

fn domains(page: &mut Markup, survey: &Survey) {
    page.add("<section><h2>Guests</h2>\n");
    let names = survey.domains();
    if names.is_empty() {
        page.add("<p class=empty>None runs. <code>xen-domctl enroll NAME</code> has the cluster keep one running.</p>");
    }
    page.add("<ul class=domains>\n");
    for name in names {
        domain(page, survey, name);
    }
    page.add("</ul>");
    if !survey.situation.ledgers.is_empty() {
        page.add("<p class=legend>The last 30 days: <i class=good></i> no outage <i class=short></i> up to 5 minutes ");
        page.add("<i class=bad></i> longer <i class=planned></i> planned</p>");
    }
    page.add("</section>\n");
}

fn domain(page: &mut Markup, survey: &Survey, name: &str) {
    let situation = &survey.situation;
    let enrolled = situation.domains.get(name);
    let holder = situation.held.get(name);
    let (class, what) = match (enrolled, holder) {
        (None, Some(holder)) => ("good", format!("on {}, not enrolled", holder.node)),
        (Some(_), Some(holder)) if holder.moving => ("good", format!("is moving away from {}", holder.node)),
        _ => {
            let standing = situation.standing(name);
            let class = match standing {
                Standing::Up { .. } => "good",
                Standing::Stopped(_) => "off",
                Standing::Starts { .. } | Standing::Waits(_) => "warn",
                Standing::Paused { .. }
                | Standing::Hangs { .. }
                | Standing::Lost { .. }
                | Standing::GivenUp(_)
                | Standing::NotEnrolled => "bad",
            };
            (class, if standing.is_up() { standing.detail() } else { standing.to_string() })
        }
    };

    let ledger = situation.ledgers.get(name);
    page.add(if ledger.is_some() { "<li>" } else { "<li class=plain>" });
    page.add("<p class=\"name ").add(class).add("\"><b>").text(name).add("</b> <span>").text(what).add("</span></p>");

    page.add("<p class=copies>");
    for copy in survey.copies.get(name).into_iter().flatten() {
        let (class, what) = match copy.state {
            State::InSync | State::Blank => ("good", String::new()),
            State::Settling { .. } => ("warn", " is being resynced".into()),
            State::Stale | State::Dropped | State::Slow { .. } | State::Incomplete | State::Replaced => (
                "warn",
                format!(
                    " stale for {}: {}",
                    age(survey.now, copy.since),
                    copy.progress_for(Wording::People).unwrap_or_else(|| copy.why.describe(Wording::People))
                ),
            ),
        };
        page.add("<span class=").add(class).add(">").text(&copy.volume).text(what).add("</span> ");
    }
    page.add("</p>");

    if let Some(ledger) = ledger {
        days::add(page, &ledger.value, survey.now);
        let since = survey.now.saturating_sub(days::DAYS * DAY);
        let share = ledger.value.share(since, survey.now);
        page.add("<p class=nines>");
        // A percentage says little about a young guest.
        if share.seconds >= MIN_SECONDS_FOR_PERCENT
            && let Some(availability) = share.availability()
        {
            page.text(percent(availability)).add("<br>");
        }
        let down = if share.lost() == 0 {
            "no outage".into()
        } else {
            format!("down {}", downtime(&ledger.value, since, survey.now))
        };
        page.add("<small>").text(down).add("</small></p>");
    }
    page.add("</li>\n");
}

fn hosts(page: &mut Markup, survey: &Survey) {
    page.add("<section><h2>Hosts</h2><ul class=hosts>\n");
    let board = Board::new(&survey.situation);
    for member in &survey.status.members {
        host(page, survey, member, &board);
    }
    page.add("</ul></section>\n");
}

fn host(page: &mut Markup, survey: &Survey, member: &Member, board: &Board<'_>) {
    let Survey { situation, now, .. } = survey;
    let class = match member.state {
        MemberState::Member => "good",
        MemberState::Left => "off",
        _ => "bad",
    };
    page.add("<li><p class=\"name ").add(class).add("\"><b>").text(&member.name).add("</b> <span>");
    page.text(state(member.state));
    if let Some(since) = member.since {
        page.add(" for ").text(age(*now, since));
    }
    let node = situation.nodes.get(&member.name);
    if node.is_some_and(xen_plan::Node::is_in_maintenance) {
        page.add(", in maintenance");
    }
    page.add("</span></p>");
    if member.state == MemberState::Member {
        links_and_memory(page, survey, member, board);
    }
    page.add("<p class=guests>");
    for (domain, _) in situation.held.iter().filter(|(_, holder)| holder.node == member.name) {
        page.add("<span>").text(domain).add("</span> ");
    }
    page.add("</p></li>\n");
}

fn links_and_memory(page: &mut Markup, survey: &Survey, member: &Member, board: &Board<'_>) {
    for link in &member.links {
        page.add(if link.up { "<p class=link>" } else { "<p class=\"link warning\">" });
        page.text(format_args!("link to {} is {}", link.address, if link.up { "up" } else { "down" })).add("</p>");
    }
    if let Some(report) = survey.situation.nodes.get(&member.name).and_then(|node| node.report.as_ref()) {
        let room = report.value.room;
        let free = board.free(&member.name);
        page.add("<p class=memory><progress max=").number(room.max(1)).add(" value=").number(room.saturating_sub(free));
        page.add("></progress> ").text(format_args!("{free} of {room} MiB are free for guests")).add("</p>");
    }
}

#[cfg(test)]
mod tests;
