//! Simulates the loss of each host, and finds the enrolled domains that would stop, or would not be restarted
//! automatically. This includes the N+1 check of the memory. Everything that can make a failover fail belongs here.

use std::collections::BTreeSet;

use nines_proto::ctl::MemberState;
use nines_proto::records::copies::Copy;
use nines_proto::records::groups::group_of;
use nines_proto::records::{Enrolment, Keyed, Plan, Refusal, Wanted};

use crate::exposure::{Exposure, Gap};
use crate::plan::LocalInputs;
use crate::situation::{Holder, Situation};

/// Why a host would not start a domain, although it has what the domain needs.
struct Unready {
    domain: String,
    host: String,
    why: String,
}

impl Situation {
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
    pub fn exposures(self) -> BTreeSet<Exposure> {
        if !self.is_alone() {
            return self.exposures_in_detail();
        }
        // The loss of the only host takes everything, which is one reason and not many.
        let only = Some(self.node.clone());
        let all = self.exposures_in_detail().into_iter();
        all.map(|it| if it.lost == only { Exposure { gap: Gap::Alone, ..it } } else { it }).collect()
    }

    /// As [`Self::exposures`], but the loss of an only host has each of its reasons too.
    pub(crate) fn exposures_in_detail(mut self) -> BTreeSet<Exposure> {
        for keyed in self.domains.values_mut() {
            // Placement does not need the text of the domain file. Drop it, because the situation is cloned below.
            keyed.value.file = String::new();
        }
        // A moving domain needs memory on two hosts only for a while.
        self.destinations.clear();
        let placed = self.plan_all();
        let mut all: BTreeSet<_> = self.without_host(&placed, None).chain(self.without_volumes()).collect();

        // From here on, the waiting domains count as started.
        let waiting: Vec<_> = self.waiting().map(|(name, _)| name.to_owned()).collect();
        for name in waiting {
            if let Some(node) = placed.starts.get(&name) {
                self.held.insert(name, Holder { node: node.clone(), since: 0, moving: false });
            } else {
                self.domains.remove(&name);
            }
        }
        self.plan.value = Plan::default();

        for lost in self.nodes.keys().filter(|name| self.is_member(name)) {
            for (domain, enrolment) in self.protected_domains() {
                let gaps = self.gaps(domain, enrolment, lost);
                all.extend(gaps.map(|gap| Exposure { domain: domain.clone(), lost: Some(lost.clone()), gap }));
            }
            let mut after = self.clone();
            after.held.retain(|_, holder| holder.node != *lost);
            if let Some(node) = after.nodes.get_mut(lost) {
                node.state = MemberState::Fenced;
            }
            let placed = after.plan_all();
            all.extend(after.without_host(&placed, Some(lost)));
            all.extend(after.only_on_unready_hosts(&placed, lost));
        }
        all
    }

    /// Whether cluster.conf has only this node. Then no memory is kept free, and no volume can be mirrored.
    #[must_use]
    pub fn is_alone(&self) -> bool {
        self.nodes.len() == 1
    }

    /// The domains that should run and must be restarted after a failure. Best-effort domains are left out.
    fn protected_domains(&self) -> impl Iterator<Item = (&String, &Enrolment)> {
        let all = self.domains.iter().map(|(name, keyed)| (name, &keyed.value));
        all.filter(|(_, enrolment)| enrolment.state == Wanted::Up && !enrolment.best_effort)
    }

