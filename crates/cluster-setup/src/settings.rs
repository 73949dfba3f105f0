//! Gives a node that joins its settings of alerts and backups: those of the members, or else mail to root.
//!
//! That is the last step of joining, because a node would send alerts about its own start. `put_conf` leaves a file that
//! says that the step is due, so an interrupted command makes up for it, and a repeated one changes no member.

use crate::alerts;
use crate::plan::Plan;
use crate::survey::{Host, Survey};

/// Where the alerts of a joining node come from.
enum Alerts<'a> {
    InheritedFrom(&'a Host),
    MailToRoot,
    /// It has its own, or cannot send mail.
    Unchanged,
}

fn is_joining(host: &Host) -> bool {
    !host.facts.has_conf || host.facts.awaits_settings
}

fn members(survey: &Survey) -> impl Iterator<Item = &Host> {
    survey.hosts.iter().filter(|host| !is_joining(host))
}

fn alerts_of<'a>(survey: &'a Survey, host: &Host) -> Alerts<'a> {
    if !is_joining(host) {
        return Alerts::Unchanged;
    }
    match members(survey).find(|member| member.facts.has_alerts) {
        Some(member) => Alerts::InheritedFrom(member),
        None if host.facts.has_mailer && !host.facts.has_alerts => Alerts::MailToRoot,
        None => Alerts::Unchanged,
    }
}

pub fn plan(plan: &mut Plan, survey: &Survey) {
    let with_backups = members(survey).find(|member| !member.is_witness && member.facts.has_backups);
    for host in survey.hosts.iter().filter(|host| is_joining(host)) {
        match alerts_of(survey, host) {
            Alerts::InheritedFrom(member) => {
                let what = format!("copy /etc/cluster/notify.d from {}, and send a test", member.name);
                plan.step(host, what, &["inherit_alerts", &survey.cluster, &host.name]);
                plan.add_output_of(member, "pack_alerts");
            }
            Alerts::MailToRoot => alerts::plan_default(plan, survey, host),
            Alerts::Unchanged => {}
        }
        // A witness makes no backups, so it gets none of their secrets.
        if !host.is_witness
            && !host.facts.has_backups
            && let Some(member) = with_backups
        {
            let what = format!("copy /etc/default/domu-backup from {}, with the files that it names", member.name);
            plan.step(host, what, &["inherit_backups"]);
            plan.add_output_of(member, "pack_backups");
        }
        if host.is_witness {
            plan.step(host, "finish its setup, and have cron look for alerts", &["finish_witness"]);
        } else {
            plan.step(host, "finish its setup", &["finish_setup"]);
        }
    }
}

/// The closing lines of `create`, `add` and `replace`, which say where each node sends its alerts.
pub fn advice(survey: &Survey) -> Vec<String> {
    let mut to_root = Vec::new();
    let mut without_alerts = Vec::new();
    let mut without_mailer = Vec::new();
    let stays = |host: &&Host| survey.leaver().is_none_or(|leaver| leaver.id != host.id);
    for host in survey.hosts.iter().filter(stays) {
        let name = host.name.as_str();
        match alerts_of(survey, host) {
            Alerts::MailToRoot => to_root.push(name),
            Alerts::Unchanged if !host.facts.has_alerts => {
                without_alerts.push(name);
                if !host.facts.has_mailer {
                    without_mailer.push(name);
                }
            }
            Alerts::Unchanged | Alerts::InheritedFrom(_) => {}
        }
    }

    let command = "cluster-setup alerts --write ADDRESS, or a webhook's URL";
    let mut notes = Vec::new();
    if !to_root.is_empty() {
        notes.push(format!("Alerts are mailed to root on {}. To get them elsewhere: {command}.", to_root.join(", ")));
    }
    if !without_alerts.is_empty() {
        notes.push(format!("No alerts come from {} yet: {command}.", without_alerts.join(", ")));
    }
    if !without_mailer.is_empty() {
        notes.push(format!("For mail, first type on {}: apt-get install bsd-mailx", without_mailer.join(", ")));
    }
    notes
}
