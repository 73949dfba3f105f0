//! Handles guests that mirror their disks themselves, with Linux md over several volumes (see the crate `replica`).
//! Each such volume is a copy, and the cluster's record says which copies are in sync. There is a record only if
//! vg-keeper runs on the domain's host.
//!
//! This file reads and changes the record, and chooses the copies that a domain starts with. The record also lists the
//! "singles": the domain's volumes that are in no mirror of the guest.

pub mod forget;
pub mod grow;
pub mod heal;
pub mod inactive;
pub mod members;
pub mod record;
mod resync;
pub mod scrub;
pub mod shared;

use std::collections::{BTreeMap, HashMap};
use std::path::Path;

use anyhow::Context as _;
use md_format::Superblock;
use nines_cli::{No, log, now};
use nines_proto::ctl::{ClientError, ErrorKind};
use nines_proto::records::copies::{Copy, Entry, Record, Single};
use nines_proto::records::{Access, Use, keys};
use nines_sys::blk::Disk;
use replica::KeeperLock;
use replica::guest_md::{Refusal, State, Volume, choose};
use xen_host::domain::Domain;

use crate::cluster::Cluster;
use crate::volume::{Active, Removed, VgTool, VolumeDisk, uses};
pub use shared::{admit, admit_one};

impl Cluster {
    /// The record of the domain's copies, which may still be empty. `None`: no copies are recorded, and this host
    /// cannot keep a record, because vg-keeper does not run here.
    ///
    /// # Errors
    /// [`No`]: copies are recorded, but vg-keeper does not run here. Otherwise the cluster has no majority.
    pub fn copies_of(&mut self, domain: &str) -> anyhow::Result<Option<Entry>> {
        let entry = Entry::get(&mut self.client, domain).map_err(anyhow::Error::msg)?;
        if KeeperLock::is_running() {
            return Ok(Some(entry.unwrap_or_else(|| Entry::new(domain))));
        }
        match entry.filter(|entry| !entry.record.copies.is_empty()) {
            None => Ok(None),
            Some(_) => Err(keeper_is_missing(domain).into()),
        }
    }

    /// Changes the record of a domain that runs here. vg-keeper may change it at the same time.
    pub fn change_copies(&mut self, domain: &str, change: impl Fn(&mut Record)) -> anyhow::Result<()> {
        loop {
            let entry = Entry::get(&mut self.client, domain).map_err(anyhow::Error::msg)?;
            let entry = entry.unwrap_or_else(|| Entry::new(domain));
            let mut record = entry.record.clone();
            change(&mut record);
            if record == entry.record {
                return Ok(());
            }
            record.generation = self.require_ours(domain)?.generation;
            if self.replace(keys::copies(domain), Some(serde_json::to_string(&record)?), entry.revision)? {
                return Ok(());
            }
        }
    }

    /// Deletes the record of a domain that has ended, if it lists no copies. If that fails, the record does no harm.
    pub fn forget_singles(&mut self, domain: &str) {
        if let Ok(Some(key)) = self.last_seen_key(&keys::copies(domain))
            && Entry::read(&key).is_ok_and(|entry| entry.record.copies.is_empty())
        {
            let _ = self.client.delete(&key.key, Some(key.revision));
        }
    }

    /// Notes in the record that the domain is on this host now. From then on its former host cannot change the record.
    pub fn adopt_copies(&mut self, domain: &str) -> anyhow::Result<()> {
        let Some(mut entry) = Entry::get(&mut self.client, domain).map_err(anyhow::Error::msg)? else { return Ok(()) };
        let generation = self.require_ours(domain)?.generation;
        let record = Record { generation, ..entry.record.clone() };
        match entry.put(&mut self.client, record) {
            // vg-keeper was faster, and has recorded the same change.
            Err(ClientError::Refused(failure)) if failure.kind == ErrorKind::Changed => Ok(()),
            put => Ok(put?),
        }
    }
}

fn keeper_is_missing(domain: &str) -> No {
    No(format!(
        "{domain}: its data has copies on several hosts, and vg-keeper, which keeps them, does not run here: see vg-keeper(8)"
    ))
}

/// What a start has found out about the domain's volumes.
pub struct FoundVolumes<'a> {
    pub volume_disks: &'a [VolumeDisk],
    /// The disks whose volumes no longer exist.
    pub removed: &'a [Removed],
    /// The volumes that could not be activated, by id, each with the reason.
    pub missing: &'a HashMap<String, String>,
}

