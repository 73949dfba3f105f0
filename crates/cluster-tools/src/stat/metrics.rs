//! The cluster as text for Prometheus, for instance for the textfile collector of its node exporter.

use std::collections::BTreeSet;
use std::fmt::{Display, Write};

use nines_proto::ctl::MemberState;
use nines_proto::records::Wanted;
use nines_proto::records::copies::Copy;
use nines_proto::records::groups::Group;
use xen_plan::{Gap, Situation};

use super::availability::REASONS;
use super::check::{self, Cause};
use super::survey::Survey;

/// All metrics. Without a survey the only metric is `up`, which says that cluster-join does not answer.
pub fn text(survey: Option<&Survey>) -> String {
    let mut out = Metrics::default();
    out.family("up", "Whether cluster-join answers on this host.");
    out.add("up", &[], u8::from(survey.is_some()));
    if let Some(survey) = survey {
        of_cluster(&mut out, survey);
        of_domains(&mut out, survey);
        of_exposures(&mut out, &survey.situation);
        of_outages(&mut out, survey);
        of_backups(&mut out, survey);
        of_copies(&mut out, survey);
        of_groups(&mut out, survey);
        super::load::add(&mut out, &survey.situation);
    }
    out.0
}

fn of_cluster(out: &mut Metrics, survey: &Survey) {
    let status = &survey.status;
    let level = check::all(survey).first().map_or(0, |worst| worst.level as u64);
    let undelivered = survey.alerts.iter().filter(|it| matches!(it.cause, Cause::Undelivered { .. })).count();
    for (name, help, value) in [
        ("check", "The exit status of cluster-stat --check.", level),
        ("time_seconds", "When these metrics were taken, in seconds since 1970.", survey.now),
        ("quorate", "Whether this host is part of a majority.", u64::from(status.quorate)),
        ("votes", "Votes of the members.", status.votes.into()),
        ("votes_needed", "Votes that make a majority.", status.votes_needed.into()),
        ("notes", "Things to look at: see cluster-stat.", survey.notes.len() as u64),
        ("alerts_undelivered", "Alert programs that have failed to deliver the last alert.", undelivered as u64),
        ("dangers", "Things that put data in danger: see cluster-stat.", status.danger.len() as u64),
    ] {
        out.family(name, help);
        out.add(name, &[], value);
    }

    out.family("node_self", "1 for the node that reports these metrics.");
    out.add("node_self", &[("node", &status.node)], 1);
    out.family("node_member", "Whether the node is a member.");
    for member in &status.members {
        out.add("node_member", &[("node", &member.name)], u8::from(member.state == MemberState::Member));
    }
    out.family("node_maintenance", "Whether the node is in maintenance.");
    for (name, node) in &survey.situation.nodes {
        out.add("node_maintenance", &[("node", name)], u8::from(node.is_in_maintenance()));
    }
    out.family("link_up", "Whether this host hears a node at this address.");
    for member in &status.members {
        for link in &member.links {
            out.add("link_up", &[("node", &member.name), ("address", &link.address)], u8::from(link.up));
        }
    }
}

fn of_domains(out: &mut Metrics, survey: &Survey) {
    let situation = &survey.situation;
    out.family("domain_host", "1 for the host that has the domain.");
    for (domain, holder) in &situation.held {
        out.add("domain_host", &[("domain", domain), ("node", &holder.node)], 1);
    }
    out.family("domain_wanted", "Whether the enrolled domain is to run.");
    for (domain, enrolled) in &situation.domains {
        out.add("domain_wanted", &[("domain", domain)], u8::from(enrolled.value.state == Wanted::Up));
    }
    out.family("domain_up", "Whether a member has the enrolled domain, and keeps it running.");
    for domain in situation.domains.keys() {
        out.add("domain_up", &[("domain", domain)], u8::from(situation.standing(domain).is_up()));
    }
}

fn of_exposures(out: &mut Metrics, situation: &Situation) {
    out.family("homeless_domains", "How many enrolled domains would find no host if this node were lost.");
    let exposures = situation.clone().exposures();
    let after = |node| exposures.iter().filter(move |exposure| exposure.lost.as_ref() == Some(node));
    for node in situation.nodes.keys() {
        out.add("homeless_domains", &[("node", node)], after(node).filter(|it| it.gap == Gap::Host).count());
    }
    out.family("unprotected_domains", "How many enrolled domains would stay down if this node were lost.");
    for node in situation.nodes.keys() {
        let domains: BTreeSet<_> = after(node).map(|exposure| &exposure.domain).collect();
        out.add("unprotected_domains", &[("node", node)], domains.len());
    }
}

