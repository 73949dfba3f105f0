//! Decides what `domu-backup --all` backs up. The time of each domain's last backup is a key of the cluster, so a domain
//! that moves is neither backed up twice nor forgotten.

use std::collections::{BTreeMap, BTreeSet};

use nines_cli::now;
use nines_proto::records::{Backup, Wanted, keys};
use xen_plan::Situation;

use crate::backup::records;
use crate::cluster::Cluster;

/// A backup that is this many seconds after the start of the night was recorded with a wrong clock, and does not count.
const MAX_FUTURE_SECONDS: u64 = 2 * 86_400;

/// Marks the domains of all hosts as expected or skipped, so that cluster-stat notices a host that makes no backups.
pub fn expect(cluster: &mut Cluster, is_skipped: impl Fn(&str) -> bool) -> anyhow::Result<()> {
    let recorded = records::all(cluster)?;
    let situation = cluster.situation()?;
    let present = domains(&situation);
    for name in present.union(&recorded.keys().collect()) {
        let skipped = present.contains(name) && is_skipped(name);
        let is_expected = present.contains(name) && !skipped;
        let former = recorded.get(*name);
        let was_expected = former.is_some_and(|backup| backup.expected.is_some());
        let was_skipped = former.is_some_and(|backup| backup.skipped);
        if is_expected != was_expected || skipped != was_skipped {
            records::change(cluster, &keys::backup(name), |backup: &mut Backup| {
                backup.expected = if is_expected { Some(backup.expected.unwrap_or_else(now)) } else { None };
                backup.skipped = skipped;
            })?;
        }
    }
    Ok(())
}

/// Whether `time` is in the night that began at `night`, or after it.
pub fn is_since(time: u64, night: u64) -> bool {
    time >= night && time - night < MAX_FUTURE_SECONDS
}

/// The domains that this host has to back up for the night that began at `night`.
pub fn due(cluster: &mut Cluster, night: u64) -> anyhow::Result<Vec<String>> {
    // Reading the records first brings this host's view of the locks up to date.
    let recorded = records::all(cluster)?;
    Ok(choose(&cluster.situation()?, &recorded, night))
}

/// The domain with the oldest backup comes first, so that all get their turn if a night is too short.
fn choose(situation: &Situation, recorded: &BTreeMap<String, Backup>, night: u64) -> Vec<String> {
    let is_done = |backup: &Backup| backup.nightly.is_some_and(|time| is_since(time, night));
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

/// The domains that are enrolled, or that some host has.
fn domains(situation: &Situation) -> BTreeSet<&String> {
    situation.domains.keys().chain(situation.held.keys()).collect()
}

#[cfg(test)]
mod tests {
    use nines_proto::records::{Enrolment, Keyed};
    use xen_plan::Holder;

    use super::*;

    #[test]
    fn a_host_takes_its_own_and_the_stopped_domains_once_a_night_and_the_oldest_backup_first() {
        let mut situation = Situation { node: "a".into(), ..Situation::default() };
        let mut recorded = BTreeMap::new();
        for (name, host, state, nightly) in [
            ("arrived", Some("a"), Wanted::Up, Some(99)),
            ("done", Some("a"), Wanted::Up, Some(100)),
            ("elsewhere", Some("b"), Wanted::Up, None),
            ("failing-over", None, Wanted::Up, None),
            ("moving", Some("a"), Wanted::Up, None),
            ("new", Some("a"), Wanted::Up, None),
            ("skipped", Some("a"), Wanted::Up, None),
            ("stopped", None, Wanted::Stopped, Some(5)),
            ("wrong-clock", Some("a"), Wanted::Up, Some(100 + MAX_FUTURE_SECONDS)),
        ] {
            let holder = host.map(|node| Holder { node: node.into(), since: 0, moving: name == "moving" });
            situation.held.extend(holder.map(|holder| (name.into(), holder)));
            let value = Enrolment { state, ..Enrolment::default() };
            situation.domains.insert(name.into(), Keyed { revision: 1, value });
            let expected = (name != "skipped").then_some(1);
            recorded.insert(name.into(), Backup { time: Some(101), nightly, expected, ..Backup::default() });
        }
        assert_eq!(choose(&situation, &recorded, 100), ["new", "stopped", "arrived", "wrong-clock"]);
    }
}
