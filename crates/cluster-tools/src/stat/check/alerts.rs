//! Findings about the alerts themselves: a host has no alert program, or one of its programs fails. A failed alert causes no
//! further alert, because that would never end.

use std::fs;
use std::path::Path;

use nines_proto::ctl::{Note, NoteKind};
use nines_proto::records::Told;

use super::notify::programs;
use super::{Cause, Finding};

/// The CRC32 of two webhooks that can lose an alert, without the line that has the URL. cluster-setup has installed them
/// in /etc, where no upgrade replaces them.
const OLD_WEBHOOKS: [u32; 2] = [0x60c3_99f4, 0x1b3f_eb3f];

/// A notice if the folder of the alert programs is empty, as cluster-setup leaves it on a node that cannot send mail. If the
/// folder is missing, the administrator wants no alerts.
pub fn of_no_program(node: &str) -> Option<Finding> {
    let programs = programs(&cluster_conf::file::notify_folder()).ok()?;
    if !programs.is_empty() {
        return None;
    }
    let what = format!("{node} sends no alerts; for mail it needs a mailer, such as the package bsd-mailx");
    let note = Note::new(NoteKind::Other, what).with("cluster-setup alerts --write ADDRESS");
    Some(Finding::notice(Cause::NoAlerts, note))
}

/// `records` are the records of the last alert for the cluster, and of the last one for this host.
pub fn of_alerts(records: [&Told; 2]) -> Vec<Finding> {
    let folder = cluster_conf::file::notify_folder();
    let programs = programs(&folder).unwrap_or_default();
    let mut findings: Vec<_> = programs.iter().filter_map(|name| of_undelivered(&folder, name, records)).collect();
    findings.extend(of_old_webhook(&folder.join("webhook")));
    findings
}

fn of_undelivered(folder: &Path, name: &str, records: [&Told; 2]) -> Option<Finding> {
    let mut pending = records.iter().filter(|told| told.pending.contains(name));
    let why = pending.find_map(|told| told.failed.get(name))?;
    let path = folder.join(name);
    let what = format!("an alert has not been delivered, because {} fails: {why}", path.display());
    let command = match name {
        "mail" => "cluster-setup alerts --write ADDRESS".to_owned(),
        "webhook" => "cluster-setup alerts --write URL".to_owned(),
        _ => format!("cluster-stat --check --json | {}", path.display()),
    };
    let note = Note::new(NoteKind::Other, what).with(command);
    Some(Finding::warning(Cause::Undelivered { program: name.into() }, note))
}

fn of_old_webhook(webhook: &Path) -> Option<Finding> {
    let text = fs::read_to_string(webhook).unwrap_or_default();
    let code: String = text.split_inclusive('\n').filter(|line| !line.starts_with("to=")).collect();
    if !OLD_WEBHOOKS.contains(&crc32fast::hash(code.as_bytes())) {
        return None;
    }
    let what = "this host's webhook is that of an earlier version, which can lose an alert unnoticed";
    let command = format!("sed -n s/^to=//p {} | cluster-setup alerts --write -", webhook.display());
    Some(Finding::warning(Cause::OldWebhook, Note::new(NoteKind::Other, what).with(command)))
}
