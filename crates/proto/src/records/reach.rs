//! The key `xen/reach/NODE`: which disks of the clustered groups a host can read. Its vg-keeper writes the key.
//!
//! New metadata gets only to the disks that its writer reads, and a host that reads none of them can then start
//! nothing. So the members vote, through these reports, on who may change a group while disks are missing.

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;

use serde::{Deserialize, Serialize};

use super::groups::{Group, group_of};
use super::keys::REACH;
use crate::ctl::{KeyEntry, MemberState, Status};

/// A volume is named by the first characters of its UUID, so that hundreds fit into one key.
pub const SHORT_ID: usize = 6;

/// One host's report: the value of its key.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Reach {
    /// By the id of the group.
    #[serde(default)]
    pub groups: BTreeMap<String, Disks>,
}

/// One host's view of the disks of one group, as PV ids.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Disks {
    /// The disks that the host reads without AoE: its local disks.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub own: BTreeSet<String>,
    /// The disks that it reads over AoE.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub remote: BTreeSet<String>,
    /// The disks that were in `own`, and that it cannot read any more.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub failed: BTreeSet<String>,
    /// Since when `failed` has been what it is, in seconds since 1970.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub since: Option<u64>,
    /// The volumes and legs with extents on a failed disk, see [`SHORT_ID`]. Nothing else notices the loss of one that
    /// is not active.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub lost: BTreeSet<String>,
    /// The model and serial number of the disks in `own` and `failed`. A dead disk does not tell them any more.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub models: BTreeMap<String, String>,
    /// The disks in `failed` that have returned no error, with what is wrong instead.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub without_error: BTreeMap<String, Absence>,
    /// The disks in `own` and `failed` that lie on a LUKS device.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub encrypted: BTreeMap<String, Luks>,
    /// The [`Group::size`] that this view is about. It stays behind while the host looks for a disk that was added.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub size: Option<u64>,
    /// The other disks that the group had at that size: the host cannot read them, and they were not its own.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub missed: BTreeSet<String>,
}

/// Why a host cannot read a disk that has returned no error.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Absence {
    /// It has requests, and ends none of them.
    Silent,
    /// Its LUKS device is there, but not open.
    Locked,
    /// No device has its label. A cause that only later versions know counts as this one.
    #[serde(other)]
    Missing,
}

/// The encrypted device below a disk.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Luks {
    /// The UUID in the header.
    pub uuid: String,
    /// The name in /dev/mapper that the open device had.
    pub name: String,
}

impl Luks {
    /// udev's link to the encrypted device.
    #[must_use]
    pub fn device(&self) -> PathBuf {
        format!("/dev/disk/by-uuid/{}", self.uuid).into()
    }
}

impl Disks {
    /// The view that follows this one. `read` has the id of each disk that the host reads now, and whether that disk is
    /// the host's own. An own disk that is not read any more has failed.
    #[must_use]
    pub fn next(&self, read: impl IntoIterator<Item = (String, bool)>) -> Self {
        let mut next = Self { failed: &self.own | &self.failed, ..Self::default() };
        for (id, is_own) in read {
            next.failed.remove(&id);
            if is_own {
                next.own.insert(id);
            } else {
                next.remote.insert(id);
            }
        }
        next
    }

    /// Notes that the failed disk `id` returns no error now. If it has returned one in the view `former`, that stays the
    /// cause: a dying disk often falls silent or vanishes afterwards.
    pub fn explain(&mut self, former: &Self, id: &str, absence: Absence) {
        let had_error = former.failed.contains(id) && !former.without_error.contains_key(id);
        if !had_error || absence == Absence::Locked {
            self.without_error.insert(id.to_owned(), absence);
        }
    }

    /// Sets `since` in this view, which follows `former`.
    pub fn date(&mut self, former: &Self, now: u64) {
        self.since = if self.failed.is_empty() {
            None
        } else if self.failed == former.failed {
            former.since.or(Some(now))
        } else {
            Some(now)
        };
    }

    /// Whether this view says anything about the disk `id`.
    #[must_use]
    pub fn knows(&self, id: &str) -> bool {
        [&self.own, &self.remote, &self.failed, &self.missed].iter().any(|ids| ids.contains(id))
    }

    fn read(&self) -> impl Iterator<Item = &String> {
        self.own.iter().chain(&self.remote)
    }
}

/// The result of the vote for one host.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Side {
    /// Most hosts read nothing that this one misses. It may change the group.
    Healthy,
    /// No host is healthy, as in a pair without its storage link. A person has to choose.
    Tie,
    /// Another host is healthy, and this one is not.
    Odd,
}

