//! Prevents the use of stale metadata in a clustered group. The group can be changed while a disk is missing, and later
//! that disk may be the only reachable one. So the cluster records each sequence number twice: before the first disk
//! commits it, and before any device is changed to match it.

use std::collections::BTreeMap;

use lvm2_edit::{allocatable, free, moved_volumes};
use lvm2_format::{Id, Lv, Vg};
use nines_proto::ctl::{Client, ClientError, ErrorKind};
use nines_proto::records::groups::{Group, Space, Standing};
use nines_proto::records::{hosts_by_owner, keys};

use crate::args::stop::{Context, Result, Stop};
use crate::cluster::homes::host_of;
use crate::cluster::reach::Vote;
use crate::cluster::remarks::remarks;
use crate::disks::groups::World;

/// The cluster's record of a group's newest sequence number, as this command has read it.
#[derive(Debug)]
pub struct Newest {
    client: Client,
    key: String,
    /// The key's revision, for the compare-and-set of the next write. 0: the key does not exist.
    revision: u64,
    record: Group,
}

impl Newest {
    /// Reads the cluster's record of the group.
    ///
    /// # Errors
    /// The cluster has no majority.
    pub fn read(vg: &Vg) -> Result<Self> {
        let key = keys::group(vg.id.compact());
        let mut client = Client::connect(None).map_err(|error| failed(&vg.name, &error))?;
        let (_, entry) = client.current_key(&key).map_err(|error| failed(&vg.name, &error))?;
        let Some(entry) = entry else { return Ok(Self { client, key, revision: 0, record: Group::default() }) };
        let record = serde_json::from_str(&entry.value).at(&key)?;
        Ok(Self { client, key, revision: entry.revision, record })
    }

    /// How the sequence number of the metadata `vg` compares with the cluster's record.
    #[must_use]
    pub fn standing(&self, vg: &Vg) -> Standing {
        self.record.standing(vg.seqno)
    }

    /// Whether the disk with this id was away during the last change.
    #[must_use]
    pub fn is_behind(&self, id: &str) -> bool {
        self.record.behind.iter().any(|behind| behind == id)
    }

    #[must_use]
    pub fn is_unwritable(&self, id: Id) -> bool {
        self.record.unwritable.contains(&id.to_string())
    }

    /// Records whether a disk takes writes. If that fails, another host has just done so, or the next command does.
    pub fn note_writable(&mut self, id: Id, works: bool) {
        let disks = &mut self.record.unwritable;
        let id = id.to_string();
        let is_new = if works { disks.remove(&id) } else { disks.insert(id) };
        if is_new {
            let _ = self.put();
        }
    }

    /// Whether a change has begun and was not recorded as committed, so that some disks may have it and others not.
    #[must_use]
    pub fn is_interrupted(&self, vg: &Vg) -> bool {
        self.record.committed < self.record.begun && vg.seqno <= self.record.begun
    }

    #[must_use]
    pub fn committed(&self) -> u32 {
        self.record.committed
    }

    /// Whether newer metadata than `vg` is known to have given the volume other extents.
    #[must_use]
    pub fn has_moved(&self, vg: &Vg, lv: &Lv) -> bool {
        self.record.has_moved(lv.id.compact(), vg.seqno)
    }

    /// Records that the group goes on without these disks.
    ///
    /// # Errors
    /// The cluster has no majority.
    pub fn leave_behind(&mut self, disks: &[Id]) -> Result<()> {
        let new: Vec<_> = disks.iter().map(Id::to_string).filter(|id| !self.is_behind(id)).collect();
        self.record.behind.extend(new);
        self.put().map_err(|error| failed(&self.record.name, &error))
    }

    /// The error for metadata that is [`Standing::TooOld`].
    #[must_use]
    pub fn refusal(&self, vg: &Vg, vote: &Vote) -> Stop {
        let name = &vg.name;
        let found = vg.seqno;
        let newest = self.record.committed;
        let stop = Stop::failed(format_args!(
            "Cannot use VG {name}: the disks in reach have seqno {found}, and a disk that is away has {newest}."
        ));
        let others = vote.against();
        if !others.is_empty() {
            return stop.then(format_args!(
                "That disk works on {others}. Repair the storage network, or the disk's export. See: aoe-stat"
            ));
        }
        stop.then(format_args!(
            "If that disk is gone for good, or was overwritten with an older image, undo the changes since: \
             vg-tool vgck --updatemetadata --accept-stale {name}"
        ))
    }

    /// Raises the sequence number of `vg` above every number that a disk may have.
    ///
    /// # Errors
    /// There is no higher number.
    pub fn renumber(&self, vg: &mut Vg) -> Result<()> {
        let unused = self.record.begun.checked_add(1).ok_or("the metadata's seqno is at its maximum").at(&vg.name)?;
        vg.seqno = vg.seqno.max(unused);
        Ok(())
    }

    /// Records that `vg` is about to be committed in place of `old`. `percent` is how much of the smallest metadata
    /// area it fills.
    ///
    /// # Errors
    /// The cluster has no majority. Nothing may be committed.
    pub fn begin(&mut self, old: Option<&Vg>, vg: &Vg, percent: u8) -> Result<()> {
        self.record.begun = vg.seqno;
        self.record.name.clone_from(&vg.name);
        self.record.metadata = percent;
        if let Some(old) = old {
            self.record.note_moved(old.seqno, moved_volumes(vg, old).into_iter().map(|lv| lv.id.compact()));
        }
        self.put().map_err(|error| failed(&vg.name, &error))
    }

