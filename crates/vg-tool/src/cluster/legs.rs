//! The cluster's record of which legs are in sync (see `replica::host_raid`). Only clustered groups have records.
//! Elsewhere, as with LVM2, `raid1` relies on its superblocks, and `mirror` needs all legs.

use std::collections::BTreeSet;

use lvm2_format::mirrored::{Kind, Mirrored};
use lvm2_format::{Lv, Vg};
use nines_cli::now;
use nines_proto::ctl::{Client, ErrorKind, KeyOwner, utc};
use nines_proto::records::copies::{Copy, REBUILDING, State};
use nines_proto::records::keys::PAUSED;
use nines_proto::records::mirrors::{Leg, Mirror, Stored, Unusable};
use nines_proto::records::unreadable::{Searched, Unreadable};
use replica::changes::Map;

use super::pause;
use crate::args::stop::{Result, Stop};

/// The record of one mirrored volume: read from the cluster, changed in memory, and written back by compare-and-set.
pub struct Record<'a> {
    /// The volume's name, as `VG/LV`.
    name: String,
    /// The volume's legs according to the group's metadata.
    mirrored: &'a Mirrored<'a>,
    /// The cluster connection, and the record as it was read. `None`: the group is not clustered.
    cluster: Option<(Client, Stored)>,
    /// The state of the legs, with this command's changes.
    mirror: Mirror,
    /// A write was refused, because the record has changed since it was read.
    has_write_conflict: bool,
}