/// All hosts' views of one group. A host without a report, such as a witness, has no vote.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Views {
    reports: BTreeMap<String, Disks>,
    /// For each member, the disks that it reads and that count in the vote.
    counted: BTreeMap<String, BTreeSet<String>>,
    members: BTreeSet<String>,
    /// The disks that lack the group's newest metadata.
    behind: Vec<String>,
    /// See [`Group::size`].
    size: u64,
}

impl Views {
    /// The views of each group, by its id. `record` returns the record of the group with an id.
    #[must_use]
    pub fn all<'a>(
        status: &Status,
        entries: &[KeyEntry],
        record: impl Fn(&str) -> Option<&'a Group>,
    ) -> BTreeMap<String, Self> {
        // For each group, the report of each node.
        let mut groups = BTreeMap::<_, BTreeMap<_, _>>::new();
        for entry in entries {
            let Some(node) = entry.key.strip_prefix(REACH) else { continue };
            for (group, disks) in serde_json::from_str::<Reach>(&entry.value).unwrap_or_default().groups {
                groups.entry(group).or_default().insert(node.to_owned(), disks);
            }
        }
        let members = status.members.iter().filter(|member| member.state == MemberState::Member);
        let members: BTreeSet<_> = members.map(|member| member.name.clone()).collect();

        let mut views = BTreeMap::new();
        for (id, reports) in groups {
            let behind = record(&id).map(|group| group.behind.clone()).unwrap_or_default();
            let size = record(&id).map_or(0, |group| group.size);
            views.insert(id, Self::new(reports, members.clone(), behind, size));
        }
        views
    }

    fn new(reports: BTreeMap<String, Disks>, members: BTreeSet<String>, behind: Vec<String>, size: u64) -> Self {
        let of_members = || reports.iter().filter(|(node, _)| members.contains(*node));
        let works: BTreeSet<_> = of_members().flat_map(|(_, disks)| &disks.own).collect();
        let has_host: BTreeSet<_> = reports.values().flat_map(|disks| disks.own.iter().chain(&disks.failed)).collect();
        // The report of a disk's own host overrules those of the others, whose reports may be old. A disk without the
        // newest metadata does not count either: nobody can lose the group by it.
        let counts = |id: &&String| (works.contains(id) || !has_host.contains(id)) && !behind.contains(id);
        let counted = of_members().map(|(node, disks)| (node.clone(), disks.read().filter(counts).cloned().collect()));
        Self { counted: counted.collect(), reports, members, behind, size }
    }

    /// Replaces the report of the member `node` with what it has just read, see [`Disks::next`].
    #[must_use]
    pub fn with(mut self, node: &str, read: impl IntoIterator<Item = (String, bool)>) -> Self {
        let disks = self.reports.entry(node.to_owned()).or_default();
        *disks = disks.next(read);
        self.members.insert(node.to_owned());
        Self::new(self.reports, self.members, self.behind, self.size)
    }

    /// Whether the disk `id` was added after the report of `node`. That report cannot show that the host misses it.
    fn is_new_to(&self, node: &str, id: &str) -> bool {
        let Some(report) = self.reports.get(node) else { return false };
        let has_grown = report.size.is_some_and(|reported| reported < self.size);
        let finds_group = report.read().next().is_some();
        has_grown && finds_group && !report.knows(id)
    }

    /// The members that read a disk which counts, and which `node` misses.
    pub fn against<'a>(&'a self, node: &str) -> impl Iterator<Item = &'a str> + use<'a> {
        let mut against = Vec::new();
        if let Some(own) = self.counted.get(node) {
            for (other, disks) in &self.counted {
                if disks.difference(own).any(|id| !self.is_new_to(node, id)) {
                    against.push(other.as_str());
                }
            }
        }
        against.into_iter()
    }

    /// Whether fewer than half of the hosts read a disk that `node` misses. Hosts vote, not disks: one host may have
    /// more disks than all others together.
    fn is_healthy(&self, node: &str) -> bool {
        let voters = self.counted.iter().filter(|(other, disks)| *other == node || !disks.is_empty()).count();
        let against = self.against(node).count();
        against == 0 || 2 * against < voters
    }

    /// The members that may change the group.
    pub fn healthy(&self) -> impl Iterator<Item = &str> {
        self.counted.keys().map(String::as_str).filter(|node| self.is_healthy(node))
    }

    #[must_use]
    pub fn side(&self, node: &str) -> Side {
        if self.is_healthy(node) {
            Side::Healthy
        } else if self.healthy().next().is_some() {
            Side::Odd
        } else {
            Side::Tie
        }
    }

    /// Whether `node` is known to miss a disk that works in the member `home`.
    #[must_use]
    pub fn misses_disk_of(&self, node: &str, home: &str) -> bool {
        let (Some(own), Some(theirs)) = (self.reports.get(node), self.reports.get(home)) else { return false };
        let misses = |id: &String| !own.own.contains(id) && !own.remote.contains(id) && !self.is_new_to(node, id);
        self.members.contains(home) && theirs.own.iter().any(misses)
    }

    /// The members that cannot read a disk of their own, each with its view.
    pub fn failing(&self) -> impl Iterator<Item = (&str, &Disks)> {
        let failing =
            self.reports.iter().filter(|(node, disks)| self.members.contains(*node) && !disks.failed.is_empty());
        failing.map(|(node, disks)| (node.as_str(), disks))
    }

    /// Since when the member `node` has been unable to read a disk of its volume or leg with the id `volume`.
    #[must_use]
    pub fn failed_since(&self, node: &str, volume: &str) -> Option<u64> {
        let short = volume[group_of(volume).len()..].get(..SHORT_ID).unwrap_or_default();
        let (_, disks) = self.failing().find(|(own, _)| *own == node)?;
        if disks.own.is_empty() || disks.lost.contains(short) { disks.since } else { None }
    }

    /// The id of a physical volume of `node` on the disk with this serial number.
    #[must_use]
    pub fn with_serial(&self, node: &str, serial: &str) -> Option<&str> {
        let mut models = self.reports.get(node)?.models.iter();
        models.find(|(_, model)| model.ends_with(&format!("serial {serial}"))).map(|(id, _)| id.as_str())
    }

    /// Whether `node` has a disk of its own. `None`: it has no report.
    #[must_use]
    pub fn has_disk(&self, node: &str) -> Option<bool> {
        self.reports.get(node).map(|disks| !disks.own.is_empty())
    }

    /// Whether a disk is no host's own, as that of an AoE shelf outside the cluster.
    #[must_use]
    pub fn has_foreign_disk(&self) -> bool {
        let has_host = |id: &String| self.reports.values().any(|it| it.own.contains(id) || it.failed.contains(id));
        !self.reports.values().flat_map(|disks| &disks.remote).all(has_host)
    }

    /// Whether members have all disks of `node` as their own too, as with a SAN.
    #[must_use]
    pub fn is_shared(&self, node: &str) -> bool {
        let others = || self.reports.iter().filter(|(other, _)| *other != node && self.members.contains(*other));
        let is_shared = |id: &String| others().any(|(_, disks)| disks.own.contains(id));
        self.reports.get(node).is_some_and(|disks| !disks.own.is_empty() && disks.own.iter().all(is_shared))
    }

    /// The members that miss disks which work.
    pub fn outvoted(&self) -> impl Iterator<Item = &str> {
        self.counted.keys().map(String::as_str).filter(|node| !self.is_healthy(node))
    }

    #[must_use]
    pub fn has_report(&self, node: &str) -> bool {
        self.reports.contains_key(node)
    }

    /// The host that has the disk, working or not. `None`: no host has it, or several have it, as with a SAN.
    #[must_use]
    pub fn host_of(&self, disk: &str) -> Option<&str> {
        let mut hosts = self.reports.iter().filter(|(_, of)| of.own.contains(disk) || of.failed.contains(disk));
        match (hosts.next(), hosts.next()) {
            (Some((node, _)), None) => Some(node),
            _ => None,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A word for each host. A capital is a disk of its own, a small letter one that it reads over AoE, and a letter
    /// after `!` one that has failed. A host whose word begins with `-` is no member.
    fn views(hosts: &str, behind: &str) -> Views {
        let ids =
            |text: &str, is: fn(&char) -> bool| text.chars().filter(is).map(|id| id.to_lowercase().collect()).collect();
        let mut reports = BTreeMap::new();
        let mut members = BTreeSet::new();
        for (node, word) in hosts.split(' ').enumerate() {
            let (read, failed) = word.split_once('!').unwrap_or((word, ""));
            let own = ids(read, char::is_ascii_uppercase);
            let remote = ids(read, char::is_ascii_lowercase);
            reports.insert(node.to_string(), Disks { own, remote, failed: ids(failed, |_| true), ..Disks::default() });
            members.extend((!word.starts_with('-')).then(|| node.to_string()));
        }
        Views::new(reports, members, behind.chars().map(String::from).collect(), 0)
    }

    fn sides(hosts: &str, behind: &str) -> String {
        let views = views(hosts, behind);
        views.members.iter().map(|node| format!("{:?}", views.side(node))).collect::<Vec<_>>().join(" ")
    }

    #[test]
    fn the_host_that_reads_less_than_most_is_the_odd_one() {
        assert_eq!(sides("Ab aB C", ""), "Healthy Healthy Odd");
        assert_eq!(sides("Ab aB CDEFG", ""), "Healthy Healthy Odd", "it has most of the disks");
        assert_eq!(sides("Abc aBc aC", ""), "Healthy Healthy Odd", "it misses only one");
        assert_eq!(sides("Ab aB abC", ""), "Healthy Healthy Healthy", "only one host's target has stopped");
        assert_eq!(sides("s s C", ""), "Healthy Healthy Odd", "a shelf that is no host");
        assert_eq!(sides("Ab aB .", ""), "Healthy Healthy Odd", "a host without disks");
    }

    #[test]
    fn a_disk_that_its_own_host_cannot_read_does_not_count_whatever_others_report() {
        assert_eq!(sides("A ab!b", ""), "Healthy Healthy");
        assert_eq!(sides("Ac -aBc abC", ""), "Healthy Healthy");
    }

    #[test]
    fn a_host_misses_a_new_disk_only_once_it_has_looked_for_it() {
        let after_growth = |reported: u64| {
            let mut views = views("Ab aBc abC", "");
            views.size = 3;
            views.reports.get_mut("0").unwrap().size = Some(reported);
            views
        };

        let before_search = after_growth(2);
        assert_eq!(before_search.side("0"), Side::Healthy);
        assert!(!before_search.misses_disk_of("0", "2"));
        let own_finding = [("a".to_owned(), true), ("b".to_owned(), false)];
        assert_eq!(before_search.with("0", own_finding).side("0"), Side::Odd, "vg-tool has just looked");

        let after_search = after_growth(3);
        assert_eq!(after_search.side("0"), Side::Odd);
        assert!(after_search.misses_disk_of("0", "2"));
    }

    #[test]
    fn a_new_disk_does_not_excuse_a_host_for_the_old_ones() {
        let mut pair = views("AC B", "");
        pair.size = 3;
        let report = pair.reports.get_mut("1").unwrap();
        report.size = Some(2);
        report.missed.insert("a".into());
        assert_eq!([pair.side("0"), pair.side("1")], [Side::Tie; 2]);
        assert!(pair.misses_disk_of("1", "0"));
    }

    #[test]
    fn a_tie_lasts_until_one_side_has_left_the_disks_of_the_other_behind() {
        assert_eq!(sides("A B", ""), "Tie Tie");
        assert_eq!(sides("A B C", ""), "Tie Tie Tie");
        assert_eq!(sides("Ab aB Cd cD", ""), "Tie Tie Tie Tie");
        assert_eq!(sides("A B .", ""), "Tie Tie Tie");
        assert_eq!(sides("A B", "b"), "Healthy Odd");
        assert_eq!(sides("As Bs", "b"), "Healthy Odd");
    }

    #[test]
    fn however_four_hosts_reach_each_other_no_healthy_one_locks_out_half_of_them() {
        for links in 0..1 << 12 {
            let mut bits = (0..12).map(|bit| links >> bit & 1 == 1);
            let mut word = |own: char| -> String {
                let others = "abcd".chars().filter(|disk| *disk != own && bits.next() == Some(true));
                others.chain([own.to_ascii_uppercase()]).collect()
            };
            let hosts = ['a', 'b', 'c', 'd'].map(&mut word).join(" ");
            let views = views(&hosts, "");
            for node in views.healthy() {
                let locked_out = views.counted.values().filter(|disks| disks.is_disjoint(&views.counted[node]));
                assert!(locked_out.count() < 2, "host {node} of {hosts}");
            }
        }
    }

    #[test]
    fn an_error_stays_the_cause_unless_the_disk_is_only_locked() {
        let text = include_str!("../../../../tests/golden/records/reach-causes.json").trim_end();
        let reach: Reach = serde_json::from_str(text).unwrap();
        assert_eq!(serde_json::to_string(&reach).unwrap(), text);
        let former = &reach.groups["g"];
        let mut next = former.next([]);
        for id in ["broken", "silent"] {
            next.explain(former, id, Absence::Missing);
        }
        assert_eq!(next.without_error, [("silent".into(), Absence::Missing)].into());
        next.explain(former, "broken", Absence::Locked);
        assert_eq!(next.without_error["broken"], Absence::Locked);
    }

    #[test]
    fn a_host_remembers_its_failed_disk_until_it_reads_it_again() {
        let failed = views("Ab aB", "").with("0", [("b".into(), false)]);
        assert_eq!((failed.host_of("a"), failed.side("0")), (Some("0"), Side::Healthy));
        assert!(failed.with("0", [("a".into(), true)]).reports["0"].failed.is_empty());
    }
}
