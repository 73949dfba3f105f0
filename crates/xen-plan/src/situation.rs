//! What all hosts of the cluster know: its nodes, the enrolled domains, and the holder of each domain's lock.

use std::cell::LazyCell;
use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use nines_proto::ctl::{KeyEntry, LockState, Member, MemberState, Role, Status};
use nines_proto::records::Keyed;
use nines_proto::records::copies::{Copy, Record, Single};
use nines_proto::records::daemons::{Daemons, Trouble};
use nines_proto::records::domain_lock::held;
use nines_proto::records::groups::Group;
use nines_proto::records::mirrors::{Mirror, Stored, whole_name};
use nines_proto::records::outages::Ledger;
use nines_proto::records::reach::Views;
use nines_proto::records::{
    Enrolment, Maintenance, NoTwin, Plan, Report, Saved, Scrub, Twin, Wanted, hosts_by_owner, keys,
};
use serde::de::DeserializeOwned;

use crate::Fencing;

/// A node of cluster.conf.
#[derive(Debug, Clone, PartialEq)]
pub struct Node {
    pub id: u64,
    pub state: MemberState,
    /// Since when the node is in this state, in seconds since 1970.
    pub since: Option<u64>,
    /// The id of the host's boot. Empty if it is not known.
    pub boot: String,
    /// Whether this host has reached the node at some time since its cluster-join has started.
    pub met: bool,
    /// What the node's keeper has reported. None: no keeper has ever run there.
    pub report: Option<Keyed<Report>>,
    pub maintenance: Option<Keyed<Maintenance>>,
    /// Its daemons that do not work, or have just been restarted, by their names.
    pub daemons: BTreeMap<String, Trouble>,
}

impl Node {
    fn read(member: &Member, entries: &[KeyEntry]) -> Self {
        Self {
            id: member.id,
            state: member.state,
            since: member.since,
            boot: member.boot.clone(),
            met: member.links.is_empty() || member.links.iter().any(|link| link.up || link.since.is_some()),
            report: None,
            maintenance: None,
            daemons: Daemons::of(member, entries),
        }
    }

    #[must_use]
    pub fn is_in_maintenance(&self) -> bool {
        self.maintenance.as_ref().is_some_and(|maintenance| maintenance.value.on)
    }
}

/// The host that has a domain's lock.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Holder {
    pub node: String,
    /// When the host got the lock, in seconds since 1970.
    pub since: u64,
    /// The lock is offered to another host: the domain is moving.
    pub moving: bool,
}

/// A snapshot of the cluster, read from the status, the keys and the locks of cluster-join. All decisions are made from it.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct Situation {
    /// This host's name.
    pub node: String,
    pub quorate: bool,
    /// Whether a majority would be left after the loss of a voter.
    pub has_spare_vote: bool,
    /// Whether the cluster is a pair: each of two voters continues alone after it has fenced the other.
    pub is_pair: bool,
    /// The nodes that vote now, members or not.
    pub voters: BTreeSet<String>,
    pub witnesses: BTreeSet<String>,
    /// The hosts that could take over the vote of a node that shuts down, provided that they have a guest.
    pub possible_heirs: BTreeSet<String>,
    /// Empty until [`Self::learn_fencing`].
    pub fencing: Fencing,
    pub nodes: BTreeMap<String, Node>,
    /// The enrolled domains.
    pub domains: BTreeMap<String, Keyed<Enrolment>>,
    /// The outages of enrolled domains. A domain that has not run since it was enrolled is missing here.
    pub ledgers: BTreeMap<String, Keyed<Ledger>>,
    /// The lock holder of each domain that is locked, enrolled or not.
    pub held: BTreeMap<String, Holder>,
    /// The destination of each domain that is moving.
    pub destinations: BTreeMap<String, String>,
    /// The domains whose memory is in a file, enrolled or not.
    pub saved: BTreeMap<String, Saved>,
    /// The copies of each domain's data, if the domain has several.
    pub copies: BTreeMap<String, Vec<Copy>>,
    /// The volumes of each domain that its guest does not mirror. The legs of those that the host mirrors are in `copies`.
    pub singles: BTreeMap<String, Vec<Single>>,
    /// The legs of each volume that its host mirrors and no running domain has, by its name: VG/LV.
    pub loose: BTreeMap<String, Vec<Copy>>,
    /// The paused twins that could take the places of their guests.
    pub twins: BTreeMap<String, Twin>,
    /// Why xen-standby could not give a domain its twin.
    pub twinless: BTreeMap<String, NoTwin>,
    /// The result of each domain's last scrub.
    pub scrubs: BTreeMap<String, Scrub>,
    /// The clustered volume groups, by their ids.
    pub groups: BTreeMap<String, Group>,
    /// Which disks each host reads, by the id of the group.
    pub reach: BTreeMap<String, Views>,
    /// Which host is to start which domain.
    pub plan: Keyed<Plan>,
    /// Keys of nodes that are not in cluster.conf any more, and of domains that are not enrolled, with their revisions.
    pub strays: Vec<(String, u64)>,
    pub unreadable: Vec<UnreadableKey>,
}

