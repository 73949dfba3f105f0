//! Chooses the host for one domain: rules out the hosts that cannot take it, and picks the best remaining host.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::fmt;

use nines_proto::ctl::MemberState;
use nines_proto::records::Enrolment;
use nines_proto::records::processor::Mismatch;

use crate::situation::Situation;

/// Why a host cannot take a domain.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Hindrance {
    /// The host is not a member of the cluster.
    Away(MemberState),
    /// xen-keeper has never run on the host.
    NoKeeper,
    /// The host's keeper did not begin to start the domains that were planned for it.
    Silent,
    Maintenance,
    /// xl does not answer on the host.
    NoXl,
    /// The host could not start this domain, for this reason.
    Refused(String),
    /// The host lacks something that each boot of the domain needs.
    Lacks(String),
    /// The running guest cannot continue on the host's CPU. A fresh boot there would work.
    Processor(Mismatch),
    /// The host has too little memory left. Both numbers are in MiB.
    NoRoom {
        needed: u64,
        free: u64,
    },
}

impl fmt::Display for Hindrance {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Away(MemberState::Lost) => f.write_str("is lost; what it runs starts elsewhere once it is fenced"),
            Self::Away(MemberState::Fenced) => f.write_str("was fenced and has not returned"),
            Self::Away(MemberState::Held) => f.write_str("is not let into the cluster: see cluster-stat"),
            Self::Away(MemberState::Absent | MemberState::Left | MemberState::Member) => {
                f.write_str("has not joined the cluster")
            }
            Self::NoKeeper => f.write_str("xen-keeper has not run there"),
            Self::Silent => f.write_str("its xen-keeper does not answer"),
            Self::Maintenance => f.write_str("is in maintenance"),
            Self::NoXl => f.write_str("starts no domains: xl does not answer"),
            Self::Refused(why) => write!(f, "could not start it: {why}"),
            Self::Lacks(what) => write!(f, "has no {what}"),
            Self::Processor(mismatch) => write!(f, "could start it, but it cannot move there: {mismatch}"),
            Self::NoRoom { needed, free } => write!(f, "has {free} MiB free, and the domain needs {needed} MiB"),
        }
    }
}

/// How well a host suits a domain. Earlier fields take priority over later ones.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Rank {
    /// The host misses a disk that may have data of the domain in sync.
    pub misses_data: bool,
    /// One of the domain's bridges has no link on the host.
    pub unplugged: bool,
    /// Starts have failed on the host, see [`Situation::fault`].
    pub faulty: bool,
    /// The host misses disks of the domain's groups that the other hosts reach, see [`Situation::reaches_fewer_disks_for`].
    pub reaches_fewer_disks: bool,
    /// How many domains on the host have an anti-affinity rule (`--apart`) with this domain.
    pub conflicts: usize,
    /// The position of the host in the domain's list of preferred hosts.
    pub preference: usize,
    /// No current copy of the domain's data is on the host's own disks.
    pub has_no_local_copy: bool,
}

/// A draft placement: which host would have each domain, and how much memory would be left on each host.
#[derive(Debug, Clone)]
pub struct Board<'a> {
    situation: &'a Situation,
    /// The memory that is left on each host, in MiB.
    room: BTreeMap<&'a str, u64>,
    /// The host of each domain.
    places: BTreeMap<&'a str, &'a str>,
    /// Anti-affinity in reverse: for each domain, the other domains that name it in `--apart`.
    apart: BTreeMap<&'a str, Vec<&'a str>>,
    /// The hosts whose keepers do not respond, as in [`nines_proto::records::Plan`].
    silent: &'a BTreeMap<String, u64>,
}

impl<'a> Board<'a> {
    /// Creates a placement with each domain on the host that holds its lock.
    #[must_use]
    pub fn new(situation: &'a Situation) -> Self {
        Self::with_silent(situation, &situation.plan.value.silent)
    }

