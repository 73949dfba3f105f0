//! vg-keeper's cache of the cluster state: this host's domains, their copies, and which records may be out of date.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::OnceLock;

use nines_proto::ctl::{KeyEntry, LockState, MemberState, Status};
use nines_proto::records::copies::{Copy, Entry, Record, State};
use nines_proto::records::domain_lock;
use nines_proto::records::groups::{Group, group_of};
use nines_proto::records::keys;
use nines_proto::records::mirrors::Stored;
use nines_proto::records::unreadable::Unreadable;
use nines_proto::records::{Enrolment, Plan, Wanted, hosts_by_owner, vacated};

use crate::decide::gates::Domain;

/// The part of the cluster state that vg-keeper needs.
#[derive(Debug, Default)]
pub struct Known {
    /// This host's domains.
    pub domains: Vec<Domain>,
    /// The domains of this host that are migrating away: their lock is offered to another host.
    pub leaving: BTreeSet<String>,
    /// The records of all host-mirrored volumes, no matter on which host they are active.
    pub mirrors: Vec<Stored>,
    /// Hosts in maintenance that run no domain any more.
    pub vacated: BTreeSet<String>,
    /// Hosts that were fenced and have not joined again.
    pub fenced: BTreeSet<String>,
    /// Hosts that are silent and not fenced.
    pub lost: BTreeSet<String>,
    /// Hosts that have joined and answer.
    pub members: BTreeSet<String>,
    /// This host's name.
    pub node: String,
    /// The host's name for each name or MAC address by which a transport knows a host, see [`transport::Disk::owner`].
    pub owners: BTreeMap<String, String>,
    /// The recorded bad sectors, by the id of the volume.
    pub unreadable: BTreeMap<String, Unreadable>,
    /// The hosts whose disks a resync reads or writes.
    pub copying: BTreeSet<String>,
    /// The ids of the groups in which vg-tool copies data.
    pub moving: BTreeSet<String>,
    /// The revision of the last change of any group.
    pub groups_changed: u64,
    /// A failover is under way, or will be when a lost host is fenced.
    pub awaits_starts: bool,
    /// An index for [`Self::mirrors_with`]: for the id of each sub-volume, the positions in `mirrors` of the records
    /// that have it. Each round looks every gate up several times. The index is made at the first lookup, and stays
    /// right because vg-keeper adds no sub-volume to a record.
    pub parts: OnceLock<HashMap<String, Vec<usize>>>,
}

impl Known {
    /// Picks out what vg-keeper needs. `entries` are the keys that begin with [`nines_proto::records::keys::XEN`]. Also
    /// returns an error message for each record that cannot be understood.
    ///
    /// The locks must have been read last, so that they are at least as new as the records. Otherwise this host could
    /// treat a domain that has just migrated away as its own, and overwrite the record that the destination has
    /// written.
    #[must_use]
    pub fn read(status: &Status, entries: &[KeyEntry], locks: &[LockState]) -> (Self, Vec<String>) {
        let mut broken = Vec::new();
        let mut records = Vec::new();
        for entry in entries.iter().filter(|entry| entry.key.starts_with(keys::COPIES)) {
            match Entry::read(entry) {
                Ok(record) => records.push(record),
                Err(why) => broken.push(why),
            }
        }
        let mut mirrors = Vec::new();
        for stored in entries.iter().filter_map(Stored::read) {
            match stored {
                Ok(stored) => mirrors.push(stored),
                Err(why) => broken.push(why),
            }
        }

        let copying = copying_hosts(&records, &mirrors, locks);
        let own_domains = own_domains(locks, &status.node);
        let domains = records.into_iter().filter_map(|entry| {
            let generation = *own_domains.get(entry.domain.as_str())?;
            Some(Domain { entry, generation })
        });
        let hosts = |state| -> BTreeSet<_> {
            status.members.iter().filter(|it| it.state == state).map(|it| it.name.clone()).collect()
        };
        let lost = hosts(MemberState::Lost);
        let groups = entries.iter().filter(|entry| entry.key.starts_with(keys::GROUPS));
        let known = Self {
            domains: domains.collect(),
            leaving: leaving(locks, &status.node),
            mirrors,
            vacated: vacated(status, entries, locks),
            fenced: hosts(MemberState::Fenced),
            members: hosts(MemberState::Member),
            node: status.node.clone(),
            owners: hosts_by_owner(status, entries),
            unreadable: Unreadable::all(entries),
            copying,
            moving: moving_groups(entries),
            groups_changed: groups.map(|entry| entry.revision).max().unwrap_or(0),
            awaits_starts: awaits_starts(&status.node, entries, locks, &lost),
            lost,
            parts: OnceLock::new(),
        };
        (known, broken)
    }

