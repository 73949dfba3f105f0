//! Decides what `domu-backup --all` backs up. The time of each domain's last backup is a key of the cluster, so a domain
//! that moves is neither backed up twice nor forgotten.

use std::collections::{BTreeMap, BTreeSet};
use std::io::Write;

use nines_cli::{Exit, clean, now};
use nines_proto::records::{Backup, Enrolment, Wanted, keys};
use xen_plan::Situation;

use crate::cluster::Cluster;
use crate::cmd::enroll::rules::typed;
use crate::context::Context;

/// A backup that is this many seconds after the start of the night was recorded with a wrong clock, and does not count.
const FUTURE: u64 = 2 * 86_400;

/// `xen-domctl backup-due`: prints the domains that this host has to back up for the night that began at `night`.
///
/// First marks the domains of all hosts as expected, so that cluster-stat notices a host that makes no backups.
pub fn print_due(context: &Context, night: u64, skipped: &[String]) -> anyhow::Result<Exit> {
    let mut cluster = context.cluster()?;
    let recorded = records(&mut cluster)?;
    let situation = cluster.situation()?;
    let present = domains(&situation);
    for name in present.union(&recorded.keys().collect()) {
        let is_expected = present.contains(name) && !skipped.iter().any(|pattern| matches(pattern, name));
        change(&mut cluster, name, |backup| {
            backup.expected = is_expected.then(|| backup.expected.unwrap_or_else(now));
        })?;
    }
    due(&mut cluster, night)?.iter().try_for_each(|name| writeln!(nines_cli::stdout(), "{name}"))?;
    Ok(Exit::Ok)
}

/// `xen-domctl backup-done`: records a complete backup that began at `time`.
pub fn record(context: &Context, name: &str, time: u64, is_nightly: bool) -> anyhow::Result<Exit> {
    change(&mut context.cluster()?, name, |backup| {
        backup.time = Some(time);
        backup.nightly = is_nightly.then_some(time).or(backup.nightly);
    })?;
    Ok(Exit::Ok)
}

/// `xen-domctl restore-script`: prints the commands that restore all domains, in the order in which they start.
pub fn print_script(context: &Context) -> anyhow::Result<Exit> {
    let mut cluster = context.cluster()?;
    let (recorded, situation) = (records(&mut cluster)?, cluster.situation()?);
    let enrolment = |name: &str| situation.domains.get(name).map(|enrolled| &enrolled.value);
    let mut names: Vec<_> = recorded.iter().filter(|(_, it)| it.expected.is_some()).map(|(name, _)| name).collect();
    names.sort_by_key(|name| enrolment(name).map_or(u32::MAX, |it| it.class));
    names.iter().try_for_each(|name| writeln!(nines_cli::stdout(), "{}", restore_line(name, enrolment(name))))?;
    Ok(Exit::Ok)
}

fn restore_line(name: &str, enrolment: Option<&Enrolment>) -> String {
    let name = quoted(name);
    let restore = format!("domu-restore --restic {name} {name}");
    let Some(enrolment) = enrolment else { return restore };
    let group = enrolment.volumes.first().and_then(|volume| volume.split('/').next());
    let group = group.map(|group| format!(" --vg {}", quoted(group))).unwrap_or_default();
    let then = if enrolment.state == Wanted::Stopped { "# it was stopped; this starts it:" } else { "&&" };
    let mut words = vec![format!("{restore}{group} {then} xen-domctl enroll {name}")];
    words.extend(typed(enrolment).unwrap_or_default().split_whitespace().map(quoted));
    words.join(" ")
}

/// `word` as one word of a shell's command line.
fn quoted(word: &str) -> String {
    let is_plain = word.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"_.,:+-".contains(&byte));
    if is_plain { word.into() } else { format!("'{}'", clean(word).replace('\'', r"'\''")) }
}

pub fn due(cluster: &mut Cluster, night: u64) -> anyhow::Result<Vec<String>> {
    // Reading the records first brings this host's view of the locks up to date.
    let recorded = records(cluster)?;
    Ok(choose(&cluster.situation()?, &recorded, night))
}