/// A key whose value cannot be read. A later version may have written it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct UnreadableKey {
    pub key: String,
    /// The parser's message.
    pub error: String,
}

impl fmt::Display for UnreadableKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}: cannot be read: {}", self.key, self.error)
    }
}

/// Parses the entry's value into `map`. Unlike [`Situation::parse`], this silently skips a value that cannot be read.
fn insert_if_readable<T: DeserializeOwned>(map: &mut BTreeMap<String, T>, name: &str, entry: &KeyEntry) {
    if let Ok(value) = serde_json::from_str(&entry.value) {
        map.insert(name.to_owned(), value);
    }
}

impl Situation {
    /// Builds the situation from the answers of cluster-join. `entries` are those of [`nines_proto::records::snapshot`].
    #[must_use]
    pub fn read(status: &Status, entries: &[KeyEntry], locks: &[LockState]) -> Self {
        // The daemon counts the vote of a node that has left for as long as its last message is fresh.
        let staying = status.members.iter().filter(|it| it.role == Role::Voter && it.state == MemberState::Member);
        let mut situation = Self {
            node: status.node.clone(),
            quorate: status.quorate,
            has_spare_vote: staying.count().min(status.votes as usize) > status.votes_needed as usize,
            is_pair: status.pair,
            voters: status.members.iter().filter(|it| it.role == Role::Voter).map(|it| it.name.clone()).collect(),
            possible_heirs: crate::forecast::possible_heirs(status),
            witnesses: status.members.iter().filter(|it| it.witness).map(|it| it.name.clone()).collect(),
            nodes: status.members.iter().map(|member| (member.name.clone(), Node::read(member, entries))).collect(),
            ..Self::default()
        };

        let mirrors = situation.read_mirrors(entries);
        for entry in entries {
            situation.add(entry, &mirrors);
        }
        situation.name_hosts_of_disks(status, entries);
        situation.reach = Views::all(status, entries, |id| situation.groups.get(id));
        situation.add_locks(locks);
        situation.find_loose(&mirrors);
        situation.find_strays(entries);
        situation
    }

    fn read_mirrors(&mut self, entries: &[KeyEntry]) -> Vec<Stored> {
        let mut mirrors = Vec::new();
        for entry in entries {
            if let Some(id) = entry.key.strip_prefix(keys::MIRRORS)
                && let Some(mirror) = self.parse::<Mirror>(entry)
            {
                mirrors.push(Stored { id: id.into(), revision: entry.revision, mirror });
            }
        }
        mirrors
    }

    /// vg-keeper records an AoE address if the disk's host has not reported its NICs yet. This puts the host in its place.
    fn name_hosts_of_disks(&mut self, status: &Status, entries: &[KeyEntry]) {
        let hosts = LazyCell::new(|| hosts_by_owner(status, entries));
        for group in self.groups.values_mut() {
            for (owner, space) in std::mem::take(&mut group.hosts) {
                let host = hosts.get(&owner).cloned().unwrap_or(owner);
                group.hosts.entry(host).or_default().add(space);
            }
        }
        let of_copies = self.copies.values_mut().flatten().map(|copy| &mut copy.home);
        let of_singles = self.singles.values_mut().flatten().map(|single| &mut single.home);
        for home in of_copies.chain(of_singles) {
            if !self.nodes.contains_key(home)
                && let Some(host) = hosts.get(home)
            {
                home.clone_from(host);
            }
        }
    }