/// Chooses the copies that the domain starts with, removes the other copies from its disks, and records the choice in
/// `entry`. `stale` is the administrator's reason to start from a stale copy. Each clustered volume that the domain
/// keeps gets a gate.
pub fn choose_copies(
    vg_tool: &VgTool,
    cluster: &mut Cluster,
    domain: &mut Domain,
    FoundVolumes { volume_disks, removed, missing }: FoundVolumes<'_>,
    mut entry: Entry,
    stale: Option<&str>,
) -> anyhow::Result<()> {
    let name = domain.name.clone();
    let known = Some(&entry.record);
    let mut volumes = volumes(domain, volume_disks, missing)?;
    volumes.extend(removed.iter().filter_map(|Removed { disk, volume }| {
        let id = entry.record.copies.iter().find(|copy| copy.volume == *volume)?.id.clone();
        let disk = domain.disks[*disk].specification.clone();
        let state = State::Missing("its volume was removed".into());
        Some(Volume { name: volume.clone(), id, disk, state })
    }));
    let mut gated = uses(domain, volume_disks);
    let timeouts: Vec<_> = domain.disks.iter().map(|disk| domain.timeouts.get(&disk.vdev).copied()).collect();

    let start = choose(known, &volumes, stale, now())
        .map_err(|refusal| No(refusal_message(&name, &refusal, known, &volumes)))?;
    for (id, why) in &start.without {
        let Some(volume) = volumes.iter().find(|volume| volume.id == *id) else { continue };
        log(format_args!("{name}: starts without {}: {why}", volume.name));
        if !matches!(volume.state, State::Missing(_)) {
            vg_tool.set(&Use::alone(volume.name.parse().map_err(anyhow::Error::msg)?), Active::No, None)?;
        }
        domain.remove_disk(&volume.disk);
    }

    let is_attached = |id: &str| start.without.iter().all(|(without, _)| without != id);
    gated.retain(|used| {
        is_attached(&used.id) && volume_disks.iter().any(|disk| disk.lv.id == used.id && disk.lv.clustered)
    });
    let single = |used: &Use| {
        let former = entry.record.singles.iter().find(|single| single.id == used.id).cloned();
        let mut disks = volume_disks.iter().filter(|disk| disk.lv.id == used.id);
        let timeout = disks.find_map(|disk| timeouts[disk.disk]);
        Single { volume: used.volume.to_string(), id: used.id.clone(), timeout, ..former.unwrap_or_default() }
    };
    let singles = gated.iter().filter(|used| start.copies.iter().all(|copy| copy.id != used.id)).map(single).collect();
    if gated.is_empty() {
        // The domain has no clustered volume. If it had some at its last start, their record is deleted.
        if entry.revision > 0 {
            cluster.client.delete(&keys::copies(&name), Some(entry.revision)).context(name.clone())?;
        }
        return Ok(());
    }

    let generation = cluster.require_ours(&name)?.generation;
    let attached = volumes.iter().filter(|volume| is_attached(&volume.id));
    // If the guest has a disk that is not among these volumes, that disk may be a member of its mirror as well.
    let knows_all = attached.clone().count() == domain.disks.iter().filter(|disk| disk.access == Access::Write).count();
    let absent = if knows_all { start.absent } else { BTreeMap::new() };
    let record = Record { generation, copies: start.copies, singles, absent, other: entry.record.other.clone() };

    // After a crash the gates of the last run are still there, and vg-keeper may have noted a copy's progress
    // meanwhile. The choice above stays valid unless the set of in-sync copies has changed.
    let sync_states = |entry: &Entry| {
        entry.record.copies.iter().map(|copy| (copy.id.clone(), copy.is_in_sync(), copy.overwrite)).collect::<Vec<_>>()
    };
    if let Some(newer) = Entry::get(&mut cluster.client, &name).map_err(anyhow::Error::msg)?
        && sync_states(&newer) == sync_states(&entry)
    {
        entry.revision = newer.revision;
    }
    entry
        .put(&mut cluster.client, record)
        .with_context(|| format!("{name}: cannot update the record of its copies"))?;

    if !entry.record.copies.is_empty() && knows_all {
        expect_only(attached, volume_disks)?;
    }
    // A mirrored volume has got its gates with its activation.
    gated.retain(|used| !volume_disks.iter().any(|disk| disk.lv.id == used.id && disk.lv.mirrored));
    // Create the gates after writing the record, because vg-keeper changes the record as soon as there are gates.
    vg_tool.gate(&gated.iter().map(|used| used.volume.to_string()).collect::<Vec<_>>())
}