    /// The waiting domains to which `placed` gives no host.
    fn without_host<'a>(&'a self, placed: &'a Plan, lost: Option<&'a str>) -> impl Iterator<Item = Exposure> {
        let left = self.waiting().filter(|(name, of)| !of.best_effort && !placed.starts.contains_key(*name));
        left.map(move |(name, _)| Exposure { domain: name.to_owned(), lost: lost.map(str::to_owned), gap: Gap::Host })
    }

    /// The domains that have a place in `placed`, but would have none if hosts that are not ready did not count.
    fn only_on_unready_hosts(mut self, placed: &Plan, lost: &str) -> Vec<Exposure> {
        let mut reasons = Vec::new();
        for (domain, enrolment) in self.waiting() {
            for host in self.nodes.keys().filter(|host| self.is_member(host)) {
                if let Some(why) = self.unready_for(host, domain, enrolment) {
                    reasons.push(Unready { domain: domain.to_owned(), host: host.clone(), why });
                }
            }
        }
        let Some(first) = reasons.first() else { return Vec::new() };

        for Unready { domain, host, .. } in &reasons {
            if let Some(report) = self.nodes.get_mut(host).and_then(|node| node.report.as_mut()) {
                report.value.refused.insert(domain.clone(), Refusal::default());
            }
        }
        let explained = |exposure: Exposure| {
            let host = placed.starts.get(&exposure.domain)?;
            // A domain without a reason of its own has lost its place to one that has a reason.
            let reason = reasons.iter().find(|it| it.domain == exposure.domain && it.host == *host).unwrap_or(first);
            Some(Exposure { gap: Gap::Unready(reason.why.clone()), ..exposure })
        };
        self.without_host(&self.plan_all(), Some(lost)).filter_map(explained).collect()
    }

    /// The domains whose files name a volume that no longer exists.
    fn without_volumes(&self) -> Vec<Exposure> {
        let mut found = Vec::new();
        for volume in self.groups.values().flat_map(|group| &group.lacks) {
            // A missing half of a guest's mirror does not prevent the start.
            let is_half = |domain: &str| self.copies.get(domain).into_iter().flatten().any(|it| it.volume == *volume);
            let domains = self.protected_domains().filter(|(name, of)| of.volumes.contains(volume) && !is_half(name));
            let gap = || Gap::Volume(volume.clone());
            found.extend(domains.map(|(name, _)| Exposure { domain: name.clone(), lost: None, gap: gap() }));
        }
        found
    }

    /// What the domain would lack after the loss of the host `lost`, apart from a host that takes it.
    fn gaps(&self, domain: &str, enrolment: &Enrolment, lost: &str) -> impl Iterator<Item = Gap> {
        let is_there = self.is_on(domain, lost);
        let stalls = !is_there && self.needs_majority(domain, lost);
        let ends_majority = self.voters.contains(lost) && !self.has_spare_vote;
        // The survivor of a pair has no majority until it has fenced its peer.
        let awaits_fencing = is_there || (stalls && ends_majority && self.is_pair);
        let by_hand = self.fencing.by_hand.contains(lost);
        let has_devices = || !enrolment.devices || enrolment.prefer.iter().any(|host| host != lost);
        let loses_only_a_copy = !is_there && self.has_copy(domain, lost, true);

        let mut gaps = Vec::new();
        if is_there && ends_majority && !self.is_pair {
            gaps.push(Gap::Majority);
        }
        if stalls && ends_majority && (by_hand || !self.is_pair) {
            gaps.push(Gap::Stall);
        }
        if is_there && by_hand {
            gaps.push(Gap::Fencing);
        }
        if awaits_fencing && self.fencing.by_hand_without_power.contains(lost) {
            gaps.push(Gap::Power);
        }
        if is_there && !has_devices() {
            gaps.push(Gap::Devices);
        }
        if loses_only_a_copy
            && let Some(holder) = self.held.get(domain)
            && let Some(why) = self.vg_keeper_trouble(&holder.node, domain)
        {
            gaps.push(Gap::Unready(why));
        }
        let in_doubt = false;
        gaps.into_iter().chain(self.data_gaps(domain, lost, in_doubt))
    }

    /// Whether the domain would stop on a host that has no majority, and cannot reach the disks of `lost`.
    pub(crate) fn needs_majority(&self, domain: &str, lost: &str) -> bool {
        self.fencing.has_watchdog || self.has_copy(domain, lost, true)
    }

    /// The volumes that the domain needs, and that are or may be on the disks of `lost` alone. With `in_doubt`, also those
    /// for which there is no evidence either way. That is reason enough to keep a host on, but not for an alarm.
    pub(crate) fn data_gaps(&self, domain: &str, lost: &str, in_doubt: bool) -> Vec<Gap> {
        let current = || self.copies.get(domain).into_iter().flatten().filter(|copy| copy.is_in_sync());
        let is_safe = |copy: &Copy| !copy.home.is_empty() && copy.home != lost && !self.is_away(copy);
        let copies = current().map(|copy| (&copy.volume, &copy.id, &copy.home, Some(copy)));
        let singles = self.unmirrored(domain).map(|single| (&single.volume, &single.id, &single.home, None::<&Copy>));

        let mut gaps = Vec::new();
        for (volume, id, home, copy) in copies.chain(singles) {
            let is_partner = |other: &&Copy| copy.is_some_and(|copy| other.array == copy.array) && other.id != *id;
            let partners: Vec<&Copy> = current().filter(is_partner).collect();
            let has_safe = partners.iter().copied().any(is_safe);
            if home == lost {
                let is_shared = self.reach.get(group_of(id)).is_some_and(|views| views.is_shared(lost));
                // A partner without a home is being moved. Whether that one may be on `lost` too is asked below.
                let has_moving = partners.iter().any(|other| other.home.is_empty());
                if !has_safe && !has_moving && !is_shared {
                    gaps.push(Gap::Data(volume.clone()));
                }
                continue;
            }
            // A volume that moves, or lies on several hosts, has no home. An unknown target has its address instead.
            let may_be_there = if home.is_empty() {
                !has_safe && (in_doubt || partners.is_empty()) && self.has_disk(lost, group_of(id)).unwrap_or(in_doubt)
            } else {
                !self.nodes.contains_key(home) && self.may_have_unknown_disk(lost, group_of(id)).unwrap_or(in_doubt)
            };
            if may_be_there {
                gaps.push(Gap::UnknownHome(volume.clone()));
            }
        }
        gaps
    }

    fn plan_all(&self) -> Plan {
        self.plan_within(&LocalInputs::default(), usize::MAX)
    }
}