    fn add_locks(&mut self, locks: &[LockState]) {
        for (domain, holder) in locks.iter().filter_map(held) {
            if let Some((to, _)) = &holder.offered_to {
                self.destinations.insert(domain.to_owned(), to.clone());
            }
            let holder = Holder { node: holder.node.clone(), since: holder.since, moving: holder.offered_to.is_some() };
            self.held.insert(domain.to_owned(), holder);
        }
    }

    /// Fills [`Self::loose`].
    fn find_loose(&mut self, mirrors: &[Stored]) {
        let singles = self.held.keys().filter_map(|domain| self.singles.get(domain)).flatten();
        let used: BTreeSet<_> = singles.map(|single| &single.id).collect();
        for Stored { mirror, .. } in mirrors.iter().filter(|stored| !used.contains(&stored.id)) {
            let Some(first) = mirror.legs.first() else { continue };
            let legs = mirror.legs.iter().map(|leg| leg.copy.clone()).collect();
            self.loose.insert(whole_name(&first.copy.volume).to_owned(), legs);
        }
    }

    /// Adds the keys of former domains to [`Self::strays`].
    fn find_strays(&mut self, entries: &[KeyEntry]) {
        for (name, ledger) in &self.ledgers {
            if !self.domains.contains_key(name) {
                self.strays.push((keys::outages(name), ledger.revision));
            }
        }
        for entry in entries {
            if let Some(name) = entry.key.strip_prefix(keys::SCRUBS)
                && !self.copies.contains_key(name)
            {
                self.strays.push((entry.key.clone(), entry.revision));
            }
        }
        for entry in entries {
            if let Some(name) = entry.key.strip_prefix(keys::TWINS)
                && !self.held.contains_key(name)
                && self.wanted(name).is_none()
            {
                self.strays.push((entry.key.clone(), entry.revision));
            }
        }
    }

    fn add(&mut self, entry: &KeyEntry, mirrors: &[Stored]) {
        let key = entry.key.as_str();
        let revision = entry.revision;
        if key == keys::PLAN {
            self.plan = Keyed { revision, value: self.parse(entry).unwrap_or_default() };
        } else if let Some(name) = key.strip_prefix(keys::DOMAIN) {
            if let Some(value) = self.parse(entry) {
                self.domains.insert(name.to_owned(), Keyed { revision, value });
            }
        } else if let Some(name) = key.strip_prefix(keys::OUTAGES) {
            if let Some(value) = self.parse(entry) {
                self.ledgers.insert(name.to_owned(), Keyed { revision, value });
            }
        } else if let Some(name) = key.strip_prefix(keys::SAVED) {
            if let Some(value) = self.parse(entry) {
                self.saved.insert(name.to_owned(), value);
            }
        } else if let Some(name) = key.strip_prefix(keys::COPIES) {
            let record = self.parse::<Record>(entry).unwrap_or_default();
            self.copies.insert(name.to_owned(), record.with_legs(mirrors).copies);
            self.singles.insert(name.to_owned(), record.singles);
        } else if let Some(name) = key.strip_prefix(keys::TWINS) {
            insert_if_readable(&mut self.twins, name, entry);
        } else if let Some(name) = key.strip_prefix(keys::NO_TWIN) {
            insert_if_readable(&mut self.twinless, name, entry);
        } else if let Some(name) = key.strip_prefix(keys::SCRUBS) {
            insert_if_readable(&mut self.scrubs, name, entry);
        } else if let Some(id) = key.strip_prefix(keys::GROUPS) {
            insert_if_readable(&mut self.groups, id, entry);
        } else if let Some(name) = key.strip_prefix(keys::HOST) {
            let value = self.parse::<Report>(entry).unwrap_or_default().without_outdated();
            match self.nodes.get_mut(name) {
                Some(node) => node.report = Some(Keyed { revision, value }),
                None => self.strays.push((key.to_owned(), revision)),
            }
        } else if let Some(name) = key.strip_prefix(keys::MAINTENANCE) {
            // If a host's maintenance key cannot be read, assume maintenance, so that nothing starts there.
            let value = self.parse(entry).unwrap_or_else(|| Maintenance { on: true, ..Maintenance::default() });
            match self.nodes.get_mut(name) {
                Some(node) => node.maintenance = Some(Keyed { revision, value }),
                None => self.strays.push((key.to_owned(), revision)),
            }
        } else if let Some(name) = key.strip_prefix(keys::DENIALS).or_else(|| key.strip_prefix(keys::REACH))
            && !self.nodes.contains_key(name)
        {
            self.strays.push((key.to_owned(), revision));
        }
    }

