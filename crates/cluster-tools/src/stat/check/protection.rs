//! Findings about future risks: failovers that would fail, disks that are wearing out, wrong clocks.
//!
//! An [`Exposure`] says that one domain would not survive the loss of one host, and its [`Gap`] says what would be lacking.

use std::collections::BTreeSet;

use nines_cli::age;
use nines_proto::ctl::{MemberState, Note, NoteKind};
use nines_proto::records::{FailingDisk, Part, Report, SCRUB_EVERY};
use xen_plan::{Exposure, Gap, Situation};

use super::backups::of_backups;
use super::{Cause, Finding, Series};
use crate::stat::causes::{NAMES, listed};
use crate::stat::survey::Survey;

/// A scrub is overdue after this many seconds. The timer runs daily, and a scrub can be interrupted.
const SCRUB_OVERDUE_SECONDS: u64 = SCRUB_EVERY + SCRUB_EVERY / 2;

pub fn of_protection(survey: &Survey) -> Vec<Finding> {
    let situation = &survey.situation;
    let failovers = [of_failovers(survey), of_homes(situation)].concat();
    [failovers, of_scrubs(situation, survey.now), of_backups(survey), of_reports(situation)].concat()
}

/// A finding if the host would start no domain, whether or not a failover depends on it.
pub fn of_readiness(survey: &Survey, host: &str) -> Option<Finding> {
    let report = &survey.situation.nodes.get(host)?.report.as_ref()?.value;
    let command = if report.missing.contains(&Part::Watchdog) { "node-setup --check" } else { "xend start" };
    let finding = |why: String| {
        let note = Note::new(NoteKind::Domain, format!("{why}, so no domain starts there")).about(host);
        Finding::warning(Cause::NoStarts { node: host.to_string() }, note.with(format!("on {host}: {command}")))
    };
    if let Some(why) = survey.situation.unready(host) {
        return Some(finding(why));
    }
    if survey.keeper_has_ended && host == survey.situation.node {
        return Some(finding(format!("xen-keeper does not run on {host}")).local());
    }
    None
}

/// A finding for each disk whose host is not known. Nobody can tell then which loss of a host would take that disk away.
fn of_homes(situation: &Situation) -> Vec<Finding> {
    let finding = |(group, address): (&str, &str)| {
        let what = format!("{group} has a disk at {address}, and no host is known to have that address");
        let note = Note::new(NoteKind::Disk, what).with("vg-tool pvs -o +pv_host");
        Finding::warning(Cause::DiskUnknown { group: group.to_string() }, note)
    };
    situation.unknown_disks().map(finding).collect()
}

/// Whether `volume` is a copy of a mirror that lacks another copy. `None`: it is no copy.
fn is_degraded(situation: &Situation, domain: &str, volume: &str) -> Option<bool> {
    let copies = situation.copies.get(domain)?;
    let array = &copies.iter().find(|copy| copy.volume == volume)?.array;
    let mut mirror = copies.iter().filter(|copy| copy.array == *array);
    Some(mirror.clone().count() < 2 || mirror.any(|copy| !copy.is_in_sync() || situation.is_away(copy)))
}

/// One finding for each host and each reason why domains would not survive its loss.
fn of_failovers(survey: &Survey) -> Vec<Finding> {
    let situation = &survey.situation;
    // During a failover it is not known yet where its domains will be.
    let is_settled = situation.quorate && situation.held.values().all(|holder| situation.is_member(&holder.node));
    if !is_settled {
        return Vec::new();
    }
    let mut groups: Vec<(Cause, Vec<Exposure>)> = Vec::new();
    for exposure in situation.clone().exposures() {
        let Some(cause) = cause_of(situation, &exposure) else { continue };
        match groups.iter_mut().find(|(known, _)| *known == cause) {
            Some((_, group)) => group.push(exposure),
            None => groups.push((cause, vec![exposure])),
        }
    }
    groups.sort_by_cached_key(|(cause, _)| cause.to_string());
    groups.into_iter().filter_map(|(cause, all)| of_exposures(survey, cause, &all)).collect()
}