impl<'a> Record<'a> {
    /// Reads the record, and updates the names of the legs in it. Without a record, no leg is known to be in sync.
    ///
    /// # Errors
    /// The cluster has no majority.
    pub fn read(vg: &Vg, lv: &Lv, mirrored: &'a Mirrored<'a>) -> Result<Self> {
        let name = format!("{}/{}", vg.name, lv.name);
        let id = vg.id_of(lv);
        let read = || -> std::result::Result<_, String> {
            let mut client = Client::connect(None).map_err(|error| error.with_causes())?;
            let stored = Stored::get(&mut client, &id)?;
            Ok((client, stored))
        };
        let cluster = if vg.is_clustered() {
            let connected = read().map_err(|why| inaccessible(&name, &why))?;
            Some(connected)
        } else {
            None
        };
        let mut mirror = cluster.as_ref().map(|(_, stored)| stored.mirror.clone()).unwrap_or_default();
        // The metadata says which legs exist and what they are called. The stored record supplies their state.
        let leg = |parts: &lvm2_format::mirrored::Leg<'_>| {
            let image = vg.id_of(parts.image);
            let known = mirror.legs.iter().find(|leg| leg.copy.id == image).cloned().unwrap_or_default();
            let volume = format!("{}/{}", vg.name, parts.image.name);
            let copy = Copy { volume, id: image, array: id.clone(), ..known.copy };
            let disks: BTreeSet<_> = parts.parts().flat_map(|part| lvm2_edit::disks(vg, part)).collect();
            let split = vg.is_clustered() && parts.meta.is_some() && disks.len() > 1;
            Leg { meta: parts.meta.map(|meta| vg.id_of(meta)), split, copy, ..known }
        };
        mirror.legs = mirrored.legs.iter().map(leg).collect();
        mirror.log = mirrored.log.map(|log| vg.id_of(log));
        Ok(Self { name, mirrored, cluster, mirror, has_write_conflict: false })
    }

    /// Reads the record, and has `edit` change and write it. Both are repeated if vg-keeper has written in between, as it does
    /// at each step of a resync.
    ///
    /// # Errors
    /// Those of `edit`, or the cluster has no majority.
    pub fn update(vg: &Vg, lv: &Lv, mirrored: &'a Mirrored<'a>, edit: impl Fn(&mut Self) -> Result<()>) -> Result<()> {
        loop {
            let mut record = Self::read(vg, lv, mirrored)?;
            let edited = edit(&mut record);
            if !record.has_write_conflict {
                return edited;
            }
        }
    }

    /// Whether the record of a clustered volume is missing, or lists other legs than the metadata.
    pub fn is_outdated(&self) -> bool {
        let volumes = |mirror: &Mirror| mirror.legs.iter().map(|leg| leg.copy.id.clone()).collect::<Vec<_>>();
        self.cluster.as_ref().is_some_and(|(_, stored)| volumes(&stored.mirror) != volumes(&self.mirror))
    }

    pub fn mirror(&self) -> &Mirror {
        &self.mirror
    }

    /// The revision of the record's key. 0: there is none.
    pub fn revision(&self) -> u64 {
        self.cluster.as_ref().map_or(0, |(_, stored)| stored.revision)
    }

    /// Records for the volume's next host that the resync was stopped cleanly at the sector `reached`. The note is
    /// valid only for the present revision of the record, which each new table changes. A failure only loses the
    /// progress.
    pub fn note_pause(&mut self, reached: u64) {
        if let Some((client, Stored { id, revision, .. })) = &mut self.cluster {
            let _ = client.put(&format!("{PAUSED}{id}"), &pause::print(*revision, reached), None, KeyOwner::Cluster);
        }
    }

    /// Takes the sector of [`Self::note_pause`], if nothing has happened to the volume since.
    pub fn take_pause(&mut self) -> Option<u64> {
        if self.mirror.is_whole() {
            return None;
        }
        let (client, stored) = self.cluster.as_mut()?;
        let (_, entry) = client.last_seen_key(&format!("{PAUSED}{}", stored.id)).ok()?;
        let entry = entry?;
        client.replace(&entry.key, None, entry.revision).ok()?;
        pause::sector(&entry.value, stored.revision)
    }

    /// The map of the volume's changes, if no host has had the volume since that was stored.
    pub fn changes(&mut self) -> Option<Map> {
        let (client, stored) = self.cluster.as_mut()?;
        Map::last_seen(client, &stored.id).filter(|map| map.closed != 0 && map.closed == stored.revision)
    }

    /// Calls `mend` for each recorded bad page of a leg, and takes those out of the record for which it returns true.
    pub fn mend_pages(&mut self, leg: usize, mend: impl Fn(u64) -> bool) {
        let Some((client, _)) = &mut self.cluster else { return };
        let Copy { id, volume, .. } = &self.mirror.legs[leg].copy;
        let Ok((record, _)) = Unreadable::get(client, id) else { return };
        let ranges: Vec<_> = record.ranges().into_iter().filter(|page| mend(page.start)).collect();
        if !ranges.is_empty() {
            // If this fails, vg-keeper reads the pages again.
            let _ = Unreadable::note(client, (id, volume), &Searched { ranges, ..Searched::default() });
        }
    }

    fn forget_changes(&mut self) -> Result<()> {
        let Some((client, stored)) = &mut self.cluster else { return Ok(()) };
        Map::put(client, &stored.id, None).map_err(|error| Stop::failed(format_args!("{}: {error}", self.name)))
    }

    /// Changes the legs, and writes the record if it differs then.
    ///
    /// # Errors
    /// The record was not written.
    pub fn change(&mut self, change: impl Fn(&mut Leg)) -> Result<()> {
        let before = self.mirror.clone();
        self.mirror.legs.iter_mut().for_each(change);
        if self.mirror == before { Ok(()) } else { self.put() }
    }

    /// The legs, for a change that [`Self::put`] writes.
    pub fn legs_mut(&mut self) -> &mut [Leg] {
        &mut self.mirror.legs
    }

    /// Notes that a leg's superblock says that its resync has not ended. Without a record that is the only sign of a leg
    /// that has never had all data.
    pub fn note_unfinished(&mut self, leg: usize) {
        if !self.mirror.has_current() {
            self.mirror.legs[leg].copy.state = State::Incomplete;
        }
    }

    /// All legs but `index` need a full resync, because no bitmap notes what they miss.
    pub fn trust_only(&mut self, index: usize, why: &str) {
        for (place, leg) in self.mirror.legs.iter_mut().enumerate() {
            leg.mark(place == index, now(), why);
            leg.rebuild = place != index;
        }
    }

    /// Notes that the leg `index` is about to be written directly, bypassing md and its bitmaps. Each other leg gets a
    /// full resync, unless it is in sync and `in_reach`. If `index` is stale, it gets that resync itself. A leg that is
    /// `in_table` has to leave the kernel's table for its resync. Both slices have an entry for each leg.
    ///
    /// # Errors
    /// The record was not written.
    pub fn note_bypass(&mut self, index: usize, in_reach: &[bool], in_table: &[bool]) -> Result<()> {
        let before = self.mirror.clone();
        let mut leaving = Vec::new();
        let is_source = before.legs[index].copy.is_in_sync();
        for (other, leg) in self.mirror.legs.iter_mut().enumerate() {
            let misses_the_write = other != index && !(leg.copy.is_in_sync() && in_reach[other]);
            let needs_resync = if is_source { misses_the_write } else { other == index };
            if needs_resync {
                if in_table[other] {
                    leaving.push(leg.copy.id.clone());
                }
                leg.mark(false, now(), "bad sectors of a leg were given up");
                leg.rebuild = true;
                self.mirror.log_is_old = true;
            }
        }
        if let Ok(next) = self.mirror.after_distrusting(&leaving, now()) {
            self.mirror = next;
        }
        for leg in self.mirror.legs.iter_mut().filter(|leg| leaving.contains(&leg.copy.id)) {
            leg.copy.why = REBUILDING.into();
        }
        if self.mirror == before { Ok(()) } else { self.put() }
    }

    pub fn is_replaced(&self, leg: usize) -> bool {
        self.mirror.legs[leg].copy.state == State::Replaced
    }

    /// Chooses the legs that are `usable`, and returns their indexes, an in-sync leg first. `stale` is the admin's
    /// reason to use them although none is known to be in sync.
    ///
    /// # Errors
    /// No usable leg is known to be in sync, so acknowledged writes could be lost.
    pub fn choose(&mut self, usable: &[bool], stale: Option<&str>) -> Result<Vec<usize>> {
        let name = &self.name;
        let mut order: Vec<_> = (0..usable.len()).filter(|leg| usable[*leg]).collect();
        let is_mirror = self.mirrored.kind == Kind::Mirror;
        if order.is_empty() || (self.cluster.is_none() && is_mirror && usable.contains(&false)) {
            return Err(Stop::activation_refused(format_args!("partial LV {name}.")));
        }
        if self.cluster.is_none() {
            return Ok(order);
        }
        let chosen = match self.mirror.with_only(usable, now()) {
            // With type `mirror`, nothing on the disks says which leg has missed writes.
            Ok(_) if is_mirror && !self.mirror.has_current() => Err(Unusable::Unknown),
            chosen => chosen,
        };
        self.mirror = match (chosen, self.mirror.acceptable(usable), stale) {
            (Ok(next), ..) => next,
            (Err(_), None, _) => return Err(self.only_incomplete(order[0])),
            (Err(_), Some(best), Some(reason)) => self.mirror.accepting(best, now(), reason),
            (Err(why), Some(best), None) => return Err(self.refusal(&why, usable, best)),
        };
        order.retain(|leg| !self.mirror.legs[*leg].has_given_up_writes());
        // Legs in sync come first. Among equals, those on replaced disks come last.
        order.sort_by_key(|leg| (!self.mirror.legs[*leg].copy.is_in_sync(), self.is_replaced(*leg)));
        Ok(order)
    }

    /// The error if no usable leg has ever had all data.
    fn only_incomplete(&self, leg: usize) -> Stop {
        let name = &self.name;
        let leg = &self.mirror.legs[leg].copy.volume;
        Stop::activation_refused(format_args!("{name}: no leg with data is in reach."))
            .then(format_args!("{leg} has never had all data. Bring the other disk back, or restore a backup."))
            .then(format_args!(
                "If the disk that {leg} had before its rebuild is back: vg-tool lvconvert --repair {name}"
            ))
    }

    /// The error if no usable leg is known to be in sync. `first` is the leg that `--accept-stale` would use.
    fn refusal(&self, why: &Unusable, usable: &[bool], first: usize) -> Stop {
        let name = &self.name;
        let Copy { volume: first, since, fill, .. } = &self.mirror.legs[first].copy;
        let lost = match (why, fill) {
            (Unusable::Unknown, _) => "what only the others have".to_owned(),
            (_, None) => format!("what was written since {}", utc(*since)),
            (_, Some(_)) => {
                format!("a part of what was written since {}, so that its file system may be damaged", utc(*since))
            }
        };
        let why = match why {
            Unusable::Unknown => {
                let away = self.mirror.legs.iter().zip(usable).find(|(_, usable)| !**usable);
                let away = away.map(|(leg, _)| format!(", and {} is not in reach", leg.copy.volume));
                format!("nobody knows which of its legs are in sync{}", away.unwrap_or_default())
            }
            Unusable::OnlyOld(current) => {
                let Copy { volume, home, .. } = &self.mirror.legs[current[0]].copy;
                let on = if home.is_empty() { String::new() } else { format!(" on {home}") };
                format!("its newest copy is {volume}{on}, which is not in reach")
            }
        };
        Stop::activation_refused(format_args!("{name}: {why}.")).then(format_args!(
            "To go on with {first}, and lose {lost}: vg-tool lvchange -aey --accept-stale REASON {name}"
        ))
    }

    /// Writes the record before or after loading a table with these `legs`. It gets a new revision even if nothing has
    /// changed, so that the compare-and-set of a vg-keeper that has seen an earlier table fails.
    ///
    /// # Errors
    /// The record was not written.
    pub fn write(&mut self, mirror: Mirror, legs: &[usize]) -> Result<()> {
        self.mirror = mirror;
        for index in legs {
            if self.is_replaced(*index) {
                self.mirror.legs[*index].copy.state = State::Incomplete;
            }
        }
        self.put()
    }

    /// Writes the record with the present names of the legs.
    ///
    /// # Errors
    /// The record was not written.
    pub fn put(&mut self) -> Result<()> {
        let Some((client, stored)) = &mut self.cluster else { return Ok(()) };
        let Err(error) = stored.put(client, Some(self.mirror.clone())) else { return Ok(()) };
        self.has_write_conflict = error.refusal().is_some_and(|failure| failure.kind == ErrorKind::Changed);
        Err(inaccessible(&self.name, &error.with_causes()))
    }

    /// Refuses a change of the volume unless all legs and the log are in sync.
    ///
    /// # Errors
    /// A leg is stale.
    pub fn check_whole(&self, change: &str) -> Result<()> {
        if self.cluster.is_none() || self.mirror.is_whole() {
            return Ok(());
        }
        Err(Stop::failed(format_args!("Cannot {change} while a leg of {} is not in sync.", self.name))
            .then("vg-keeper resyncs the leg while the volume is active. See: vg-tool lvs -a -o +copy_state"))
    }
}

