//! Writes a changed volume group. A crash at any point leaves the old state or the new one.
//!
//! 1. Write the text into the free part of every metadata area.
//! 2. Write every header with the text as precommitted.
//! 3. Write every header with the text as committed. The change is committed with the first of these headers.
//!
//! The disks' write caches are flushed after each step, before the next step begins.
//!
//! If a disk of a clustered group fails a write, the other disks still get the change.

use std::io;

use lvm2_format::mda::{Header, Slot};
use lvm2_format::vg::to_disk;
use lvm2_format::{Id, Label, Vg, crc};

use crate::args::host::Host;
use crate::args::say::Say;
use crate::args::stop::{Context, Result, Stop};
use crate::cluster::lock::{Cluster, still_locked};
use crate::disks::dev::Disk;
use crate::disks::groups::World;
use crate::disks::scan::Found;

/// One metadata area to write.
#[derive(Clone)]
struct Target {
    /// The index in [`Writer::disks`].
    disk: usize,
    /// The device's name, for messages.
    name: String,
    /// The area's header before the change.
    old: Header,
    /// Where the new text goes in the area.
    new: Slot,
}

/// The devices of a group, open for writing.
#[derive(Default)]
pub struct Writer {
    /// Each device with its name.
    disks: Vec<(String, Disk)>,
    /// The metadata areas that get the new text.
    targets: Vec<Target>,
    /// The metadata areas that are marked as ignored.
    spares: Vec<Target>,
    /// The areas that are to be ignored after the commit, because the group has enough others.
    surplus: Vec<Target>,
    /// The labels that are still to be written, each with its index in `disks`.
    labels: Vec<(usize, Label)>,
    /// The PV id of each entry of `disks`.
    ids: Vec<Id>,
    /// Whether the group is clustered. Only then does a write continue without a disk that has failed.
    is_clustered: bool,
    /// The disks that were left out, each with its error.
    failed: Vec<(Id, Stop)>,
}

impl Writer {
    /// Opens physical volumes for writing. `pvs` has their indexes in [`World::pvs`].
    ///
    /// # Errors
    /// A physical volume cannot be opened.
    pub fn open(world: &World, pvs: &[usize]) -> Result<Self> {
        let mut writer = Self::default();
        for pv in pvs {
            writer.add(&world.pvs[*pv])?;
        }
        Ok(writer)
    }

    fn add(&mut self, found: &Found) -> Result<()> {
        let name = found.device.name();
        if found.is_slow {
            return Err(Stop::failed(format_args!(
                "Cannot write metadata to {name}: this disk is slow, and its metadata was not read."
            )));
        }
        let disk = Disk::open_to_write(&found.device.path).at(&name)?;
        let at = self.disks.len();
        // An area with a damaged header is left as it is, for a repair.
        for header in found.areas.iter().filter_map(|area| area.header) {
            let list = if header.is_ignored() { &mut self.spares } else { &mut self.targets };
            list.push(Target { disk: at, name: name.clone(), old: header, new: Slot::default() });
        }
        self.labels.push((at, found.label.clone()));
        self.disks.push((name, disk));
        self.ids.push(found.label.id);
        Ok(())
    }

    /// As [`Writer::open`], but the next commit also replaces damaged metadata area headers. The caller must have
    /// checked that no metadata area overlaps the extents.
    ///
    /// # Errors
    /// As [`Writer::open`].
    pub fn open_for_repair(world: &World, pvs: &[usize]) -> Result<Self> {
        let mut writer = Self::open(world, pvs)?;
        for (disk, found) in pvs.iter().map(|pv| &world.pvs[*pv]).enumerate() {
            let damaged = found.areas.iter().zip(&found.label.metadata).filter(|(area, _)| area.header.is_none());
            for (_, region) in damaged {
                let name = found.device.name();
                // Parsing the new header checks that the area's position and size are valid.
                let old =
                    Header::parse(region.offset, &Header::empty(region.offset, region.size).encode()).at(&name)?;
                writer.targets.push(Target { disk, name, old, new: Slot::default() });
            }
        }
        Ok(writer)
    }

