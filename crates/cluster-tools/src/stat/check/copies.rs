//! Findings about mirrors that lack a copy: a copy is stale, is yet to be made, or was missing when its guest started.

use std::mem::discriminant;

use nines_cli::{age, clean};
use nines_proto::ctl::{Note, NoteKind};
use nines_proto::records::copies::{Copy, State, Wording};
use xen_plan::{Outlook, Rebuild};

use super::{Cause, Finding, Series};
use crate::stat::survey::Survey;

pub fn of_copies(survey: &Survey) -> Vec<Finding> {
    let warning = |cause: Cause, what: String| Finding::warning(cause, Note::new(NoteKind::Domain, what));
    let rebuilds = survey.situation.rebuilds(survey.now, None);
    let domains = survey.domains();
    let mut findings = Vec::new();
    for rebuild in rebuilds.iter().filter(|rebuild| rebuild.lost.is_none() && !survey.situation.is_alone()) {
        let Rebuild { domain, volume, outlook, .. } = rebuild;
        let finding = warning(Cause::Degraded, format!("{domain} is to have one more copy of {volume}; {outlook}"));
        findings.push(
            finding.with_counts().in_series(Series::NewCopy(discriminant(outlook)), format!("{domain} ({volume})")),
        );
    }

    for (owner, copies) in survey.mirrors() {
        for copy in copies.iter().filter(|copy| copy.state.is_stale()) {
            let rebuild = rebuilds.iter().find(|rebuild| rebuild.lost.as_ref() == Some(&copy.id));
            let is_away = survey.situation.nodes.contains_key(&copy.home) && !survey.situation.is_member(&copy.home);
            let absent_host = if is_away { Some(copy.home.as_str()) } else { None };
            let finding = of_stale(survey, owner, copy, rebuild).due_to(absent_host);
            let rebuild = rebuild.map(|rebuild| discriminant(&rebuild.outlook));
            let series = Series::StaleCopy { home: copy.home.clone(), why: copy.why.to_string(), rebuild };
            findings.push(finding.in_series(series, format!("{owner} ({})", copy.volume)));
        }
        for copy in copies.iter().filter(|copy| copy.state == State::Blank) {
            let what = format!("{owner} could not start again: {} has no md superblock any more", copy.volume);
            findings.push(warning(Cause::CannotStart { domain: owner.to_string() }, what));
        }
    }

    for (domain, absent) in survey.absent.iter().filter(|(domain, _)| domains.contains(domain.as_str())) {
        for (volume, count) in absent {
            let what = format!("{domain} has a degraded mirror on {volume}: its disks lack {count} of the members");
            findings.push(warning(Cause::Degraded, what));
        }
    }
    findings
}

/// The finding for one stale copy. `owner` is its domain or volume, and `rebuild` the plan to replace it on another disk.
fn of_stale(survey: &Survey, owner: &str, copy: &Copy, rebuild: Option<&Rebuild>) -> Finding {
    let (cause, next, command) = match (copy.state, rebuild) {
        (State::Slow { until }, _) => {
            let host = clean(&copy.home);
            let next = format!("; it is tried again in {}, so look at its disk and cable", age(until, survey.now));
            (Cause::Slow { node: host.to_string() }, next, Some(format!("on {host}: dmesg")))
        }
        (_, None) => (Cause::Degraded, String::new(), None),
        (_, Some(Rebuild { domain, outlook: Outlook::Due(_), .. }))
            if survey.situation.has_failed_to_rebuild(domain) =>
        {
            let next = "; its rebuild has not begun, and this command says why".into();
            let place = survey.situation.held.get(domain).map(|holder| format!("on {}: ", holder.node));
            let command = format!("{}xen-domctl heal --rebuild {}", place.unwrap_or_default(), clean(domain));
            (Cause::NoRebuild, next, Some(command))
        }
        (_, Some(Rebuild { outlook, .. })) if outlook.needs_disk() => (Cause::NoRebuild, format!("; {outlook}"), None),
        (_, Some(Rebuild { outlook, .. })) => (Cause::Degraded, format!("; {outlook}"), None),
    };
    let what = |wording: Wording| {
        let stale_copy = match wording {
            Wording::Scripts => "an old copy",
            Wording::People => "a stale copy",
        };
        let why = if copy.why.is_none() { String::new() } else { format!(": {}", copy.why.describe(wording)) };
        format!("{owner} has {stale_copy}, {}, for {}{why}{next}", copy.volume, age(survey.now, copy.since))
    };
    let note = Note { command, ..Note::new(NoteKind::Domain, what(Wording::Scripts)) };
    Finding::warning(cause, note).with_counts().for_people(what(Wording::People))
}