    /// As [`Self::new`], with these silent hosts instead of those in the present plan.
    pub(crate) fn with_silent(situation: &'a Situation, silent: &'a BTreeMap<String, u64>) -> Self {
        let room = |name: &str| {
            let Some(report) = situation.report(name) else { return 0 };
            // A domain that ran smaller than enrolled was counted in the room at its full size. When it is gone, the
            // difference is not there.
            let gone = report.short.iter().filter(|(domain, _)| !situation.is_on(domain, name));
            gone.fold(report.room, |room, (_, lacked)| room.saturating_sub(*lacked))
        };
        let mut board = Self {
            situation,
            room: situation.nodes.keys().map(|name| (name.as_str(), room(name))).collect(),
            places: BTreeMap::new(),
            apart: BTreeMap::new(),
            silent,
        };

        for (name, enrolled) in &situation.domains {
            for other in &enrolled.value.apart {
                board.apart.entry(other).or_default().push(name);
            }
            if let Some(room) = situation.twins.get(name).and_then(|twin| board.room.get_mut(&*twin.host)) {
                *room = room.saturating_sub(enrolled.value.takes());
            }
            let Some(holder) = situation.held.get(name) else { continue };
            if situation.report(&holder.node).is_some_and(|report| report.strangers.contains(name)) {
                // The domain ran here before it was enrolled, so the reported room already excludes its memory.
                board.places.insert(name, &holder.node);
            } else {
                board.put(name, &enrolled.value, &holder.node);
            }
        }
        board
    }

    /// Also subtracts the memory of each moving domain from the room of its destination, which has reserved it.
    /// Ignores the moves away from the host `except`.
    pub(crate) fn with_arrivals(mut self, except: Option<&str>) -> Self {
        for (domain, to) in &self.situation.destinations {
            if let Some(enrolled) = self.situation.domains.get(domain)
                && let Some(room) = self.room.get_mut(to.as_str())
                && self.places.get(domain.as_str()).copied() != except
            {
                *room = room.saturating_sub(enrolled.value.takes());
            }
        }
        self
    }

    /// Places the domain on `node`, and subtracts its memory from that host's room.
    pub fn put(&mut self, domain: &'a str, enrolment: &Enrolment, node: &'a str) {
        self.places.insert(domain, node);
        if !self.situation.has_twin_on(domain, node)
            && let Some(room) = self.room.get_mut(node)
        {
            *room = room.saturating_sub(enrolment.takes());
        }
    }

