//! Findings about future risks: failovers that would fail, disks that are wearing out, wrong clocks.

use std::collections::BTreeMap;

use nines_cli::age;
use nines_proto::ctl::{MemberState, Note, NoteKind};
use nines_proto::records::{Backup, SCRUB_EVERY};
use xen_plan::{Exposure, Gap, Node, Situation};

use super::Finding;
use crate::stat::survey::Survey;

/// A scrub is overdue after this many seconds. The timer runs daily, and a scrub can be interrupted.
const OVERDUE: u64 = SCRUB_EVERY + SCRUB_EVERY / 2;
/// A nightly backup is overdue after this many seconds. That leaves a day for a long backup, and for further tries.
const BACKUP_OVERDUE: u64 = 2 * 86_400;

pub fn of_protection(survey: &Survey) -> Vec<Finding> {
    let situation = &survey.situation;
    [of_failovers(situation), of_scrubs(situation, survey.now), of_backups(survey), of_reports(situation)].concat()
}

/// One finding for each host and each reason why domains would not survive its loss.
fn of_failovers(situation: &Situation) -> Vec<Finding> {
    // Skip this check while a host is missing: the finding about that host is more useful.
    let is_there = |node: &Node| matches!(node.state, MemberState::Member | MemberState::Left);
    let is_whole = situation.quorate && situation.nodes.values().all(is_there);
    let exposures = if is_whole { situation.clone().exposures() } else { [].into() };
    let mut groups: BTreeMap<String, Vec<Exposure>> = BTreeMap::new();
    for exposure in exposures {
        let (domain, lost) = (&exposure.domain, exposure.lost.as_deref());
        let cause = match (&exposure.gap, lost) {
            (Gap::Volume(_), _) => format!("cannot-start {domain}"),
            // Other findings say that the domain does not run, or that its mirror is degraded.
            (_, None) => continue,
            (Gap::Data(volume), _) if situation.unmirrored(domain).all(|single| single.volume != *volume) => continue,
            (Gap::Data(_), Some(host)) => format!("no-mirror {host}"),
            (Gap::Majority, Some(host)) => format!("no-majority {host}"),
            (Gap::Fencing, Some(host)) => format!("no-fencing {host}"),
            (Gap::Devices, Some(host)) => format!("no-devices {host}"),
            (Gap::Host, Some(host)) => format!("no-room {host}"),
        };
        groups.entry(cause).or_default().push(exposure);
    }
    let finding = |(cause, all): (String, Vec<Exposure>)| {
        let (first, others) = all.split_first()?;
        let more = if others.is_empty() { String::new() } else { format!(" and {} more", others.len()) };
        let command = match &first.gap {
            Gap::Majority | Gap::Fencing => "man cluster-setup".to_owned(),
            Gap::Data(volume) => format!("vg-tool lvconvert -m 1 {volume}"),
            _ => format!("xen-domctl explain {}", first.domain),
        };
        Some(Finding::warning(cause, Note::new(NoteKind::Domain, format!("{first}{more}")).with(command)))
    };
    groups.into_iter().filter_map(finding).collect()
}

fn of_scrubs(situation: &Situation, now: u64) -> Vec<Finding> {
    let mut findings = Vec::new();
    let is_mirrored = |domain: &&String| situation.copies.get(*domain).is_some_and(|copies| !copies.is_empty());
    for domain in situation.held.keys().filter(is_mirrored) {
        let mut warn = |cause: &str, what: String| {
            let note = Note::new(NoteKind::Disk, what).with(format!("xen-domctl scrub {domain}"));
            findings.push(Finding::warning(cause, note));
        };
        let last = situation.scrubs.get(domain);
        let since = last.map(|last| last.time).or(situation.ledgers.get(domain).map(|ledger| ledger.value.from));
        if let Some(since) = since.filter(|since| now.saturating_sub(*since) > OVERDUE) {
            warn("scrub-overdue", format!("{domain} was not scrubbed for {}", age(now, since)));
        }
        if let Some(last) = last.filter(|last| last.unexplained > 0) {
            warn(
                "scrub-differs",
                format!("the last scrub of {domain} found {} KiB that differ", last.unexplained >> 10),
            );
        }
        for volume in last.iter().flat_map(|last| &last.unreadable) {
            warn("scrub-unreadable", format!("the last scrub of {domain} could not read all of {volume}"));
        }
    }
    findings
}

fn of_backups(survey: &Survey) -> Vec<Finding> {
    let finding = |(domain, backup): (&str, &Backup)| {
        let since = backup.time.unwrap_or(backup.expected?);
        let what = format!("{domain} was not backed up for {}", age(survey.now, since));
        let note = Note::new(NoteKind::Domain, what).with("domu-backup --all");
        (survey.now.saturating_sub(since) > BACKUP_OVERDUE).then(|| Finding::warning("backup-overdue", note))
    };
    survey.backups().filter_map(finding).collect()
}

fn of_reports(situation: &Situation) -> Vec<Finding> {
    let mut findings = Vec::new();
    let members = situation.nodes.iter().filter(|(_, node)| node.state == MemberState::Member);
    let reports = members.filter_map(|(name, node)| Some((name, &node.report.as_ref()?.value)));
    for (host, report) in reports.clone() {
        for disk in &report.failing_disks {
            let note = Note::new(NoteKind::Disk, format!("SMART says that {disk} of {host} is failing")).about(host);
            findings.push(Finding::warning(format!("disk-failing {host}"), note.with(format!("smartctl -a {disk}"))));
        }
    }
    // One wrong clock appears in the reports of several hosts, so only the largest difference is reported.
    let clocks = reports.flat_map(|(host, report)| report.clocks.iter().map(move |(other, by)| (*by, other, host)));
    if let Some((by, other, host)) = clocks.max_by_key(|(by, ..)| by.unsigned_abs()) {
        let (ahead, behind) = if by > 0 { (other, host) } else { (host, other) };
        let what = format!("the clock of {ahead} is {} ahead of that of {behind}", age(by.unsigned_abs(), 0));
        findings.push(Finding::warning("clocks", Note::new(NoteKind::Other, what).with("timedatectl")));
    }
    findings
}