    /// Writes the new metadata as precommitted (steps 1 and 2). Stops if the cluster `lock` is lost, because another
    /// host may have changed the group since. Returns the percentage of the smallest metadata area that is used.
    ///
    /// # Errors
    /// The group has not changed, because a text counts only when it is committed.
    pub fn precommit(&mut self, vg: &Vg, host: &Host, description: &str, lock: Option<&Cluster>) -> Result<u8> {
        self.is_clustered = vg.is_clustered();
        let locked = || still_locked(lock, &vg.name);
        // Never write metadata that readers would refuse, whatever the command has built.
        vg.check().at(format_args!("VG {}", vg.name))?;
        let text = to_disk(vg, &host.origin(description));
        let size = text.len() as u64;
        let sum = crc(&text);
        self.use_spares(vg.metadata_copies, size);
        self.set_surplus_aside(vg.metadata_copies);
        if self.targets.is_empty() {
            return Err(Stop::failed(format_args!("VG {} has no metadata area that can be written", vg.name)));
        }
        for target in &mut self.targets {
            let offset = target.old.place(size).map_err(|_| {
                Stop::failed(format_args!(
                    "VG {} {} metadata on {} ({size} bytes) exceeds maximum metadata size ({} bytes)",
                    vg.name,
                    vg.seqno,
                    target.name,
                    target.old.max_text()
                ))
            })?;
            target.new = Slot { offset, size, crc: sum, flags: 0 };
        }

        locked()?;
        self.write_labels()?;
        locked()?;
        self.each(|writer, target| writer.write_text(target, &text))?;
        self.sync_targets()?;

        for (index, target) in self.targets.clone().iter().enumerate() {
            locked()?;
            if self.targets.iter().all(|kept| kept.disk != target.disk) {
                continue;
            }
            let header = Header { slots: [target.old.slots[0], target.new], ..target.old };
            if let Err(stop) = self.write_header(target.disk, &header).or_else(|stop| self.leave_out(target.disk, stop))
            {
                locked()?;
                self.revert(index);
                return Err(stop);
            }
        }
        if let Err(stop) = self.sync_targets() {
            locked()?;
            self.revert(self.targets.len());
            return Err(stop);
        }
        let used = self.targets.iter().map(|target| size * 100 / target.old.max_text().max(1)).max();
        Ok(used.and_then(|used| u8::try_from(used).ok()).unwrap_or(100))
    }

    /// The ids of the disks that have failed a write so far.
    #[must_use]
    pub fn failed(&self) -> Vec<Id> {
        self.failed.iter().map(|(id, _)| *id).collect()
    }

    /// Makes the commit write to the disk with this id first.
    pub fn begin_with(&mut self, id: Id) {
        self.targets.sort_by_key(|target| self.ids[target.disk] != id);
    }

    /// Commits the precommitted metadata (step 3). Returns the ids of the disks that have missed the commit.
    ///
    /// # Errors
    /// No disk has reported a successful write.
    pub fn commit(mut self, group: &str, say: Say, lock: Option<&Cluster>) -> Result<Vec<Id>> {
        let mut committed = 0;
        for target in &self.targets {
            let header = Header { slots: [target.new, Slot::default()], ..target.old };
            let written = still_locked(lock, group).and_then(|()| self.write_header(target.disk, &header));
            let (_, disk) = &self.disks[target.disk];
            match written.and_then(|()| disk.sync().at(&target.name)) {
                Ok(()) => committed += 1,
                Err(stop) => self.failed.push((self.ids[target.disk], stop)),
            }
        }
        let messages = self.failed.iter().map(|(_, stop)| stop.message.as_str());
        if committed == 0 {
            still_locked(lock, group)?;
            self.revert(self.targets.len());
            return Err(Stop::failed(messages.collect::<Vec<_>>().join("\n")));
        }
        // One written area is enough: it has the highest sequence number, and the next change writes the other areas.
        for message in messages {
            say.warning(format_args!("Failed to commit VG {group}: {message}"));
        }
        if self.failed.is_empty() {
            for target in &self.surplus {
                let written = self.write_header(target.disk, &target.old.emptied(true)).and_then(|()| self.sync());
                if let Err(stop) = written {
                    say.warning(stop.message);
                }
            }
        }
        Ok(self.failed())
    }

    fn each(&mut self, step: impl Fn(&Self, &Target) -> Result<()>) -> Result<()> {
        for target in self.targets.clone() {
            if let Err(stop) = step(self, &target) {
                self.leave_out(target.disk, stop)?;
            }
        }
        Ok(())
    }

    fn sync_targets(&mut self) -> Result<()> {
        for at in 0..self.disks.len() {
            let (name, disk) = &self.disks[at];
            if let Err(stop) = disk.sync().at(name) {
                self.leave_out(at, stop)?;
            }
        }
        Ok(())
    }