    /// `None`: the value cannot be read, which is noted in [`Self::unreadable`].
    fn parse<T: DeserializeOwned>(&mut self, entry: &KeyEntry) -> Option<T> {
        match serde_json::from_str(&entry.value) {
            Ok(value) => Some(value),
            Err(error) => {
                self.unreadable.push(UnreadableKey { key: entry.key.clone(), error: error.to_string() });
                None
            }
        }
    }

    /// Whether the key is there and cannot be read.
    pub(crate) fn is_unreadable(&self, key: &str) -> bool {
        self.unreadable.iter().any(|unreadable| unreadable.key == key)
    }

    /// Whether `node` has joined the cluster and answers.
    #[must_use]
    pub fn is_member(&self, node: &str) -> bool {
        self.nodes.get(node).is_some_and(|node| node.state == MemberState::Member)
    }

    #[must_use]
    pub fn is_in_maintenance(&self, node: &str) -> bool {
        self.nodes.get(node).is_some_and(Node::is_in_maintenance)
    }

    /// The last report of the node's keeper.
    #[must_use]
    pub fn report(&self, node: &str) -> Option<&Report> {
        Some(&self.nodes.get(node)?.report.as_ref()?.value)
    }

    /// The last report of this host's keeper, or of the keeper before it, if that is from the host's present boot.
    #[must_use]
    pub fn own_report(&self) -> Option<&Report> {
        let node = self.nodes.get(&self.node)?;
        if node.has_report_of_former_boot() { None } else { self.report(&self.node) }
    }

    /// Whether `node` has the lock of `domain`.
    #[must_use]
    pub fn is_on(&self, domain: &str, node: &str) -> bool {
        self.held.get(domain).is_some_and(|holder| holder.node == node)
    }

    /// Whether a copy of the domain's data is on the disks of `node`. `current` says whether to look for a current copy
    /// or an old one.
    #[must_use]
    pub fn has_copy(&self, domain: &str, node: &str, current: bool) -> bool {
        let mut copies = self.copies.get(domain).into_iter().flatten();
        copies.any(|copy| copy.is_in_sync() == current && copy.home == node)
    }

    /// Whether some of the domain's data is known to be only on the disks of `node`.
    #[must_use]
    pub fn needs_disks_of(&self, domain: &str, node: &str) -> bool {
        let current = || self.copies.get(domain).into_iter().flatten().filter(|copy| copy.is_in_sync());
        let is_last = |copy: &Copy| current().all(|other| other.array != copy.array || other.home == node);
        current().any(is_last) || self.unmirrored(domain).any(|single| single.home == node)
    }

