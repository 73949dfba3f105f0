//! Findings about the alerts themselves. No alert tells of them, because each failure would then cause the next alert.

use std::fs;

use nines_proto::ctl::{Note, NoteKind};
use nines_proto::records::Told;

use super::notify::programs;
use super::{Cause, Finding};

/// The CRC32 of two webhooks that can lose an alert, without the line that has the URL. cluster-setup has installed them
/// in /etc, where no upgrade replaces them.
const OLD_WEBHOOKS: [u32; 2] = [0x60c3_99f4, 0x1b3f_eb3f];

/// cluster-setup leaves the folder empty on a node that cannot send mail. Without the folder, no alerts are meant.
pub fn of_no_program(node: &str) -> Option<Finding> {
    if !programs(&cluster_conf::file::notify_folder()).ok()?.is_empty() {
        return None;
    }
    let what = format!("{node} sends no alerts; for mail it needs a mailer, such as the package bsd-mailx");
    let note = Note::new(NoteKind::Other, what).with("cluster-setup alerts --write ADDRESS");
    Some(Finding::notice(Cause::NoAlerts, note))
}

/// `records` are those of the cluster's alerts and of this host's own.
pub fn of_alerts(records: [&Told; 2]) -> Vec<Finding> {
    let folder = cluster_conf::file::notify_folder();
    let failure = |name: &String| {
        let mut pending = records.iter().filter(|told| told.pending.contains(name));
        let why = pending.find_map(|told| told.failed.get(name))?;
        let what = format!("an alert has not been delivered, because {} fails: {why}", folder.join(name).display());
        let address = if name == "mail" { "ADDRESS" } else { "URL" };
        let command = match name.as_str() {
            "mail" | "webhook" => format!("cluster-setup alerts --write {address}"),
            _ => format!("cluster-stat --check --json | {}", folder.join(name).display()),
        };
        Some(Finding::warning(
            Cause::Undelivered { program: name.clone() },
            Note::new(NoteKind::Other, what).with(command),
        ))
    };
    let mut findings = Vec::from_iter(programs(&folder).unwrap_or_default().iter().filter_map(failure));
    let webhook = folder.join("webhook");
    let text = fs::read_to_string(&webhook).unwrap_or_default();
    let code = String::from_iter(text.split_inclusive('\n').filter(|line| !line.starts_with("to=")));
    if OLD_WEBHOOKS.contains(&crc32fast::hash(code.as_bytes())) {
        let what = "this host's webhook is that of an earlier version, which can lose an alert unnoticed";
        let command = format!("sed -n s/^to=//p {} | cluster-setup alerts --write -", webhook.display());
        findings.push(Finding::warning(Cause::OldWebhook, Note::new(NoteKind::Other, what).with(command)));
    }
    findings
}