fn inaccessible(volume: &str, why: &str) -> Stop {
    Stop::failed(format_args!("{volume}: cannot access the cluster's record of its legs: {why}"))
}

/// Updates the records of in-sync legs before the metadata `new` is written.
///
/// # Errors
/// The change would hide that a leg is stale, or the cluster has no majority.
pub fn prepare(old: &Vg, new: &Vg) -> Result<()> {
    for (lv, mirrored) in old.lvs.iter().filter_map(|lv| Some((lv, Mirrored::of(old, lv)?))) {
        let legs = |after| Mirrored::of(new, after).map_or(1, |after| after.legs.len());
        if old.is_clustered() && new.lvs.with_id(lv.id).is_some_and(|after| legs(after) < mirrored.legs.len()) {
            shrink(old, new, lv, &mirrored)?;
        }
    }
    for (lv, mirrored) in new.lvs.iter().filter_map(|lv| Some((lv, Mirrored::of(new, lv)?))) {
        let before = old.lvs.with_id(lv.id);
        match before.and_then(|before| Some((before, Mirrored::of(old, before)?))) {
            Some((before, parts)) if old.is_clustered() && !new.is_clustered() => {
                Record::read(old, before, &parts)?.check_whole("make the group local")?;
            }
            Some((_, parts)) if old.is_clustered() && parts.legs.len() < mirrored.legs.len() => {
                grow(old, new, lv, &mirrored)?;
            }
            None if old.is_clustered() && before.is_some() => grow(old, new, lv, &mirrored)?,
            Some((before, parts)) if old.is_clustered() && before.extents() != lv.extents() => {
                let mut record = Record::read(old, before, &parts)?;
                record.check_whole("change the size")?;
                record.forget_changes()?;
            }
            Some(_) if old.is_clustered() => {}
            _ if new.is_clustered() => {
                let mut record = Record::read(new, lv, &mirrored)?;
                // A new `raid1` writes to all legs from the start, so all are in sync. For an existing `raid1`,
                // vg-keeper finds the in-sync legs from the superblocks.
                let legs_in_sync = match (mirrored.kind, before) {
                    (Kind::Mirror, _) => 1,
                    (Kind::Raid1, None) => usize::MAX,
                    (Kind::Raid1, Some(_)) => 0,
                };
                for (index, leg) in record.mirror.legs.iter_mut().enumerate() {
                    let is_new = before.is_none() && index >= legs_in_sync;
                    let state = if is_new { State::Incomplete } else { State::in_sync_if(index < legs_in_sync) };
                    leg.copy = Copy { state, since: now(), ..leg.copy.clone() };
                }
                record.put()?;
            }
            _ => {}
        }
    }
    Ok(())
}