/// Marks the missing copies as failed in the md superblocks of the attached copies. Otherwise the guest would wait for
/// the missing copies when it boots.
fn expect_only<'a>(attached: impl Iterator<Item = &'a Volume>, volume_disks: &[VolumeDisk]) -> anyhow::Result<()> {
    let members: Vec<_> = attached
        .filter_map(|volume| match &volume.state {
            State::Member(superblock) => Some((volume, superblock)),
            _ => None,
        })
        .collect();
    let present: Vec<_> = members.iter().map(|(_, superblock)| *superblock).collect();
    for (volume, _) in &members {
        let Some(VolumeDisk { lv, .. }) = volume_disks.iter().find(|found| found.lv.id == volume.id) else { continue };
        let disk = Disk::open_to_write(Path::new(&lv.path));
        disk.and_then(|disk| Superblock::expect_only(&disk, &present)).with_context(|| volume.name.clone())?;
    }
    Ok(())
}

/// The clustered volumes that only this domain writes to, each with its md superblock if it has one.
fn volumes(
    domain: &Domain,
    volume_disks: &[VolumeDisk],
    missing: &HashMap<String, String>,
) -> anyhow::Result<Vec<Volume>> {
    let written = |found: &&VolumeDisk| found.lv.clustered && domain.disks[found.disk].access == Access::Write;
    let volume = |VolumeDisk { disk, lv }: &VolumeDisk| {
        let state = match missing.get(&lv.id) {
            Some(why) => State::Missing(why.clone()),
            None => superblock(Path::new(&lv.path))?.map_or(State::Single, State::Member),
        };
        let disk = domain.disks[*disk].specification.clone();
        Ok(Volume { name: lv.volume.to_string(), id: lv.id.clone(), disk, state })
    };
    volume_disks.iter().filter(written).map(volume).collect()
}

/// The md superblock of the device at `path`. `None`: it has none.
pub fn superblock(path: &Path) -> anyhow::Result<Option<Superblock>> {
    Disk::open_to_read(path).and_then(|disk| Superblock::of(&disk)).with_context(|| path.display().to_string())
}

/// Says why the domain cannot start from its copies, and which command helps.
fn refusal_message(name: &str, refusal: &Refusal, record: Option<&Record>, volumes: &[Volume]) -> String {
    let old = record.iter().flat_map(|record| &record.copies).filter(|copy| !copy.is_in_sync());
    let since = old.map(|copy| copy.since).min().map_or_else(|| "the older copy".into(), nines_proto::ctl::utc);
    let is_mirrored = volumes.iter().any(|volume| matches!(volume.state, State::Member(_)));
    let is_there = |copy: &&Copy| volumes.iter().any(|it| it.id == copy.id && !matches!(it.state, State::Missing(_)));
    let there = || record.iter().flat_map(|record| &record.copies).filter(is_there);
    let has_no_other = |copy: &&Copy| there().all(|other| other.array != copy.array || other.state.is_incomplete());
    if let Some(Copy { volume, .. }) = there().find(has_no_other) {
        return format!(
            "{name}: {refusal}; {volume} has never had all data, so bring that disk back or restore a backup; if the \
             disk that {volume} had before its rebuild is back: vg-tool lvconvert --repair {volume}"
        );
    }

    let hint = match refusal {
        Refusal::Missing { .. } if !is_mirrored => return format!("{name}: {refusal}"),
        Refusal::Blank { .. } => {
            let old = "xen-domctl create --accept-stale REASON starts from a stale copy; ";
            return format!(
                "{name}: {refusal}; after an lvextend, vg-tool lvreduce to the former size brings it back; {}xen-domctl \
                 copies --forget {name} makes plain disks of all copies, in sync or not",
                if is_mirrored { old } else { "" }
            );
        }
        Refusal::Lagging { .. } => "if the other copies are lost for good: its last writes may then be missing",
        Refusal::Missing { .. } => "if it is one of several copies, and the others have everything",
        Refusal::Unfinished { .. } => {
            "if the copy that it was being resynced from is lost for good: some data is then missing"
        }
        Refusal::OnlyOld { .. } => {
            &format!("if the copy in sync is lost for good: what was written since {since} is then lost")
        }
        Refusal::Parted { .. } | Refusal::Contradicted { .. } => {
            "to keep the copy with more changes: what only the other copy has is then lost"
        }
    };
    format!("{name}: {refusal}; xen-domctl create --accept-stale REASON starts it nevertheless, {hint}")
}
