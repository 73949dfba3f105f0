//! Simulates the loss of each host, and finds the enrolled domains that would not be restarted automatically. This
//! includes the N+1 check of the memory. Everything that can make a failover fail belongs here.

use std::collections::BTreeSet;
use std::fmt;

use nines_proto::ctl::{Fences, MemberState};
use nines_proto::records::{Enrolment, Keyed, Plan, Wanted};

use crate::plan::Insight;
use crate::situation::{Holder, Situation};

/// A domain that would not be restarted after a failure, and the reason.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct Exposure {
    pub domain: String,
    /// The host whose loss is the cause. None: the domain could not start even now.
    pub lost: Option<String>,
    pub gap: Gap,
}

/// What a failover would lack.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub enum Gap {
    Majority,
    /// Only a person can confirm that the lost host is off.
    Fencing,
    /// This volume is on the lost host's disks, and has no other copy in sync.
    Data(String),
    /// The enrolled file names this volume, which was removed or renamed.
    Volume(String),
    /// No other host is known to have the devices that the domain uses.
    Devices,
    /// No host has the memory, the boot files and the bridges.
    Host,
}

impl fmt::Display for Exposure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let domain = &self.domain;
        if let Some(lost) = &self.lost {
            write!(f, "if {lost} fails, ")?;
        }
        match &self.gap {
            Gap::Majority => write!(f, "no majority is left to restart {domain}"),
            Gap::Fencing => write!(f, "a person must confirm that it is off, to restart {domain}"),
            Gap::Data(volume) => write!(f, "no copy of {volume} is left for {domain}"),
            Gap::Volume(volume) => write!(f, "{volume} is gone, which the next start needs for {domain}"),
            Gap::Devices => write!(f, "no host of --prefer has the devices for {domain}"),
            Gap::Host if self.lost.is_some() => write!(f, "no other host can take {domain}"),
            Gap::Host => write!(f, "no host can take {domain}"),
        }
    }
}

impl Situation {
    /// Records which hosts can be fenced only manually. `is_person` says whether a fence agent is a manual one.
    pub fn learn_fencing(&mut self, fences: &Fences, is_person: fn(&str) -> bool) {
        // In a pair, the watchdog cannot replace fencing: the survivor has no majority that could wait for it.
        let is_pair = self.is_pair;
        let nodes = fences.nodes.iter().filter(|node| node.is_by_hand(is_person) && (is_pair || node.bound.is_none()));
        self.unfenced = nodes.map(|node| node.node.clone()).collect();
    }

    /// The domains that would fit on no host, now or after the loss of a host, if this domain were enrolled as well.
    #[must_use]
    pub fn crowded_out_by(&self, domain: &str, enrolment: &Enrolment) -> Vec<Exposure> {
        let mut former = self.clone();
        former.domains.remove(domain);
        let mut next = former.clone();
        next.domains.insert(domain.to_owned(), Keyed { revision: 0, value: enrolment.clone() });
        former.crowded_out_in(next)
    }

    /// The domains that fit on some host in this situation, and on none in `next`.
    #[must_use]
    pub fn crowded_out_in(self, next: Self) -> Vec<Exposure> {
        let known = self.exposures();
        next.exposures().into_iter().filter(|one| one.gap == Gap::Host && !known.contains(one)).collect()
    }

    /// All ways in which a domain would stay down, now or after the loss of one host. Best-effort domains do not count.
    #[must_use]
    pub fn exposures(mut self) -> BTreeSet<Exposure> {
        for keyed in self.domains.values_mut() {
            // Placement does not need the text of the domain file. Drop it, because the situation is cloned below.
            keyed.value.file = String::new();
        }
        // A moving domain needs memory on two hosts only for a while.
        self.destinations.clear();
        let placed = self.plan_all();
        let mut all: BTreeSet<_> = self.homeless(&placed, None).chain(self.without_volumes()).collect();
        let waiting: Vec<_> = self.waiting().map(|(name, _)| name.to_owned()).collect();
        for name in waiting {
            match placed.starts.get(&name) {
                Some(node) => drop(self.held.insert(name, Holder { node: node.clone(), since: 0, moving: false })),
                None => drop(self.domains.remove(&name)),
            }
        }
        self.plan.value = Plan::default();
        let members = self.nodes.iter().filter(|(_, node)| node.state == MemberState::Member && node.report.is_some());
        for lost in members.map(|(name, _)| name.clone()).collect::<Vec<_>>() {
            for (domain, enrolment) in self.kept() {
                let gaps = self.gaps(domain, enrolment, &lost).into_iter().flatten();
                all.extend(gaps.map(|gap| Exposure { domain: domain.clone(), lost: Some(lost.clone()), gap }));
            }
            let mut after = self.clone();
            after.held.retain(|_, holder| holder.node != lost);
            if let Some(node) = after.nodes.get_mut(&lost) {
                node.state = MemberState::Fenced;
            }
            all.extend(after.homeless(&after.plan_all(), Some(&lost)));
        }
        all
    }

    /// The domains that should run and must be restarted after a failure. Best-effort domains are left out.
    fn kept(&self) -> impl Iterator<Item = (&String, &Enrolment)> {
        let all = self.domains.iter().map(|(name, keyed)| (name, &keyed.value));
        all.filter(|(_, enrolment)| enrolment.state == Wanted::Up && !enrolment.best_effort)
    }

    fn homeless<'a>(&'a self, placed: &'a Plan, lost: Option<&'a str>) -> impl Iterator<Item = Exposure> {
        let left = self.waiting().filter(|(name, of)| !of.best_effort && !placed.starts.contains_key(*name));
        left.map(move |(name, _)| Exposure { domain: name.to_owned(), lost: lost.map(str::to_owned), gap: Gap::Host })
    }

    fn without_volumes(&self) -> Vec<Exposure> {
        let mut found = Vec::new();
        for volume in self.groups.values().flat_map(|group| &group.lacks) {
            // A missing half of a guest's mirror does not prevent the start.
            let is_half = |domain: &str| self.copies.get(domain).into_iter().flatten().any(|it| it.volume == *volume);
            let domains = self.kept().filter(|(name, of)| of.volumes.contains(volume) && !is_half(name));
            let gap = || Gap::Volume(volume.clone());
            found.extend(domains.map(|(name, _)| Exposure { domain: name.clone(), lost: None, gap: gap() }));
        }
        found
    }

    /// What the domain would lack after the loss of the host `lost`, apart from a host with room.
    fn gaps(&self, domain: &str, enrolment: &Enrolment, lost: &str) -> [Option<Gap>; 4] {
        let is_there = self.is_on(domain, lost);
        let has_devices = || !enrolment.devices || enrolment.prefer.iter().any(|host| host != lost);
        [
            (is_there && !self.has_spare_vote && !self.is_pair).then_some(Gap::Majority),
            (is_there && self.unfenced.contains(lost)).then_some(Gap::Fencing),
            self.only_on(domain, lost).map(|volume| Gap::Data(volume.to_owned())),
            (is_there && !has_devices()).then_some(Gap::Devices),
        ]
    }

    fn plan_all(&self) -> Plan {
        self.plan_within(&Insight::default(), usize::MAX)
    }
}