    /// The half or the leg with this id.
    #[must_use]
    pub fn copy(&self, id: &str) -> Option<&Copy> {
        let legs = self.mirrors_with(id).flat_map(|stored| &stored.mirror.legs).map(|leg| &leg.copy);
        self.domains.iter().flat_map(|domain| &domain.entry.record.copies).chain(legs).find(|copy| copy.id == id)
    }

    /// Whether this part's disk may have lost writes that the mirror believes in, so that its gate must stay closed until
    /// it has left the mirror. A stale leg counts as written, and is replaced after a crash, only once it has progress.
    #[must_use]
    pub fn must_leave(&self, id: &str) -> bool {
        let mut mirrors = self.mirrors_with(id).map(|stored| &stored.mirror).filter(|mirror| mirror.has_current());
        let leg = mirrors.find_map(|mirror| mirror.legs.iter().find(|leg| leg.parts().any(|part| part == id)));
        let is_stale_without_progress = leg.is_some_and(|leg| !leg.copy.is_in_sync() && leg.copy.fill.is_none());
        is_stale_without_progress || self.copy(id).is_some_and(|copy| copy.state == State::Replaced)
    }

    /// The other copies in sync of the same data.
    pub fn partners<'a>(&'a self, id: &'a str) -> impl Iterator<Item = &'a Copy> {
        let halves = self.domains.iter().map(|domain| &domain.entry.record);
        let halves = halves.filter_map(move |record| Some(record.partners(record.copy(id)?))).flatten();
        let mirrors =
            self.mirrors_with(id).filter(move |stored| stored.mirror.legs.iter().any(|leg| leg.copy.id == id));
        let legs = mirrors.flat_map(|stored| &stored.mirror.legs).map(|leg| &leg.copy);
        halves.chain(legs.filter(move |leg| leg.is_in_sync() && leg.id != id))
    }

    /// Whether a resync or a move may keep the disks of this copy busy. A scrub gives way to guests, and can last for days.
    #[must_use]
    pub fn is_copying(&self, copy: &Copy) -> bool {
        self.copying.contains(&copy.home) || self.moving.contains(group_of(&copy.id))
    }

    /// Whether the volume `id` belongs to a domain of this host that is not about to leave.
    #[must_use]
    pub fn is_needed(&self, id: &str) -> bool {
        self.domains.iter().any(|domain| domain.entry.record.has(id) && !self.leaving.contains(&domain.entry.domain))
    }

    /// The records of the host-mirrored volumes that contain the sub-volume `id` (a leg, its metadata, or the log).
    pub fn mirrors_with<'a>(&'a self, id: &str) -> impl Iterator<Item = &'a Stored> {
        let index = self.parts.get_or_init(|| index_by_part(&self.mirrors));
        let mirrors = index.get(id).into_iter().flatten().filter_map(|at| self.mirrors.get(*at));
        mirrors.filter(move |stored| stored.mirror.parts().any(|part| part == id))
    }

    /// Whether the host is lost or fenced.
    #[must_use]
    pub fn is_away(&self, host: &str) -> bool {
        self.lost.contains(host) || self.fenced.contains(host)
    }

    /// The host that has all these disks. Each disk is given by its owner (see [`transport::Disk::owner`]), or as `None` if
    /// this host has it. The name is empty if the disks are in several hosts. `None`: nothing is known yet.
    #[must_use]
    pub fn home<'a>(&'a self, disks: &'a [Option<String>]) -> Option<&'a str> {
        let home = |disk: &'a Option<String>| match disk {
            None => &self.node,
            // If no host of the cluster has this address, the address itself stands for the unknown host.
            Some(owner) => self.owners.get(owner).unwrap_or(owner),
        };
        let first = home(disks.first()?);
        if disks.iter().any(|disk| home(disk).is_empty()) {
            return None;
        }
        Some(if disks.iter().all(|disk| home(disk) == first) { first.as_str() } else { "" })
    }
}