    /// The volumes of the domain that neither its guest nor its host mirrors.
    pub fn unmirrored<'a>(&'a self, domain: &str) -> impl Iterator<Item = &'a Single> + use<'a> {
        let copies = self.copies.get(domain).map_or(&[][..], Vec::as_slice);
        let singles = self.singles.get(domain).into_iter().flatten();
        singles.filter(move |single| copies.iter().all(|copy| copy.array != single.id))
    }

    /// The volume name that vg-tool uses for a copy: the half itself, or the mirrored volume that the leg belongs to.
    #[must_use]
    pub fn volume_of<'a>(&'a self, domain: &str, copy: &'a Copy) -> &'a str {
        let mut singles = self.singles.get(domain).into_iter().flatten();
        singles.find(|single| single.id == copy.array).map_or(&copy.volume, |single| &single.volume)
    }

    /// Since when a mirror of the domain has had only one copy in sync. `None`: all its mirrors have more.
    #[must_use]
    pub fn on_one_copy_since(&self, domain: &str) -> Option<u64> {
        let copies = self.copies.get(domain)?;
        let is_left = |stale: &&Copy| copies.iter().filter(|it| it.is_in_sync() && it.array == stale.array).count() < 2;
        copies.iter().filter(|copy| !copy.is_in_sync()).filter(is_left).map(|copy| copy.since).max()
    }

    /// A bridge that the domain needs, and that has no link on `node`, or whose packets its firewall drops.
    #[must_use]
    pub fn unplugged<'a>(&self, enrolment: &'a Enrolment, node: &str) -> Option<&'a str> {
        let report = self.report(node)?;
        enrolment.bridges().find(|bridge| report.unplugged.contains(*bridge) || report.drops_packets_of(bridge))
    }

    /// The enrolment of a domain that is to run. `None`: the domain is not to run, or not enrolled.
    #[must_use]
    pub fn wanted(&self, domain: &str) -> Option<&Enrolment> {
        self.domains.get(domain).map(|keyed| &keyed.value).filter(|enrolment| enrolment.state == Wanted::Up)
    }

    /// The record of a domain that is saved and should stay saved. A restore first sets an enrolled domain to `Up`.
    #[must_use]
    pub fn stays_saved(&self, domain: &str) -> Option<&Saved> {
        if self.wanted(domain).is_some() { None } else { self.saved.get(domain) }
    }

    /// Whether `stop` or `restart` waits for the end of the domain's present run.
    #[must_use]
    pub fn is_asked_to_end(&self, name: &str) -> bool {
        let Some(holder) = self.held.get(name) else { return false };
        // The request names the run by the time at which its lock was taken.
        self.domains.get(name).is_some_and(|enrolled| enrolled.value.asked == Some(holder.since))
    }

    /// The domains that should run, but whose lock no host holds.
    pub fn waiting(&self) -> impl Iterator<Item = (&str, &Enrolment)> {
        let names = self.domains.keys().filter(|name| !self.held.contains_key(*name));
        names.filter_map(|name| self.wanted(name).map(|enrolment| (name.as_str(), enrolment)))
    }

    /// A hash of all that enrolled domains need of their hosts. It changes when these needs change.
    #[must_use]
    pub fn needs_hash(&self) -> u32 {
        let needs = self.domains.values().flat_map(|enrolled| &enrolled.value.needs);
        let needs: BTreeSet<_> = needs.map(|need| (need.kind.as_str(), need.name.as_str())).collect();
        // FNV-1a, which gives the same number in every version of this program.
        let bytes = needs.iter().flat_map(|(kind, name)| [kind.as_bytes(), b"\0", name.as_bytes(), b"\0"]).flatten();
        bytes.fold(0x811c_9dc5, |hash: u32, byte| (hash ^ u32::from(*byte)).wrapping_mul(0x0100_0193))
    }

    /// Whether the keepers of all other members have checked the needs of all domains that are enrolled now.
    #[must_use]
    pub fn is_checked(&self) -> bool {
        let mark = self.needs_hash();
        let others = self.nodes.iter().filter(|(name, node)| **name != self.node && node.state == MemberState::Member);
        others.filter_map(|(_, node)| node.report.as_ref()).all(|report| report.value.checked == mark)
    }

    /// Whether this host's keeper writes the plan. It also does the other jobs that one keeper does for all.
    pub(crate) fn is_first_planner(&self) -> bool {
        self.planners().first() == Some(&self.node.as_str())
    }

    /// The hosts whose keepers take part in planning, in the order of their ids. The first one writes the plan.
    pub(crate) fn planners(&self) -> Vec<&str> {
        let works = |(name, node): &(&String, &Node)| {
            let reported = node.report.as_ref().map(|report| report.revision);
            node.state == MemberState::Member
                && reported.is_some()
                && !node.has_lost_keeper()
                && self.plan.value.silent.get(*name).copied() != reported
        };
        let mut nodes: Vec<_> = self.nodes.iter().filter(works).map(|(name, node)| (node.id, name.as_str())).collect();
        nodes.sort_unstable();
        nodes.into_iter().map(|(_, name)| name).collect()
    }
}