    /// Continues without a failed disk if the group is clustered and another disk is left. Otherwise returns `stop`.
    fn leave_out(&mut self, disk: usize, stop: Stop) -> Result<()> {
        if !self.is_clustered || self.targets.iter().all(|target| target.disk == disk) {
            return Err(stop);
        }
        if self.targets.iter().any(|target| target.disk == disk) {
            self.failed.push((self.ids[disk], stop));
        }
        self.targets.retain(|target| target.disk != disk);
        Ok(())
    }

    /// Starts to use ignored metadata areas until the group has `copies` of its metadata, and at least one. The commit
    /// clears their flag.
    pub fn use_spares(&mut self, copies: u32, size: u64) {
        self.spares.retain(|spare| spare.old.max_text() >= size);
        while self.targets.len() < usize::try_from(copies.max(1)).unwrap_or(usize::MAX) {
            // Prefer a disk without a copy, because two copies on one disk are lost together.
            let has_copy = |at: &usize| self.targets.iter().any(|target| target.disk == self.spares[*at].disk);
            let Some(at) = (0..self.spares.len()).min_by_key(has_copy) else { return };
            self.targets.push(self.spares.remove(at));
        }
    }

    /// Stops using metadata areas until a local group has only `copies`. 0 means no limit.
    fn set_surplus_aside(&mut self, copies: u32) {
        while !self.is_clustered && copies > 0 && self.targets.len() > copies as usize {
            let copies_on = |disk| self.targets.iter().filter(|target| target.disk == disk).count();
            let Some(at) = (0..self.targets.len()).max_by_key(|at| copies_on(self.targets[*at].disk)) else { return };
            self.surplus.push(self.targets.remove(at));
        }
    }

    /// Empties every metadata area of the group. Then marks the disks as unused in their labels.
    ///
    /// # Errors
    /// A write failed. What is left of the group may still be found.
    pub fn remove(&mut self, group: &str, lock: Option<&Cluster>) -> Result<()> {
        for target in &self.targets {
            still_locked(lock, group)?;
            self.write_header(target.disk, &Header { slots: [Slot::default(); 2], ..target.old })?;
        }
        self.sync()?;
        self.set_used(false);
        self.write_labels()
    }

    /// Sets the labels' flag that says whether the devices belong to a group. It reaches the disks with the next write.
    pub fn set_used(&mut self, used: bool) {
        // Only the labels that change are kept for writing.
        self.labels.retain_mut(|(_, label)| label.set_used(used));
    }

    fn write_labels(&mut self) -> Result<()> {
        for (disk, label) in std::mem::take(&mut self.labels) {
            let (name, disk) = &self.disks[disk];
            let bytes = label.encode().at(name)?;
            disk.write(label.sector * 512, &bytes).at(name)?;
            disk.sync().at(name)?;
        }
        Ok(())
    }

    fn write_text(&self, target: &Target, text: &[u8]) -> Result<()> {
        let (_, disk) = &self.disks[target.disk];
        write_text(disk, &target.old, target.new.offset, text).at(&target.name)
    }

    fn write_header(&self, disk: usize, header: &Header) -> Result<()> {
        let (name, disk) = &self.disks[disk];
        disk.write(header.start, &header.encode()).at(name)
    }

    fn sync(&self) -> Result<()> {
        self.disks.iter().try_for_each(|(name, disk)| disk.sync().at(name))
    }

    /// Removes the precommitted text from the first `count` headers. A failure does no more harm than a crash at this
    /// point, because readers never look at a precommitted text.
    fn revert(&self, count: usize) {
        for target in self.targets.iter().take(count) {
            let _ =
                self.write_header(target.disk, &Header { slots: [target.old.slots[0], Slot::default()], ..target.old });
        }
    }
}

/// Writes a text at `offset` into the ring buffer of an area.
///
/// # Errors
/// The text is not inside the ring, or the disk fails.
pub fn write_text(disk: &Disk, header: &Header, offset: u64, text: &[u8]) -> io::Result<()> {
    let [first, wrapped] = header.ranges(offset, text.len() as u64).map_err(io::Error::other)?;
    let (head, tail) = text.split_at(usize::try_from(first.end - first.start).map_err(io::Error::other)?);
    if tail.is_empty() {
        return disk.write(first.start, &padded(head));
    }
    // Only the tail needs padding: the head ends at the end of the area, which is on a sector boundary.
    disk.write(first.start, head)?;
    disk.write(wrapped.start, &padded(tail))
}

fn padded(text: &[u8]) -> Vec<u8> {
    let mut bytes = text.to_vec();
    bytes.resize(text.len().next_multiple_of(512), 0);
    bytes
}