    /// Removes the domain from the placement, and returns the host that it was on.
    pub(crate) fn take(&mut self, domain: &str, enrolment: &Enrolment) -> Option<&'a str> {
        let node = self.places.remove(domain)?;
        if !self.situation.has_twin_on(domain, node)
            && let Some(room) = self.room.get_mut(node)
        {
            *room = room.saturating_add(enrolment.takes());
        }
        Some(node)
    }

    /// How much memory is left on `node`, in MiB.
    #[must_use]
    pub fn free(&self, node: &str) -> u64 {
        self.room.get(node).copied().unwrap_or(0)
    }

    /// Why `node` cannot take the domain. `None`: it can.
    #[must_use]
    pub fn hindrance(&self, domain: &str, enrolment: &Enrolment, node: &str) -> Option<Hindrance> {
        let Some(host) = self.situation.nodes.get(node) else { return Some(Hindrance::Away(MemberState::Absent)) };
        if host.state != MemberState::Member {
            return Some(Hindrance::Away(host.state));
        }
        let Some(report) = &host.report else { return Some(Hindrance::NoKeeper) };
        if host.is_in_maintenance() {
            return Some(Hindrance::Maintenance);
        }
        if self.silent.get(node) == Some(&report.revision) {
            return Some(Hindrance::Silent);
        }

        let report = &report.value;
        if report.xl_fails {
            return Some(Hindrance::NoXl);
        }
        if let Some(refusal) = report.refused.get(domain) {
            return Some(Hindrance::Refused(refusal.why.clone()));
        }
        if let Some(need) = enrolment.needs.iter().find(|need| report.lacks.contains(need)) {
            return Some(Hindrance::Lacks(format!("{} {}", need.what, need.name)));
        }
        // Crashes are no reason to give a guest whatever another host has at the addresses of its PCI devices.
        let has_devices = || enrolment.prefer.iter().any(|host| host == node) || report.crash_loops.contains(domain);
        if enrolment.devices && !has_devices() && self.situation.has_crash_loop(domain) {
            return Some(Hindrance::Lacks("devices that are known to suit it: see --prefer".into()));
        }
        if let Some(mismatch) = self.situation.mismatch(domain, node) {
            return Some(Hindrance::Processor(mismatch));
        }
        let needed = enrolment.takes();
        let free = self.free(node);
        // A twin has the domain's memory already.
        let fits = needed <= free || self.situation.has_twin_on(domain, node);
        if fits { None } else { Some(Hindrance::NoRoom { needed, free }) }
    }

    /// Whether no host can take the domain, and on at least one host the only obstacle is too little memory.
    pub(crate) fn lacks_room(&self, domain: &str, enrolment: &Enrolment) -> bool {
        let mut hindrances = self.situation.nodes.keys().map(|node| self.hindrance(domain, enrolment, node));
        !self.situation.has_crash_loop(domain)
            && hindrances.clone().all(|hindrance| hindrance.is_some())
            && hindrances.any(|hindrance| matches!(hindrance, Some(Hindrance::NoRoom { .. })))
    }

    /// Why the hosts cannot take the domain, one text for each such host.
    #[must_use]
    pub fn hindrances(&self, domain: &str, enrolment: &Enrolment) -> Vec<String> {
        let describe = |node: &String| {
            let hindrance = self.hindrance(domain, enrolment, node)?;
            Some(format!("{node}: {hindrance}"))
        };
        self.situation.nodes.keys().filter_map(describe).collect()
    }

    /// The best host for the domain. Among hosts of equal rank, the most free memory wins, then the lowest id.
    #[must_use]
    pub fn choose(&self, domain: &str, enrolment: &Enrolment) -> Option<&'a str> {
        self.choose_except(domain, enrolment, |_| false)
    }

    /// As [`Self::choose`], without the hosts for which `is_out` is true.
    pub(crate) fn choose_except(
        &self,
        domain: &str,
        enrolment: &Enrolment,
        is_out: impl Fn(&str) -> bool,
    ) -> Option<&'a str> {
        let others = self.situation.nodes.iter().filter(|(name, _)| !is_out(name));
        let able = others.filter(|(name, _)| self.hindrance(domain, enrolment, name).is_none());
        let best =
            able.min_by_key(|(name, node)| (self.rank(domain, enrolment, name), Reverse(self.free(name)), node.id));
        best.map(|(name, _)| name.as_str())
    }

    /// How well `node` suits the domain, apart from its memory. The lowest rank is the best one.
    pub(crate) fn rank(&self, domain: &str, enrolment: &Enrolment, node: &str) -> Rank {
        let apart = self.apart.get(domain).into_iter().flatten().copied();
        let apart = apart.chain(enrolment.apart.iter().map(String::as_str));
        Rank {
            misses_data: self.situation.misses_data(domain, node),
            unplugged: self.situation.unplugged(enrolment, node).is_some(),
            faulty: self.situation.fault(node).is_some(),
            reaches_fewer_disks: self.situation.reaches_fewer_disks_for(domain, node),
            conflicts: apart.filter(|other| self.places.get(*other) == Some(&node)).count(),
            preference: enrolment.prefer.iter().position(|host| host == node).unwrap_or(usize::MAX),
            has_no_local_copy: !self.situation.has_copy(domain, node, true),
        }
    }
}
