//! Whether the hosts are ready for a failover: how they are fenced, whether their daemons run, and which disks have no
//! known host.

use std::collections::BTreeSet;

use nines_proto::ctl::{FenceNode, Fences};
use nines_proto::records::daemons::Trouble;
use nines_proto::records::{Enrolment, Part};

use crate::situation::{Node, Situation};

/// What becomes of a host that is lost.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Fencing {
    /// The hosts that only a person can fence.
    pub(crate) by_hand: BTreeSet<String>,
    /// The hosts that only a person can fence once they have lost their power.
    pub(crate) by_hand_without_power: BTreeSet<String>,
    /// A host without a majority ends its guests.
    pub(crate) has_watchdog: bool,
}

impl Node {
    /// Why the daemon does not work now. A restart that is over does not count.
    fn present_trouble(&self, daemon: &str) -> Option<Trouble> {
        self.daemons.get(daemon).copied().filter(|trouble| trouble.is_ongoing())
    }

    /// Whether no keeper has reported since the host has rebooted.
    pub(crate) fn has_report_of_former_boot(&self) -> bool {
        !self.boot.is_empty() && self.reported_boot().is_some_and(|boot| boot.id != self.boot)
    }

    /// Whether the host has reported in its present boot that it misses this part.
    fn misses(&self, part: Part) -> bool {
        let is_missing = self.report.as_ref().is_some_and(|report| report.value.missing.contains(&part));
        is_missing && !self.has_report_of_former_boot()
    }

    /// Whether the host's keeper is known to have ended or to hang. A host that is still booting does not count.
    pub(crate) fn has_lost_keeper(&self) -> bool {
        self.present_trouble("xen-keeper").is_some() || self.misses(Part::XenKeeper)
    }
}

impl Situation {
    /// Records which hosts can be fenced only manually. `is_person` says whether a fence agent is a manual one.
    pub fn learn_fencing(&mut self, fences: &Fences, is_person: fn(&str) -> bool) {
        // In a pair, the watchdog cannot replace fencing: the survivor has no majority that could wait for it.
        let nodes = fences.nodes.iter().filter(|node| self.is_pair || node.bound.is_none());
        let (by_hand, others): (Vec<&FenceNode>, Vec<_>) = nodes
            .partition(|node| node.is_manual_only(is_person) || node.tested.as_ref().is_some_and(|test| !test.good));
        let on_board = others.into_iter().filter(|node| node.needs_own_power(is_person));
        self.fencing = Fencing {
            by_hand: by_hand.into_iter().map(|node| node.node.clone()).collect(),
            by_hand_without_power: on_board.map(|node| node.node.clone()).collect(),
            has_watchdog: fences.nodes.iter().any(|node| node.bound.is_some()),
        };
    }

    /// Whether a start that is planned for `host` is known to wait for a repair. The planner chooses such a host last.
    pub(crate) fn starts_nothing(&self, host: &str) -> bool {
        self.nodes.get(host).is_some_and(|node| node.has_lost_keeper() || node.misses(Part::Watchdog))
    }

    /// Why the member `host` would start no domain, even if the plan gave it one.
    #[must_use]
    pub fn unready(&self, host: &str) -> Option<String> {
        if !self.is_member(host) {
            return None;
        }
        let node = self.nodes.get(host)?;
        let report = self.report(host)?;
        if node.has_report_of_former_boot() || report.missing.contains(&Part::XenKeeper) {
            return Some(format!("xen-keeper does not run on {host}"));
        }
        if let Some(trouble) = node.present_trouble("xen-keeper") {
            return Some(trouble.describe("xen-keeper", host));
        }
        report.missing.contains(&Part::Watchdog).then(|| format!("{host} lacks the watchdog device of cluster.conf"))
    }

    /// As [`Self::unready`], with the reasons that concern only this domain.
    pub(crate) fn unready_for(&self, host: &str, domain: &str, enrolment: &Enrolment) -> Option<String> {
        if let Some(why) = self.unready(host) {
            return Some(why);
        }
        if let Some(why) = self.vg_keeper_trouble(host, domain) {
            return Some(why);
        }
        let bridge = self.unplugged(enrolment, host)?;
        Some(format!("{bridge} has no link on {host}"))
    }

    /// What is wrong with the vg-keeper of `host`, if the domain has a mirror. Without vg-keeper, a mirror on that host could
    /// not go on after the loss of a copy.
    pub(crate) fn vg_keeper_trouble(&self, host: &str, domain: &str) -> Option<String> {
        let is_mirrored = self.copies.get(domain).is_some_and(|copies| !copies.is_empty());
        let is_missing = self.report(host)?.missing.contains(&Part::VgKeeper);
        let trouble = if is_missing { Trouble::Gone } else { self.nodes.get(host)?.present_trouble("vg-keeper")? };
        is_mirrored.then(|| trouble.describe("vg-keeper", host))
    }

    /// Whether `host` has a disk of the group with this id. `None`: it has not reported its disks.
    pub(crate) fn has_disk(&self, host: &str, group: &str) -> Option<bool> {
        if self.witnesses.contains(host) { Some(false) } else { self.reach.get(group)?.has_disk(host) }
    }

    /// As [`Self::has_disk`], for a disk whose address no keeper has reported.
    pub(crate) fn may_have_unknown_disk(&self, host: &str, group: &str) -> Option<bool> {
        let is_named = self.groups.get(group).is_some_and(|group| group.hosts.contains_key(host));
        // A shelf outside the cluster explains an unknown address, if the host's own disks are known.
        let is_shelf = is_named && self.reach.get(group).is_some_and(|views| views.has_foreign_disk());
        self.has_disk(host, group).map(|has_disk| has_disk && !is_shelf)
    }

    /// The name of each group and the address of each AoE target in it that may be a host's, and that no host has reported.
    pub fn unknown_disks(&self) -> impl Iterator<Item = (&str, &str)> {
        let hosts = || self.nodes.iter().filter(|(_, node)| node.report.is_some());
        let groups = self
            .groups
            .iter()
            .filter(move |(id, _)| hosts().any(|(host, _)| self.may_have_unknown_disk(host, id) == Some(true)));
        let homes = groups.flat_map(|(_, group)| group.hosts.keys().map(|home| (group.name.as_str(), home.as_str())));
        homes.filter(|(_, home)| !self.nodes.contains_key(*home))
    }
}