/// Records that parts of a volume are about to get other extents, which have no data. `homes` has the id of each such
/// part, and the host of its new extents.
///
/// # Errors
/// No in-sync leg would be left, or the cluster has no majority.
pub fn replace(vg: &Vg, lv: &Lv, mirrored: &Mirrored<'_>, homes: &[(String, String)]) -> Result<()> {
    Record::update(vg, lv, mirrored, |record| {
        let home = |leg: &Leg| homes.iter().find(|(id, _)| *id == leg.copy.id).map(|(_, home)| home);
        let stays: Vec<_> = record.mirror.legs.iter().map(|leg| home(leg).is_none()).collect();
        record.choose(&stays, None)?;
        for leg in &mut record.mirror.legs {
            let Some(home) = home(leg) else { continue };
            leg.rebuild = true;
            leg.rests = false;
            leg.rest = None;
            leg.copy.rebuild_on(home, now());
        }
        record.mirror.log_is_old = true;
        record.put()
    })
}

/// Records that the legs with the ids `images` need a full resync. vg-keeper takes them out of the table and puts them
/// back, as it does after their disk was replaced.
///
/// # Errors
/// No in-sync leg would be left, or the cluster has no majority.
pub fn rebuild(vg: &Vg, lv: &Lv, mirrored: &Mirrored<'_>, images: &[String]) -> Result<()> {
    Record::update(vg, lv, mirrored, |record| {
        let last = |_| Stop::failed(format_args!("Cannot rebuild the only in-sync leg of {}.", record.name));
        record.mirror = record.mirror.after_distrusting(images, now()).map_err(last)?;
        for leg in record.mirror.legs.iter_mut().filter(|leg| images.contains(&leg.copy.id)) {
            leg.copy.why = REBUILDING.into();
        }
        record.put()
    })
}

