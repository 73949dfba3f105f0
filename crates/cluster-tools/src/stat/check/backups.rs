//! Findings about the guests' nightly backups: one is overdue or suspect, or their repository is damaged or not verified.

use nines_cli::age;
use nines_proto::ctl::{Note, NoteKind};

use super::{Cause, Finding, Series};
use crate::stat::survey::Survey;

/// A nightly backup is overdue after this many seconds. That leaves a day for a long backup, and for further tries.
const BACKUP_OVERDUE_SECONDS: u64 = 2 * 86_400;

pub fn of_backups(survey: &Survey) -> Vec<Finding> {
    let mut findings = of_overdue(survey);
    let note = |what: String, command: &str| Note::new(NoteKind::Domain, what).with(command);
    let is_recent = |time: u64| survey.now.saturating_sub(time) < 7 * 86_400;
    let suspects = survey.backups().filter(|(_, it)| it.suspect.is_some_and(|suspect| is_recent(suspect.time)));
    for (domain, _) in suspects {
        let what = format!("a volume of {domain} has changed without a known write, so earlier backups are suspect");
        findings.push(Finding::warning(Cause::BackupSuspect, note(what, &format!("domu-restore --list {domain}"))));
    }

    let repository = &survey.repository;
    let last = repository.checked.iter().copied().max().or(repository.since);
    if survey.backups().all(|(_, backup)| backup.expected.is_none()) {
        return findings;
    }
    if repository.damaged.is_some() {
        findings.push(Finding::critical(
            Cause::BackupDamaged,
            note("the repository of backups is damaged".into(), "journalctl -u domu-backup"),
        ));
    } else if let Some(last) = last
        && !is_recent(last)
    {
        let what = format!("the repository of backups was not verified for {}", age(survey.now, last));
        findings.push(Finding::warning(Cause::BackupUnverified, note(what, "journalctl -u domu-backup")).with_counts());
    }
    findings
}

/// A notice if no nightly backups are set up. Such a cluster may have backups of which we know nothing, so this is no warning.
pub fn of_no_repository(survey: &Survey) -> Option<Finding> {
    let is_skipped = |domain: &str| survey.backups.get(domain).is_some_and(|backup| backup.skipped);
    if repository_since(survey).is_some() || survey.domains().into_iter().all(is_skipped) {
        return None;
    }
    let what = "no nightly backups are made yet: see man domu-backup";
    Some(Finding::notice(Cause::NoBackups, Note::new(NoteKind::Domain, what)))
}

/// Since when the cluster is known to have a repository, or else `None`.
fn repository_since(survey: &Survey) -> Option<u64> {
    let records = survey.backups.values();
    let had_nightly_runs = survey.repository.since.is_some() || records.clone().any(|backup| backup.skipped);
    // A last run that skips all guests is the way to give up nightly backups.
    if had_nightly_runs && records.clone().all(|backup| backup.expected.is_none()) {
        return None;
    }
    records.flat_map(|backup| [backup.expected, backup.since]).flatten().min()
}

fn of_overdue(survey: &Survey) -> Vec<Finding> {
    let is_overdue = |since: u64| survey.now.saturating_sub(since) > BACKUP_OVERDUE_SECONDS;
    // A nightly run marks each guest that it does not skip. The runs of 0.6.0 leave the others without a mark.
    let nightly_runs = survey.backups.values().filter_map(|backup| backup.nightly).any(|time| !is_overdue(time));
    let unmarked_since = if nightly_runs { None } else { repository_since(survey) };
    let mut findings = Vec::new();
    for domain in survey.domains() {
        let backup = survey.backups.get(domain).cloned().unwrap_or_default();
        let since = match (backup.expected, backup.time) {
            (Some(expected), time) => Some(time.unwrap_or(expected)),
            (None, None) if !backup.skipped => match (unmarked_since, first_run(survey, domain)) {
                (Some(repository), Some(guest)) => Some(repository.max(guest)),
                _ => None,
            },
            (None, _) => None,
        };
        let Some(since) = since.filter(|since| is_overdue(*since)) else { continue };
        let never = if backup.time.is_none() { ", and has no backup at all" } else { "" };
        let what = format!("{domain} was not backed up for {}{never}", age(survey.now, since));
        let finding =
            Finding::warning(Cause::BackupOverdue, Note::new(NoteKind::Domain, what).with("domu-backup --all"));
        let series = Series::BackupOverdue { has_backup: backup.time.is_some() };
        findings.push(finding.with_counts().in_series(series, domain));
    }
    findings
}

/// When the domain first ran, as far as the cluster knows.
fn first_run(survey: &Survey, domain: &str) -> Option<u64> {
    let situation = &survey.situation;
    match situation.ledgers.get(domain) {
        Some(ledger) => Some(ledger.value.from),
        None => situation.held.get(domain).map(|holder| holder.since),
    }
}