    /// Records that disks may get the next `count` sequence numbers. Returns the last of them.
    ///
    /// # Errors
    /// The cluster has no majority.
    pub fn reserve(mut self, vg: &Vg, count: u32) -> Result<u32> {
        self.record.begun = self
            .record
            .begun
            .max(vg.seqno)
            .checked_add(count)
            .ok_or("the metadata's seqno is at its maximum")
            .at(&vg.name)?;
        self.put().map(|()| self.record.begun).map_err(|error| failed(&vg.name, &error))
    }

    /// Records that `vg` is on the disks, except on those with the ids `behind`. `owners` is the result of [`space`].
    ///
    /// # Errors
    /// The cluster has no majority. Then the next command decides whether this metadata is valid.
    pub fn commit(mut self, vg: &Vg, behind: Vec<String>, owners: BTreeMap<String, Space>) -> Result<()> {
        let hosts = self.by_node(owners).map_err(|error| failed(&vg.name, &error))?;
        let used: u64 = vg.used().iter().map(|(_, _, count)| u64::from(*count)).sum();
        let bytes = |extents: u64| extents.saturating_mul(vg.extent_size).saturating_mul(512);
        self.record.unwritable.retain(|id| vg.pvs.iter().any(|pv| pv.id.to_string() == *id));
        self.record = Group {
            name: vg.name.clone(),
            committed: vg.seqno,
            begun: vg.seqno,
            behind,
            hosts,
            moves: lvm2_edit::Move::all(vg).count(),
            erasing: count_erasing(vg),
            rebuilds: lvm2_edit::Lost::all(vg).filter(|lost| !lvm2_edit::is_given_up(lost.holder)).count(),
            remarks: remarks(vg),
            size: bytes(vg.extent_count()),
            free: bytes(vg.extent_count().saturating_sub(used)),
            ..std::mem::take(&mut self.record)
        };
        match self.put() {
            // A conflict is harmless if another host has just recorded the same metadata during an activation.
            Err(error) if is_changed(&error) && Self::read(vg)?.standing(vg) == Standing::Newest => Ok(()),
            put => put.map_err(|error| failed(&vg.name, &error)),
        }
    }

    /// Adds what a host of 0.6.0 has left out when it committed `vg`. If that fails, the next command does it.
    pub fn update_remarks(mut self, vg: &Vg) {
        let remarks = remarks(vg);
        let erasing = count_erasing(vg);
        if self.record.remarks != remarks || self.record.erasing != erasing {
            self.record.erasing = erasing;
            self.record.remarks = remarks;
            let _ = self.put();
        }
    }

    /// Adds up the space of the disks' owners by node name. A name lasts longer than an owner's Ethernet address,
    /// which changes with a bond or a new NIC.
    fn by_node(
        &mut self,
        owners: BTreeMap<String, Space>,
    ) -> std::result::Result<BTreeMap<String, Space>, ClientError> {
        let (status, entries, _) = self.client.snapshot(keys::HOST)?;
        let mut nodes = hosts_by_owner(&status, &entries);
        let mut hosts = BTreeMap::<_, Space>::new();
        nodes.insert(String::new(), status.node);
        for (owner, space) in owners {
            hosts.entry(nodes.get(&owner).cloned().unwrap_or(owner)).or_default().add(space);
        }
        Ok(hosts)
    }

    /// The volumes that enrolled domains need and the group no longer has, see [`Group::lacks`].
    #[must_use]
    pub fn lacks(&self) -> &[String] {
        &self.record.lacks
    }

    /// Stores the list of volumes that enrolled domains need and the group no longer has.
    ///
    /// # Errors
    /// The cluster has no majority.
    pub fn set_lacks(mut self, lacks: Vec<String>) -> Result<()> {
        if lacks == self.record.lacks {
            return Ok(());
        }
        self.record.lacks = lacks;
        self.put().map_err(|error| failed(&self.record.name, &error))
    }

    /// Deletes the record of a group that was removed or has left the cluster. A leftover record does no harm.
    pub fn forget(vg: &Vg) {
        if let Ok(mut newest) = Self::read(vg) {
            let _ = newest.client.replace(&newest.key, None, newest.revision);
        }
    }

    fn put(&mut self) -> std::result::Result<(), ClientError> {
        let value = serde_json::to_string(&self.record).unwrap_or_default();
        self.revision = self.client.replace(&self.key, Some(value), self.revision)?;
        Ok(())
    }
}

/// The allocatable space of each host, on the disks with these indexes in [`World::pvs`]. This host has an empty name.
#[must_use]
pub fn space(world: &World, vg: &Vg, disks: &[usize]) -> BTreeMap<String, Space> {
    let devices = world.devices_of(vg);
    let all = allocatable(vg);
    let mut hosts = BTreeMap::<_, Space>::new();
    let bytes = |extents: u32| u64::from(extents).saturating_mul(vg.extent_size).saturating_mul(512);
    let unused = free(vg, &all);
    for run in &all {
        let Some(device) = devices[run.pv].filter(|device| disks.contains(device)) else { continue };
        let free = unused.iter().filter(|it| it.pv == run.pv).map(|it| bytes(it.count)).sum();
        let host = host_of(&world.pvs[device], &BTreeMap::new());
        hosts.entry(host).or_default().add(Space { size: bytes(run.count), free });
    }
    hosts
}

fn count_erasing(vg: &Vg) -> usize {
    vg.lvs.iter().filter(|lv| lvm2_edit::is_reserve(lv) || lvm2_edit::is_unerased(lv)).count()
}

fn is_changed(error: &ClientError) -> bool {
    error.refusal().is_some_and(|failure| failure.kind == ErrorKind::Changed)
}

fn failed(group: &str, error: &ClientError) -> Stop {
    Stop::failed(format_args!("VG {group}: cannot access the cluster's record of its seqno: {}", error.with_causes()))
}