/// Adds new legs to the record as stale. If the volume was linear, its first leg is recorded as in sync.
fn grow(old: &Vg, new: &Vg, lv: &Lv, mirrored: &Mirrored<'_>) -> Result<()> {
    Record::update(new, lv, mirrored, |record| {
        let is_new = |leg: &Leg| old.lvs.iter().all(|known| old.id_of(known) != leg.copy.id);
        let was_linear = record.mirror.legs.iter().all(is_new);
        for (index, leg) in record.mirror.legs.iter_mut().enumerate().filter(|(_, leg)| is_new(leg)) {
            if was_linear && index == 0 {
                leg.mark(true, now(), "");
            } else {
                leg.rebuild = true;
                leg.copy.rebuild_on("", now());
            }
        }
        if !record.mirror.has_current() {
            return Err(Stop::failed(format_args!(
                "The cluster does not know yet which legs of {} are in sync.",
                record.name
            ))
            .then("vg-keeper finds out while the volume is active."));
        }
        record.put()
    })
}

/// Removes from the record the legs that `new` has split off. They miss later writes, so must not count as in sync.
fn shrink(old: &Vg, new: &Vg, lv: &Lv, mirrored: &Mirrored<'_>) -> Result<()> {
    Record::update(old, lv, mirrored, |record| {
        let is_plain = |id: &String| new.lvs.iter().any(|part| new.id_of(part) == *id && new.whole(part).is_none());
        record.mirror.legs.retain(|leg| !is_plain(&leg.copy.id));
        record.check_whole("remove other legs")?;
        record.put()
    })
}

/// Deletes the records that the group `new` does not need any more.
pub fn forget(old: &Vg, new: &Vg) {
    let is_gone = |lv: &&Lv| !new.is_clustered() || new.lvs.with_id(lv.id).is_none_or(|it| it.kind() != lv.kind());
    let mirrored = old.lvs.iter().filter(|lv| old.is_clustered() && Mirrored::of(old, lv).is_some());
    for lv in mirrored.filter(is_gone) {
        delete(old, lv);
    }
}

/// Deletes the record of a volume that is no longer mirrored. If that fails, vg-keeper retries with a refresh.
pub fn delete(vg: &Vg, lv: &Lv) {
    if let Ok(mut client) = Client::connect(None)
        && let Ok(mut stored) = Stored::get(&mut client, &vg.id_of(lv))
        && stored.revision != 0
    {
        let _ = stored.put(&mut client, None);
        let _ = Map::put(&mut client, &stored.id, None);
        if let Ok((_, Some(pause))) = client.last_seen_key(&format!("{PAUSED}{}", stored.id)) {
            let _ = client.replace(&pause.key, None, pause.revision);
        }
    }
}
