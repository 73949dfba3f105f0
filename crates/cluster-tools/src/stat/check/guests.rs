//! Findings about guests that run: a recent crash, a long wait for a disk, and a rule of placement that does not hold.

use nines_cli::age;
use nines_proto::ctl::{Note, NoteKind};
use nines_proto::records::Level;
use nines_proto::records::outages::Why;

use super::{Cause, Finding, Series};
use crate::stat::survey::Survey;

/// For how many seconds a crash is a finding. Nagios looks every five minutes, and repeats that before it tells anybody.
const RECENT: u64 = 600;
/// After this many seconds a wait for a disk is a finding. vg-keeper has reported the causes that it knows by then.
const LONG_WAIT: u64 = 60;

pub fn of_guests(survey: &Survey) -> Vec<Finding> {
    let (situation, mut findings) = (&survey.situation, Vec::new());
    let warning = |cause: Cause, what: String, command: String| {
        Finding::warning(cause, Note::new(NoteKind::Domain, what).with(command))
    };
    for (domain, ledger) in situation.ledgers.iter().filter(|(domain, _)| situation.wanted(domain).is_some()) {
        let mut all = ledger
            .value
            .outages
            .iter()
            .map(|it| (it.why, it.from))
            .chain(ledger.value.open.map(|it| (it.why, it.from)));
        if let Some((_, time)) = all.rfind(|(why, time)| *why == Why::Crash && survey.now.abs_diff(*time) < RECENT) {
            let what = format!("{domain} crashed {} ago", age(survey.now, time));
            findings.push(
                warning(Cause::Crashed { domain: domain.to_string() }, what, format!("xen-domctl history {domain}"))
                    .with_counts(),
            );
        }
    }
    findings.extend(situation.held.keys().filter_map(|domain| of_wait(survey, domain)));
    // After a maintenance the guests return by themselves.
    let returns = |domain: &str| {
        situation.nodes.values().flat_map(|node| &node.maintenance).any(|it| it.value.moves.contains_key(domain))
    };
    for it in situation.balance().into_iter().filter(|it| it.restores_rule && situation.quorate && !returns(&it.domain))
    {
        let what = format!("{} is misplaced on {}: {}", it.domain, it.from, it.why);
        // A guest with devices of its host cannot migrate.
        let is_bound = situation.wanted(&it.domain).is_some_and(|enrolment| enrolment.devices);
        let cause = Cause::Misplaced { domain: it.domain.clone() };
        findings.push(if is_bound {
            let what = format!("{what}; it cannot migrate, so choose a time for xen-domctl restart {}", it.domain);
            warning(cause, what, format!("xen-domctl explain {}", it.domain))
        } else {
            warning(cause, what, "xen-domctl balance".into()).in_series(Series::Misplaced { host: it.from }, it.domain)
        });
    }
    findings
}

/// A wait that nothing else explains, as for a plain volume that stays suspended, or for a disk outside all groups.
fn of_wait(survey: &Survey, domain: &str) -> Option<Finding> {
    let situation = &survey.situation;
    let host = &situation.held.get(domain)?.node;
    let wait = situation.ledgers.get(domain)?.value.open?;
    let is_long = wait.why == Why::Storage && survey.now.saturating_sub(wait.from) >= LONG_WAIT;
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