fn index_by_part(mirrors: &[Stored]) -> HashMap<String, Vec<usize>> {
    let mut index = HashMap::<_, Vec<_>>::new();
    for (at, stored) in mirrors.iter().enumerate() {
        for part in stored.mirror.parts() {
            index.entry(part.clone()).or_default().push(at);
        }
    }
    index
}

/// The ids of the groups in which vg-tool copies data.
fn moving_groups(entries: &[KeyEntry]) -> BTreeSet<String> {
    let groups = entries.iter().filter_map(|entry| Some((entry.key.strip_prefix(keys::GROUPS)?, &entry.value)));
    let moving = groups.filter(|(_, value)| serde_json::from_str::<Group>(value).is_ok_and(|group| group.is_copying()));
    moving.map(|(id, _)| id.to_owned()).collect()
}

/// The domains whose locks the host `node` has offered to another host.
fn leaving(locks: &[LockState], node: &str) -> BTreeSet<String> {
    let held = locks.iter().filter_map(domain_lock::held);
    let offered = held.filter(|(_, holder)| holder.offered_to.is_some() && holder.node == node);
    offered.map(|(domain, _)| domain.to_owned()).collect()
}

/// Whether a domain that should run does not, or the plan has a start for the host `node`.
fn awaits_starts(node: &str, entries: &[KeyEntry], locks: &[LockState], lost: &BTreeSet<String>) -> bool {
    let held = locks.iter().filter_map(domain_lock::held).filter(|(_, holder)| !lost.contains(&holder.node));
    let running: BTreeSet<_> = held.map(|(domain, _)| domain).collect();
    entries.iter().any(|KeyEntry { key, value, .. }| match key.strip_prefix(keys::DOMAIN) {
        Some(name) => {
            !running.contains(name) && serde_json::from_str::<Enrolment>(value).is_ok_and(|it| it.state == Wanted::Up)
        }
        None => {
            key == keys::PLAN
                && serde_json::from_str::<Plan>(value).is_ok_and(|it| it.starts.values().any(|it| it == node))
        }
    })
}

/// The hosts whose disks the resync of a running domain or of an active mirror reads or writes.
fn copying_hosts(domains: &[Entry], mirrors: &[Stored], locks: &[LockState]) -> BTreeSet<String> {
    let running: BTreeSet<_> = locks.iter().filter_map(domain_lock::held).map(|(domain, _)| domain).collect();
    let granted: BTreeSet<_> = locks.iter().filter(|it| !it.granted.is_empty()).map(|it| &*it.resource).collect();
    let mut hosts = BTreeSet::new();
    for entry in domains.iter().filter(|entry| running.contains(entry.domain.as_str())) {
        hosts.extend(resyncing_hosts(entry.record.copies.iter()));
    }
    for stored in mirrors.iter().filter(|stored| granted.contains(&*stored.id)) {
        hosts.extend(resyncing_hosts(stored.mirror.legs.iter().map(|leg| &leg.copy)));
    }
    hosts
}

/// The hosts of these copies, if one of them is being resynced.
fn resyncing_hosts<'a>(copies: impl Iterator<Item = &'a Copy> + Clone) -> Vec<String> {
    let is_resyncing = copies.clone().any(|copy| copy.fill.is_some() || copy.state.is_settling());
    if is_resyncing { copies.map(|copy| copy.home.clone()).collect() } else { Vec::new() }
}

