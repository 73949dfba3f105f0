//! Collects the notices: what is worth knowing, but is no problem. They leave the level of the check as it is.

use nines_cli::age;
use nines_proto::ctl::{FenceNode, Note, NoteKind, Role, Status};
use nines_proto::records::Failovers;
use nines_proto::records::outages::{CLOCKS, Failover};
use xen_plan::Holder;

use super::{Cause, Finding, Series, alerts, backups};
use crate::stat::survey::Survey;

/// For how many seconds a failover is a notice. It stays one for longer while the lost host is still away.
const FAILOVER_NEWS_SECONDS: u64 = 86_400;
/// See [`Failovers::count`].
const SAME_EVENT_SECONDS: u64 = 3600;

pub fn notices(survey: &Survey) -> Vec<Finding> {
    let mut notices = of_failovers(survey);
    notices.extend(of_unenrolled(survey));
    notices.extend(of_one_host(survey));
    notices.extend(of_sole_voter(survey));
    notices.extend(of_slow_failovers(survey));
    notices.extend(alerts::of_no_program(&survey.status.node));
    notices.extend(backups::of_no_repository(survey));
    notices
}

/// A notice for each guest of an absent host that is not enrolled. The cluster knows of it only until that host is fenced.
fn of_unenrolled(survey: &Survey) -> Vec<Finding> {
    let situation = &survey.situation;
    let mut notices = Vec::new();
    for (domain, Holder { node, .. }) in &situation.held {
        if !situation.domains.contains_key(domain) && !situation.is_member(node) {
            let what = format!("{domain} was on {node}, and is not enrolled, so nothing starts it elsewhere");
            let notice =
                Finding::notice(Cause::Unenrolled { domain: domain.to_string() }, Note::new(NoteKind::Domain, what));
            notices.push(notice.due_to(Some(node)).in_series(Series::Unenrolled { host: node.clone() }, domain));
        }
    }
    notices
}

/// A notice if the guests have only one host. A single node that only hands out locks needs no second one.
pub fn of_one_host(survey: &Survey) -> Option<Finding> {
    let situation = &survey.situation;
    let is_for_guests = !situation.domains.is_empty() || situation.nodes.values().any(|node| node.report.is_some());
    if !situation.is_alone() || !is_for_guests {
        return None;
    }
    let what = format!("nothing is redundant yet: {} is the only host", situation.node);
    let note = Note::new(NoteKind::Domain, what).with("cluster-setup add --write HOST:DISK --witness HOST");
    Some(Finding::notice(Cause::OneHost, note))
}

/// The host that has the only vote of a cluster that is larger than a pair.
fn sole_voter(status: &Status) -> Option<&String> {
    let configured_votes = status.members.iter().filter(|member| member.votes > 0).count();
    if status.votes_expected != 1 || configured_votes <= 2 {
        return None;
    }
    status.members.iter().find(|member| member.role == Role::Voter).map(|member| &member.name)
}

/// A notice if there is a sole voter. The absent nodes are findings.
fn of_sole_voter(survey: &Survey) -> Option<Finding> {
    let node = sole_voter(&survey.status)?.clone();
    let what = format!("{node} has the only vote until another node is back: without it, the cluster needs a person");
    Some(Finding::notice(Cause::SoleVoter { node }, Note::new(NoteKind::Lost, what).with("cluster-stat nodes")))
}

/// A notice for each member whose guests would wait for its watchdog, because it has no filters that close by themselves.
fn of_slow_failovers(survey: &Survey) -> Vec<Finding> {
    let mut notices = Vec::new();
    for FenceNode { node, bound, why_long, .. } in &survey.fences.nodes {
        let (Some(seconds), Some(why)) = (bound, why_long) else { continue };
        // Nobody takes over from a sole voter.
        if survey.situation.is_member(node) && sole_voter(&survey.status) != Some(node) {
            let what = format!("if {node} fails, the others wait up to {seconds} s for its watchdog: {why}");
            notices
                .push(Finding::notice(Cause::SlowFailover { node: node.clone() }, Note::new(NoteKind::Devices, what)));
        }
    }
    notices
}

pub fn of_failovers(survey: &Survey) -> Vec<Finding> {
    recent_failovers(survey).map(|(domain, failover)| of_failover(survey, domain, failover)).collect()
}

fn of_failover(survey: &Survey, domain: &str, Failover { time, from, to }: Failover) -> Finding {
    let situation = &survey.situation;
    // A twin goes on without a boot.
    let verb = if situation.wants_twin(domain) { "has failed over to" } else { "has booted on" };
    let loss = if from == to { "that host was down".into() } else { format!("the loss of {from}") };
    let host = situation.held.get(domain).map(|holder| holder.node.clone());
    let place = match &host {
        Some(host) if *host == to => String::new(),
        Some(host) => format!(", and is on {host} now"),
        None => ", and does not run now".into(),
    };
    let what = format!("{domain} {verb} {to} after {loss}, {} ago{place}", age(survey.now, time));
    let notice = Finding::notice(Cause::Failover { domain: domain.to_string() }, Note::new(NoteKind::Domain, what));
    let absent_host = if is_still_away(survey, &from, time) { Some(from.as_str()) } else { None };
    notice.due_to(absent_host).in_series(Series::Failover { from, to, host }, domain)
}

/// What an alert remembers of the failovers that it tells of. `None`: there are none.
pub fn failovers(survey: &Survey) -> Option<Failovers> {
    let times: Vec<_> = recent_failovers(survey).map(|(_, failover)| failover.time).collect();
    let newest = *times.iter().max()?;
    Some(Failovers { newest, count: times.iter().filter(|time| newest - **time < SAME_EVENT_SECONDS).count() })
}

fn recent_failovers(survey: &Survey) -> impl Iterator<Item = (&str, Failover)> {
    let situation = &survey.situation;
    // A start that is still in the plan may yet fail.
    let started = situation.domains.keys().filter(|domain| !situation.plan.value.starts.contains_key(*domain));
    let all = started.filter_map(|domain| situation.failover(domain).map(|failover| (domain.as_str(), failover)));
    all.filter(|(_, it)| {
        survey.now.abs_diff(it.time) < FAILOVER_NEWS_SECONDS || is_still_away(survey, &it.from, it.time)
    })
}

/// Whether the present absence of `host` had begun at `time`.
fn is_still_away(survey: &Survey, host: &str, time: u64) -> bool {
    let since = survey.situation.nodes.get(host).and_then(|node| node.since);
    !survey.situation.is_member(host) && since.is_some_and(|since| since <= time.saturating_add(CLOCKS))
}
