//! Findings about guests that run: a recent crash, a long wait for a disk, and a rule of placement that does not hold.

use nines_cli::age;
use nines_proto::ctl::{Note, NoteKind};
use nines_proto::records::Level;
use nines_proto::records::outages::Why;
use xen_plan::Situation;

use super::{Cause, Finding, Series};
use crate::stat::survey::Survey;

/// For how many seconds a crash is a finding. Nagios looks every five minutes, and repeats that before it tells anybody.
const CRASH_NEWS_SECONDS: u64 = 600;
/// After this many seconds a wait for a disk is a finding. vg-keeper has reported the causes that it knows by then.
const LONG_WAIT_SECONDS: u64 = 60;

pub fn of_guests(survey: &Survey) -> Vec<Finding> {
    let situation = &survey.situation;
    let mut findings = Vec::new();
    let wanted = situation.ledgers.keys().filter(|domain| situation.wanted(domain).is_some());
    findings.extend(wanted.filter_map(|domain| of_crash(survey, domain)));
    findings.extend(situation.held.keys().filter_map(|domain| of_wait(survey, domain)));
    if situation.quorate {
        findings.extend(of_placement(situation));
    }
    findings
}

fn of_crash(survey: &Survey, domain: &str) -> Option<Finding> {
    let ledger = &survey.situation.ledgers.get(domain)?.value;
    let is_recent_crash = |why: Why, time: u64| why == Why::Crash && survey.now.abs_diff(time) < CRASH_NEWS_SECONDS;
    let time = match ledger.open {
        Some(open) if is_recent_crash(open.why, open.from) => open.from,
        _ => ledger.outages.iter().rfind(|outage| is_recent_crash(outage.why, outage.from))?.from,
    };
    let what = format!("{domain} crashed {} ago", age(survey.now, time));
    let note = Note::new(NoteKind::Domain, what).with(format!("xen-domctl history {domain}"));
    Some(Finding::warning(Cause::Crashed { domain: domain.into() }, note).with_counts())
}

fn of_placement(situation: &Situation) -> Vec<Finding> {
    // After a maintenance the guests return by themselves.
    let returns = |domain: &str| {
        situation.nodes.values().flat_map(|node| &node.maintenance).any(|it| it.value.moves.contains_key(domain))
    };
    let mut findings = Vec::new();
    for step in situation.balance().into_iter().filter(|step| step.restores_rule && !returns(&step.domain)) {
        let domain = &step.domain;
        let what = format!("{domain} is misplaced on {}: {}", step.from, step.why);
        let cause = Cause::Misplaced { domain: domain.clone() };
        // A guest with devices of its host cannot migrate.
        if situation.wanted(domain).is_some_and(|enrolment| enrolment.devices) {
            let what = format!("{what}; it cannot migrate, so choose a time for xen-domctl restart {domain}");
            let note = Note::new(NoteKind::Domain, what).with(format!("xen-domctl explain {domain}"));
            findings.push(Finding::warning(cause, note));
        } else {
            let note = Note::new(NoteKind::Domain, what).with("xen-domctl balance");
            findings.push(Finding::warning(cause, note).in_series(Series::Misplaced { host: step.from }, domain));
        }
    }
    findings
}

/// A wait that nothing else explains, as for a plain volume that stays suspended, or for a disk outside all groups.
fn of_wait(survey: &Survey, domain: &str) -> Option<Finding> {
    let situation = &survey.situation;
    let host = &situation.held.get(domain)?.node;
    let wait = situation.ledgers.get(domain)?.value.open?;
    let is_long = wait.why == Why::Storage && survey.now.saturating_sub(wait.from) >= LONG_WAIT_SECONDS;
    let is_explained = || {
        !situation.is_member(host)
            || situation.hang(domain).is_some()
            || survey.disks.iter().any(|finding| finding.level == Level::Critical)
    };
    if !is_long || is_explained() {
        return None;
    }
    let what = format!("{domain} has waited for a disk on {host} for {}", age(survey.now, wait.from));
    let note = Note::new(NoteKind::Domain, what).with(format!("on {host}: dmsetup info -c"));
    Some(Finding::critical(Cause::Down { domain: domain.to_string() }, note).with_counts())
}