/// The domains whose locks the host `node` holds, with the generation of each lock.
fn own_domains<'a>(locks: &'a [LockState], node: &str) -> BTreeMap<&'a str, u64> {
    let held = locks.iter().filter_map(domain_lock::held).filter(|(_, holder)| holder.node == node);
    held.map(|(domain, holder)| (domain, holder.generation)).collect()
}

/// The last known state of the cluster, and the records that may have changed since.
#[derive(Debug, Default)]
pub struct View {
    /// The state that was last read with quorum.
    pub known: Known,
    /// Domains whose cached record may be out of date. The cluster's record may list fewer in-sync copies than the
    /// cached record, but never additional ones.
    pub unsure: Vec<Domain>,
    pub quorate: bool,
}

impl View {
    /// Stores a newly read state. Without quorum, the previous state stays, and no record can be written.
    pub fn learn(&mut self, known: Known, quorate: bool) {
        if quorate {
            self.known = known;
            self.unsure.clear();
        } else {
            let is_new = |new: &Domain| {
                let mut all = self.known.domains.iter().chain(&self.unsure);
                all.all(|old| old.entry.domain != new.entry.domain)
            };
            let new: Vec<_> = known.domains.into_iter().filter(is_new).collect();
            self.unsure.extend(new);
        }
        self.quorate = quorate;
    }

    /// The record of one of this host's domains.
    #[must_use]
    pub fn entry(&self, domain: &str) -> Option<&Entry> {
        self.known.domains.iter().map(|known| &known.entry).find(|entry| entry.domain == domain)
    }

    /// Notes that the cluster has accepted this record.
    pub fn recorded(&mut self, entry: Entry) {
        if let Some(known) = self.known.domains.iter_mut().find(|known| known.entry.domain == entry.domain) {
            known.entry = entry;
        }
    }

    /// Notes that a write of this record has failed. The cluster may still have applied it, if the answer was lost.
    pub fn doubt(&mut self, domain: &str, record: &Record) {
        let position = self.known.domains.iter().position(|known| known.entry.domain == domain);
        let Some(position) = position else { return };
        let mut known = self.known.domains.remove(position);
        for copy in &mut known.entry.record.copies {
            if let Some(new) = record.copy(&copy.id).filter(|new| new.is_in_sync()) {
                copy.state = new.state;
            }
        }
        self.unsure.push(known);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use nines_proto::ctl::{LockHolder, Mode};

    #[test]
    fn a_volume_is_at_home_where_all_its_disks_are() {
        let owner = |number: u32| Some(format!("52540005020{number}"));
        let owners = BTreeMap::from([(owner(1).unwrap(), "n2".to_owned()), (owner(2).unwrap(), "n2".to_owned())]);
        let known = Known { node: "n1".into(), owners, ..Known::default() };
        assert_eq!(known.home(&[None]), Some("n1"));
        assert_eq!(known.home(&[owner(1), owner(2)]), Some("n2"));
        assert_eq!(known.home(&[owner(3)]), owner(3).as_deref(), "a host that is no member");
        for several in [[None, owner(1)], [owner(1), owner(3)]] {
            assert_eq!(known.home(&several), Some(""), "{several:?}");
        }
        assert_eq!(known.home(&[]), None);
        assert_eq!(Known::default().home(&[None]), None);
    }

    #[test]
    fn a_domain_is_here_only_if_its_lock_belongs_to_this_host_and_not_to_a_program() {
        let lock = |domain: &str, node: &str, sticky: bool| {
            let node = node.to_owned();
            let mode = Mode::Ex;
            let session = None;
            let note = String::new();
            let holder = LockHolder { node, mode, generation: 4, since: 0, sticky, session, offered_to: None, note };
            LockState { resource: domain_lock::resource(domain), granted: vec![holder], waiting: Vec::new() }
        };
        let locks = [lock("web", "n1", true), lock("db", "n2", true), lock("taken-by-clvm-lock", "n1", false)];
        assert_eq!(own_domains(&locks, "n1"), BTreeMap::from([("web", 4)]));
    }
}