/// `None`: other findings say that the domain does not run, that there is one host, or that its mirror is degraded.
fn cause_of(situation: &Situation, Exposure { domain, lost, gap, .. }: &Exposure) -> Option<Cause> {
    Some(match (gap, lost.clone()) {
        (Gap::Volume(_), _) => Cause::CannotStart { domain: domain.clone() },
        (_, None) | (Gap::Alone, _) => return None,
        (Gap::Data(volume), _) if is_degraded(situation, domain, volume) == Some(true) => return None,
        (Gap::Data(_), Some(node)) => Cause::NoMirror { node },
        (Gap::UnknownHome(_), _) => Cause::HomeUnknown,
        (Gap::Stall, Some(node)) if situation.is_pair => Cause::NoFencing { node },
        (Gap::Majority | Gap::Stall, Some(node)) => Cause::NoMajority { node },
        (Gap::Fencing | Gap::Power, Some(node)) => Cause::NoFencing { node },
        (Gap::Unready(_), Some(node)) => Cause::NoFailover { node },
        (Gap::Devices, Some(node)) => Cause::NoDevices { node },
        (Gap::Host, Some(node)) => Cause::NoRoom { node },
    })
}

/// One finding for all exposures with this cause. It tells of the first, and names the domains of the others.
fn of_exposures(survey: &Survey, cause: Cause, all: &[Exposure]) -> Option<Finding> {
    let situation = &survey.situation;
    let first = all.first()?;
    let others: BTreeSet<_> = all.iter().map(|it| it.domain.as_str()).filter(|it| *it != first.domain).collect();
    let others: Vec<_> = others.into_iter().collect();
    let more = if others.is_empty() { String::new() } else { format!(", likewise {}", listed(&others, NAMES)) };
    let note = Note::new(NoteKind::Domain, format!("{first}{more}"));

    // The nodes that have handed their votes to the last host get them back when they return.
    let has_handed_over = |host: &str| {
        let members = &survey.status.members;
        situation.voters.len() == 1 && members.len() > 2 && members.iter().any(|it| it.name == host && it.votes > 0)
    };
    let absent_voter = survey.absent_hosts().find(|host| situation.voters.contains(*host) || has_handed_over(host));
    let command = match &first.gap {
        // The finding about the absent voter has the command.
        Gap::Majority | Gap::Stall if absent_voter.is_some() => {
            return Some(Finding::warning(cause, note).due_to(absent_voter));
        }
        Gap::Fencing | Gap::Power if situation.voters.len() > 2 => {
            format!("cluster-setup fence --write {} AGENT NAME=VALUE...", first.lost.as_ref()?)
        }
        Gap::Majority | Gap::Stall | Gap::Fencing | Gap::Power => "cluster-setup add --write --witness HOST".to_owned(),
        Gap::Data(volume) if is_degraded(situation, &first.domain, volume).is_some() => {
            format!("vg-tool pvmove -n {volume} ITS-DISK DISK-OF-ANOTHER-HOST")
        }
        Gap::Data(volume) => format!("vg-tool lvconvert -m 1 {volume}"),
        Gap::UnknownHome(_) => "vg-tool pvs -o +pv_host".to_owned(),
        _ => format!("xen-domctl explain {}", first.domain),
    };
    let absent_host =
        survey.absent_hosts().find(|host| first.gap == Gap::Host && has_room_with(situation, host, first));
    Some(Finding::warning(cause, note.with(command)).due_to(absent_host))
}

/// Whether the return of the absent `host` would end this lack of room.
fn has_room_with(situation: &Situation, host: &str, exposure: &Exposure) -> bool {
    let mut later = situation.clone();
    let Some(node) = later.nodes.get_mut(host).filter(|node| node.report.is_some()) else { return false };
    node.state = MemberState::Member;
    !later.exposures().iter().any(|it| it.gap == Gap::Host && it.lost == exposure.lost)
}