/// The domain with the oldest backup comes first, so that all get their turn if a night is too short.
fn choose(situation: &Situation, recorded: &BTreeMap<String, Backup>, night: u64) -> Vec<String> {
    let is_done = |backup: &Backup| backup.nightly.is_some_and(|time| time >= night && time - night < FUTURE);
    let is_ours = |name: &str| match situation.held.get(name) {
        _ if situation.is_in_maintenance(&situation.node) || situation.saved.contains_key(name) => false,
        Some(holder) => holder.node == situation.node && !holder.moving,
        // Any host may take a stopped domain. A domain that is to run is about to be started.
        None => situation.domains.get(name).is_some_and(|enrolled| enrolled.value.state != Wanted::Up),
    };
    let mut due: Vec<_> =
        recorded.iter().filter(|(name, it)| it.expected.is_some() && !is_done(it) && is_ours(name)).collect();
    due.sort_by_key(|(_, backup)| backup.nightly);
    due.into_iter().map(|(name, _)| name.clone()).collect()
}

fn domains(situation: &Situation) -> BTreeSet<&String> {
    situation.domains.keys().chain(situation.held.keys()).collect()
}

/// `pattern` is a name, or the start of names and a `*`.
fn matches(pattern: &str, name: &str) -> bool {
    pattern.strip_suffix('*').map_or(pattern == name, |start| name.starts_with(start))
}

fn records(cluster: &mut Cluster) -> anyhow::Result<BTreeMap<String, Backup>> {
    Ok(Backup::all(&cluster.client.keys(keys::BACKUPS, false)?.1))
}

fn change(cluster: &mut Cluster, name: &str, edit: impl Fn(&mut Backup)) -> anyhow::Result<()> {
    loop {
        let (_, entry) = cluster.client.get(&keys::backup(name), false)?;
        let former = Backup::all(entry.as_slice()).remove(name).unwrap_or_default();
        let mut backup = former.clone();
        edit(&mut backup);
        let value = (backup != Backup::default()).then(|| serde_json::to_string(&backup)).transpose()?;
        if backup == former || cluster.replace(keys::backup(name), value, entry.map_or(0, |it| it.revision))? {
            return Ok(());
        }
    }
}

#[cfg(test)]
mod tests {
    use nines_proto::records::Keyed;
    use xen_plan::Holder;

    use super::*;

    #[test]
    fn a_host_takes_its_own_and_the_stopped_domains_once_a_night_and_the_oldest_backup_first() {
        let (mut situation, mut recorded) = (Situation { node: "a".into(), ..Situation::default() }, BTreeMap::new());
        for (name, host, state, nightly) in [
            ("arrived", Some("a"), Wanted::Up, Some(99)),
            ("done", Some("a"), Wanted::Up, Some(100)),
            ("elsewhere", Some("b"), Wanted::Up, None),
            ("failing-over", None, Wanted::Up, None),
            ("moving", Some("a"), Wanted::Up, None),
            ("new", Some("a"), Wanted::Up, None),
            ("skipped", Some("a"), Wanted::Up, None),
            ("stopped", None, Wanted::Stopped, Some(5)),
            ("wrong-clock", Some("a"), Wanted::Up, Some(100 + FUTURE)),
        ] {
            let holder = host.map(|node| Holder { node: node.into(), since: 0, moving: name == "moving" });
            situation.held.extend(holder.map(|holder| (name.into(), holder)));
            let value = Enrolment { state, ..Enrolment::default() };
            situation.domains.insert(name.into(), Keyed { revision: 1, value });
            let expected = (!matches("skip*", name) && !matches("ne", name)).then_some(1);
            recorded.insert(name.into(), Backup { time: Some(101), nightly, expected, ..Backup::default() });
        }
        assert_eq!(choose(&situation, &recorded, 100), ["new", "stopped", "arrived", "wrong-clock"]);
    }

    #[test]
    fn the_script_keeps_the_rules_as_text_and_starts_no_stopped_domain() {
        let (apart, volumes) = (vec!["it's$(x)".into()], vec!["vg/a".into()]);
        let up = Enrolment { class: 1, delay: 120, apart, volumes, ..Enrolment::default() };
        let line = r"domu-restore --restic a a --vg vg && xen-domctl enroll a --apart 'it'\''s$(x)' --class 1";
        assert_eq!(restore_line("a", Some(&up)), line);
        assert!(restore_line("a", Some(&Enrolment { state: Wanted::Stopped, ..up })).contains("--vg vg # "));
    }
}