fn of_outages(out: &mut Metrics, survey: &Survey) {
    let situation = &survey.situation;
    out.family("domain_one_copy_seconds", "How long a mirror of the domain has had only one copy in sync.");
    for (domain, ledger) in &situation.ledgers {
        out.add("domain_one_copy_seconds", &[("domain", domain)], ledger.value.on_one_copy(0, survey.now));
    }
    out.family("domain_counted_seconds", "Time since the enrolled domain's first run.");
    for (domain, ledger) in &situation.ledgers {
        out.add("domain_counted_seconds", &[("domain", domain)], ledger.value.share(0, survey.now).seconds);
    }
    out.family("domain_away_seconds", "How much of it the domain did not run, by reason.");
    for (domain, ledger) in &situation.ledgers {
        let away = ledger.value.share(0, survey.now).away;
        // Each reason has a line, even without an outage. Prometheus counts only how much a number has grown. If the
        // line appeared only with the first outage, that outage would not be counted.
        for why in REASONS {
            let seconds = away.get(&why).copied().unwrap_or(0);
            out.add("domain_away_seconds", &[("domain", domain), ("why", why.word())], seconds);
        }
    }
}

fn of_backups(out: &mut Metrics, survey: &Survey) {
    out.family("domain_backup_age_seconds", "Time since the domain's last complete backup began.");
    for (domain, backup) in survey.backups() {
        let Some(time) = backup.time else { continue };
        out.add("domain_backup_age_seconds", &[("domain", domain)], survey.now.saturating_sub(time));
    }
    out.family("domain_backup_verified_age_seconds", "Time since the domain's backups were last read back whole.");
    for (domain, backup) in survey.backups() {
        let Some(time) = backup.verified else { continue };
        out.add("domain_backup_verified_age_seconds", &[("domain", domain)], survey.now.saturating_sub(time));
    }
}

fn of_copies(out: &mut Metrics, survey: &Survey) {
    let mut of_each = |name: &str, help: &str, value: &dyn Fn(&Copy) -> Option<f64>| {
        out.family(name, help);
        for (domain, copies) in &survey.copies {
            for copy in copies {
                let Some(value) = value(copy) else { continue };
                out.add(name, &[("domain", domain), ("volume", &copy.volume)], value);
            }
        }
    };
    of_each("copy_current", "Whether the volume has all data of the domain.", &|copy| Some(copy.is_in_sync().into()));
    of_each("copy_old_seconds", "How long the copy has been old.", &|copy| {
        if copy.is_in_sync() { None } else { Some(survey.now.saturating_sub(copy.since) as f64) }
    });
    of_each("copy_filled_ratio", "How much of the old copy the guest has filled, from 0 to 1.", &|copy| {
        Some(f64::from(copy.percent()?) / 100.0)
    });
}

fn of_groups(out: &mut Metrics, survey: &Survey) {
    let mut of_each = |name: &str, help: &str, value: &dyn Fn(&Group) -> f64| {
        out.family(name, help);
        for group in survey.situation.groups.values() {
            out.add(name, &[("group", &group.name)], value(group));
        }
    };
    of_each("group_size_bytes", "The size of the clustered volume group.", &|group| group.size as f64);
    of_each("group_free_bytes", "How much of it no volume has.", &|group| group.free as f64);
    of_each("group_metadata_ratio", "How full its smallest metadata area is, from 0 to 1.", &|group| {
        f64::from(group.metadata) / 100.0
    });
}

/// The text of the metrics. All their names begin with `fivenines_`.
#[derive(Default)]
pub struct Metrics(String);

impl Metrics {
    /// Begins a metric: writes its `HELP` and `TYPE` lines.
    pub fn family(&mut self, name: &str, help: &str) {
        let kind = if name.ends_with("_total") { "counter" } else { "gauge" };
        // Writing to a string does not fail.
        let _ = writeln!(self.0, "# HELP fivenines_{name} {help}\n# TYPE fivenines_{name} {kind}");
    }

    /// Writes one value of a metric. Each label is a name and its text.
    pub fn add(&mut self, name: &str, labels: &[(&str, &str)], value: impl Display) {
        let labels: Vec<_> = labels.iter().map(|(label, text)| format!("{label}=\"{}\"", escaped(text))).collect();
        let labels = if labels.is_empty() { String::new() } else { format!("{{{}}}", labels.join(",")) };
        let _ = writeln!(self.0, "fivenines_{name}{labels} {value}");
    }
}

fn escaped(text: &str) -> String {
    text.replace('\\', r"\\").replace('"', "\\\"").replace('\n', "\\n")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn users_names_stay_inside_their_quotes() {
        let mut out = Metrics::default();
        out.add("link_up", &[("node", "a\"} 1\nb\\")], 0);
        assert_eq!(out.0, "fivenines_link_up{node=\"a\\\"} 1\\nb\\\\\"} 0\n");
    }

    #[test]
    fn a_daemon_that_does_not_answer_is_a_metric_too() {
        assert!(text(None).ends_with("\nfivenines_up 0\n"));
    }
}