fn of_scrubs(situation: &Situation, now: u64) -> Vec<Finding> {
    let mut findings = Vec::new();
    for domain in situation.scrubbed_domains() {
        let scrub = format!("xen-domctl scrub {domain}");
        let last = situation.scrubs.get(domain);
        let since = match last {
            Some(last) => Some(last.time),
            None => situation.ledgers.get(domain).map(|ledger| ledger.value.from),
        };
        if let Some(since) = since
            && now.saturating_sub(since) > SCRUB_OVERDUE_SECONDS
        {
            let note = Note::new(NoteKind::Disk, format!("{domain} was not scrubbed for {}", age(now, since)));
            let finding = Finding::warning(Cause::ScrubOverdue, note.with(&scrub));
            findings.push(finding.with_counts().in_series(Series::ScrubOverdue, domain));
        }

        let Some(last) = last else { continue };
        if last.unexplained > 0 {
            let what = format!("the last scrub of {domain} found {} KiB that differ", last.unexplained.div_ceil(1024));
            // Only a person can choose the right copy, so the advice is never the repair itself.
            let command = if last.volumes().is_empty() { scrub.clone() } else { format!("{scrub} --last") };
            findings.push(Finding::warning(Cause::ScrubDiffers, Note::new(NoteKind::Disk, what).with(command)));
        }
        for volume in &last.unreadable {
            let what = format!("the last scrub of {domain} could not read all of {volume}");
            findings.push(Finding::warning(Cause::ScrubUnreadable, Note::new(NoteKind::Disk, what).with(&scrub)));
        }
    }
    findings
}

fn reports_of_members(situation: &Situation) -> impl Iterator<Item = (&String, &Report)> {
    let members = situation.nodes.iter().filter(|(_, node)| node.state == MemberState::Member);
    members.filter_map(|(name, node)| node.report.as_ref().map(|report| (name, &report.value)))
}

fn of_reports(situation: &Situation) -> Vec<Finding> {
    let mut findings = Vec::new();
    for (host, report) in reports_of_members(situation) {
        for disk in report.failing_disks.iter().map(|stored| FailingDisk::parse(stored)) {
            let what = format!("SMART says that {disk} of {host} is failing");
            let command = replacement(situation, host, disk.serial())
                .unwrap_or_else(|| format!("on {host}: smartctl -a {}", disk.arguments));
            let note = Note::new(NoteKind::Disk, what).about(host).with(command);
            findings.push(Finding::warning(Cause::DiskFailing { node: host.clone() }, note));
        }
        for defect in &report.defects {
            // On another host the command would show or change the wrong thing.
            let command = replacement(situation, host, defect.serial())
                .unwrap_or_else(|| format!("on {host}: {}", defect.command));
            let note = Note::new(NoteKind::Other, format!("on {host}, {}", defect.what)).about(host).with(command);
            let cause = Cause::Defect { cause: defect.cause.clone(), node: host.clone() };
            findings.push(Finding::warning(cause, note).with_counts());
        }
    }
    findings.extend(of_clocks(situation));
    findings
}

/// The command that replaces the disk with this serial number. `None`: it is in no group, like the system's disk.
fn replacement(situation: &Situation, host: &str, serial: Option<&str>) -> Option<String> {
    let serial = serial?;
    let id = situation.reach.values().find_map(|views| views.with_serial(host, serial))?;
    Some(super::disks::replacement(host, id))
}

/// One wrong clock appears in the reports of several hosts, so only the largest difference is reported.
fn of_clocks(situation: &Situation) -> Option<Finding> {
    let differences = reports_of_members(situation)
        .flat_map(|(host, report)| report.clocks.iter().map(move |(other, by)| (*by, other, host)));
    let (by, other, host) = differences.max_by_key(|(by, ..)| by.unsigned_abs())?;
    let (ahead, behind) = if by > 0 { (other, host) } else { (host, other) };
    let what = format!("the clock of {ahead} is {} ahead of that of {behind}", age(by.unsigned_abs(), 0));
    let finding = Finding::warning(Cause::Clocks, Note::new(NoteKind::Other, what).with("timedatectl"));
    Some(Finding { subject: format!("{ahead} {behind}"), ..finding.with_counts() })
}
