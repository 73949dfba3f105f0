//! Reads what the running cluster has recorded about its nodes, disks and mirror copies. `replace` needs these records,
//! because a dead host cannot be asked which disks and which data it had.

use std::collections::{BTreeMap, BTreeSet};

use anyhow::Result;
use cluster_conf::Conf;
use nines_proto::ctl::{Client, Fences, KeyEntry, LockState, MemberState, Status};
use nines_proto::records::copies::{Copy, Entry};
use nines_proto::records::machine::Machine;
use nines_proto::records::mirrors::Stored;
use nines_proto::records::reach::Views;
use nines_proto::records::{self, Report, domain_lock, keys};

use crate::xml::Xml;

/// A guest that mirrors its volumes itself.
pub struct MirroringGuest<'a> {
    pub domain: &'a str,
    /// `None`: the guest does not run.
    pub host: Option<&'a str>,
}

pub struct Records {
    status: Status,
    locks: Vec<LockState>,
    fences: Fences,
    /// For each volume group, what the hosts have reported about its disks.
    views: BTreeMap<String, Views>,
    /// By the id of a disk, the node that has left it behind.
    former: BTreeMap<String, String>,
    /// As `views`, without the reports that former nodes have left.
    views_of_nodes: BTreeMap<String, Views>,
    entries: Vec<KeyEntry>,
    machines: Vec<KeyEntry>,
    domains: Vec<Entry>,
    /// The legs of each raid1, and the halves of each guest's own mirror.
    pub mirrors: Vec<Vec<Copy>>,
}

impl Records {
    pub fn read(conf: Option<&Conf>) -> Result<Self> {
        let former = conf.map(|conf| Xml::former_disks(&conf.text)).unwrap_or_default();
        let mut client = Client::connect(None)?;
        // This needs a majority, so what is read next is up to date too.
        let domains = Entry::all(&mut client)?;
        let (status, entries, locks) = records::snapshot(&mut client)?;

        let legs = entries.iter().filter_map(|entry| match Stored::read(entry) {
            Some(Ok(stored)) => Some(stored.mirror.legs),
            _ => None,
        });
        let mut mirrors: Vec<_> = legs.map(|legs| legs.into_iter().map(|leg| leg.copy).collect::<Vec<_>>()).collect();
        for halves in domains.iter().map(|entry| &entry.record.copies) {
            let arrays: BTreeSet<_> = halves.iter().map(|half| &half.array).collect();
            mirrors.extend(arrays.iter().map(|it| halves.iter().filter(|half| half.array == **it).cloned().collect()));
        }

        let is_of_node = |entry: &&KeyEntry| status.members.iter().any(|node| entry.key == keys::reach(&node.name));
        let of_nodes: Vec<_> = entries.iter().filter(is_of_node).cloned().collect();
        let views = Views::all(&status, &entries, |_| None);
        let views_of_nodes = Views::all(&status, &of_nodes, |_| None);

        let (_, machines) = client.last_seen_keys(keys::MACHINES)?;
        let fences = client.fences()?;
        Ok(Self { status, locks, fences, former, views, views_of_nodes, entries, machines, domains, mirrors })
    }

    pub fn state_of(&self, node: &str) -> Option<MemberState> {
        self.status.members.iter().find(|member| member.name == node).map(|member| member.state)
    }

    pub fn is_member(&self, node: &str) -> bool {
        self.state_of(node) == Some(MemberState::Member)
    }

    /// The Ethernet addresses that the node has last reported, without colons.
    pub fn macs_of(&self, node: &str) -> BTreeSet<String> {
        let entry = self.entries.iter().find(|entry| entry.key == keys::host(node));
        entry.and_then(|it| serde_json::from_str::<Report>(&it.value).ok()).unwrap_or_default().macs
    }

    /// The fingerprints of the fence methods that the node has brought from another machine.
    pub fn doubted_methods(&self, node: &str) -> BTreeSet<String> {
        let entry = self.machines.iter().find(|entry| entry.key == keys::machine(node));
        entry.and_then(|it| serde_json::from_str::<Machine>(&it.value).ok()).unwrap_or_default().doubted
    }

    pub fn is_being_fenced(&self, node: &str) -> bool {
        self.fences.pending.iter().any(|operation| operation.node == node)
    }

    pub fn has_locks(&self, node: &str) -> bool {
        self.locks.iter().flat_map(|lock| &lock.granted).any(|holder| holder.node == node)
    }

    /// The host that has reported the disk with this id as its own. It may be no node any more.
    pub fn host_of(&self, disk: &str) -> Option<&str> {
        let mut all = self.views_of_nodes.values().chain(self.views.values());
        all.find_map(|views| views.host_of(disk)).or_else(|| self.left_by(disk))
    }

    /// The replaced node that has had this disk, unless a node has it now.
    pub fn left_by(&self, disk: &str) -> Option<&str> {
        let is_taken = self.views_of_nodes.values().any(|views| views.host_of(disk).is_some());
        if is_taken { None } else { self.former.get(disk).map(String::as_str) }
    }

    /// Whether the disk is that host's, as far as that is known.
    pub fn may_have(&self, host: &str, disk: &str) -> bool {
        match self.host_of(disk) {
            Some(owner) => owner == host,
            // A host that has reported its disks would have named this one.
            None => !self.views.values().any(|views| views.has_report(host)),
        }
    }

    /// Whether the disk's own host cannot read or write it.
    pub fn has_failed(&self, disk: &str) -> bool {
        self.views.values().flat_map(Views::failing).any(|(_, disks)| disks.failed.contains(disk))
    }

    /// The address of the one disk that has all of this volume or leg, which is given as VG/LV.
    pub fn address_of(&self, volume: &str) -> Option<&String> {
        let copies = self.mirrors.iter().flatten().map(|it| (&it.volume, &it.exports));
        let singles = self.domains.iter().flat_map(|it| &it.record.singles).map(|it| (&it.volume, &it.exports));
        let (_, exports) = copies.chain(singles).find(|(name, exports)| *name == volume && exports.len() == 1)?;
        exports.first()
    }

    /// The guest whose own mirror has this volume as a half, if there is one.
    pub fn guest_with_half(&self, volume: &str) -> Option<MirroringGuest<'_>> {
        let entry = self.domains.iter().find(|entry| entry.record.copies.iter().any(|half| half.volume == volume))?;
        let holder = self.locks.iter().filter_map(domain_lock::held).find(|(domain, _)| *domain == entry.domain);
        Some(MirroringGuest { domain: &entry.domain, host: holder.map(|(_, holder)| holder.node.as_str()) })
    }
}
