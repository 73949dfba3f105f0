//! What the cluster has recorded about nodes, disks and copies.

use std::collections::{BTreeMap, BTreeSet};

use anyhow::Result;
use nines_proto::ctl::{Client, LockState, MemberState, Status};
use nines_proto::records::copies::{Copy, Entry};
use nines_proto::records::mirrors::Stored;
use nines_proto::records::reach::Views;
use nines_proto::records::{self, domain_lock};

pub struct Records {
    status: Status,
    locks: Vec<LockState>,
    views: BTreeMap<String, Views>,
    domains: Vec<Entry>,
    /// The legs of each raid1, and the halves of each guest's own mirror.
    pub mirrors: Vec<Vec<Copy>>,
}

impl Records {
    pub fn read() -> Result<Self> {
        let mut client = Client::connect(None)?;
        // This needs a majority, so what is read next is up to date too.
        let domains = Entry::all(&mut client)?;
        let (status, entries, locks) = records::snapshot(&mut client)?;
        let legs = entries.iter().filter_map(|entry| Some(Stored::read(entry)?.ok()?.mirror.legs));
        let mut mirrors = Vec::from_iter(legs.map(|legs| Vec::from_iter(legs.into_iter().map(|leg| leg.copy))));
        for halves in domains.iter().map(|entry| &entry.record.copies) {
            let arrays = BTreeSet::from_iter(halves.iter().map(|half| &half.array));
            mirrors.extend(arrays.iter().map(|it| halves.iter().filter(|half| half.array == **it).cloned().collect()));
        }
        Ok(Self { views: Views::all(&status, &entries, |_| Vec::new()), status, locks, domains, mirrors })
    }

    pub fn state_of(&self, node: &str) -> Option<MemberState> {
        self.status.members.iter().find(|member| member.name == node).map(|member| member.state)
    }

    pub fn has_locks(&self, node: &str) -> bool {
        self.locks.iter().flat_map(|lock| &lock.granted).any(|holder| holder.node == node)
    }

    /// The host that has reported the disk with this id as its own.
    pub fn host_of(&self, disk: &str) -> Option<&str> {
        self.views.values().find_map(|views| views.host_of(disk))
    }

    /// Whether the disk is that host's, as far as that is known.
    pub fn may_have(&self, host: &str, disk: &str) -> bool {
        self.host_of(disk).map_or_else(|| !self.views.values().any(|views| views.has_report(host)), |it| it == host)
    }

    /// Whether the disk's own host cannot read or write it.
    pub fn has_failed(&self, disk: &str) -> bool {
        self.views.values().flat_map(Views::failing).any(|(_, disks)| disks.failed.contains(disk))
    }

    /// The address of the one disk that has all of this volume or leg, which is given as VG/LV.
    pub fn address_of(&self, volume: &str) -> Option<&String> {
        let copies = self.mirrors.iter().flatten().map(|it| (&it.volume, &it.exports));
        let singles = self.domains.iter().flat_map(|it| &it.record.singles).map(|it| (&it.volume, &it.exports));
        copies.chain(singles).find(|(name, exports)| *name == volume && exports.len() == 1)?.1.first()
    }

    /// If the volume is a half of a guest's own mirror: that domain, and its host if it runs.
    pub fn guest_with_half(&self, volume: &str) -> Option<(&str, Option<&str>)> {
        let entry = self.domains.iter().find(|entry| entry.record.copies.iter().any(|half| half.volume == volume))?;
        let holder = self.locks.iter().filter_map(domain_lock::held).find(|(domain, _)| *domain == entry.domain);
        Some((&entry.domain, holder.map(|(_, holder)| holder.node.as_str())))
    }
}
