//! Finds the legs of a clustered `raid1` volume that must stay out of its next table although their disks are present.
//!
//! Such a leg is called "unfit". Its disk fails or cannot be written, or is so slow that it would delay the volume's
//! start. Or the leg needs a long resync, and this host already runs as many resyncs as it may.

use std::cell::LazyCell;

use lvm2_edit::disks;
use lvm2_format::mirrored::{Kind, Leg, Mirrored};
use lvm2_format::{Lv, Vg};
use md_format::Meta;
use nines_cli::now;
use nines_proto::records::copies::{SLOW, State, UNWRITABLE};
use nines_proto::records::mirrors::{Mirror, whole_name};
use replica::host_raid::{Found as Parts, Health, LEGS, RESYNCS, SyncAction, Top, plan, waiting};

use super::Activation;
use super::wipe::{read_start_on_disk, write_start_on_disk};
use crate::args::say::error;
use crate::args::stop::{Result, Stop};
use crate::cluster::legs::Record;
use crate::cluster::unwritable;
use crate::disks::scan::Found;

/// Seconds until vg-keeper tries a slow leg again.
const SLOW_LEG_REST_SECONDS: u64 = 60;
/// A resync by the bitmap is long from this many bytes on: ten seconds at 1 Gbit/s.
const LONG_RESYNC_BYTES: u64 = 1 << 30;

/// Why a leg is left out.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Unfit {
    /// Its superblock or its bitmap cannot be read or written. It counts as missing.
    Failing,
    /// Its disk can only be read.
    Unwritable,
    /// Its disk is slow, and another leg has the data.
    Slow,
    /// Its resync waits, because [`RESYNCS`] others are running. vg-keeper adds the leg later.
    Waiting,
}

impl Activation<'_> {
    /// Tests the legs for which `enter` is true, which are about to join the table. Returns for each leg why it is
    /// unfit, or `None`. A slow leg is left out only when the volume starts, and only if a working leg is in sync.
    pub(super) fn unfit(
        &self,
        vg: &Vg,
        mirrored: &Mirrored<'_>,
        known: &Mirror,
        enter: &[bool],
        is_start: bool,
    ) -> Vec<Option<Unfit>> {
        let legs = &mirrored.legs;
        let entering =
            (0..legs.len()).filter(|index| enter[*index] && vg.is_clustered() && legs[*index].meta.is_some());
        let (slow, quick): (Vec<_>, Vec<_>) =
            entering.partition(|index| is_start && legs[*index].parts().any(|part| self.is_slow(vg, part)));
        let mut unfit = vec![None; legs.len()];
        for &index in &quick {
            unfit[index] = self.try_leg(vg, &legs[index]);
        }
        let has_source = quick.iter().any(|index| unfit[*index].is_none() && known.legs[*index].copy.is_in_sync());
        for index in slow {
            unfit[index] = match self.recorded(vg, &legs[index]) {
                None if has_source => Some(Unfit::Slow),
                recorded => recorded,
            };
        }
        unfit
    }

    /// Marks the joining legs that need a long resync as [`Unfit::Waiting`], if this host has no free slot for a
    /// resync. A new leg never waits, because the command that made it has got a slot. Nor does a resync that has begun
    /// elsewhere.
    pub(super) fn note_waiting(
        &self,
        vg: &Vg,
        mirrored: &Mirrored<'_>,
        known: &Mirror,
        usable: &[bool],
        enter: &[bool],
        unfit: &mut [Option<Unfit>],
    ) {
        let fit: Vec<_> = (0..unfit.len()).filter(|index| usable[*index] && unfit[*index].is_none()).collect();
        let may_wait = |index: &usize| {
            let copy = &known.legs[*index].copy;
            enter[*index] && !copy.state.is_incomplete() && copy.fill.is_none()
        };
        let has_source = fit.iter().any(|index| known.legs[*index].copy.is_in_sync());
        let has_resync_to_delay = fit.len() >= 2 && has_source && fit.iter().any(may_wait);
        let is_clustered_raid1 = vg.is_clustered() && mirrored.kind == Kind::Raid1;
        if !has_resync_to_delay || !is_clustered_raid1 {
            return;
        }
        let sectors = vg.sectors(mirrored.legs[0].image);
        let read = |index: usize| {
            if !fit.contains(&index) {
                return None;
            }
            let part = mirrored.legs[index].meta?;
            read_start_on_disk(self.world, vg, part, Meta::length_for(sectors, mirrored.region_size)).ok()
        };
        let starts: Vec<_> = (0..unfit.len()).map(|index| read(index).unwrap_or_default()).collect();
        let metas: Vec<_> = starts.iter().map(|bytes| Meta::read(bytes, sectors)).collect();
        // After a crash the record has all legs in sync, and only the plan tells which one is the source. It has none for a
        // volume that has never run as a mirror, and that needs all its legs.
        let plan = plan(known, &Parts { legs: &fit, metas: &metas, is_running: false, sectors, now: now() });
        let Some((source, _)) = plan.source else { return };
        let is_full = LazyCell::new(|| self.resyncs() >= RESYNCS);
        for index in fit.iter().filter(|index| may_wait(index) && plan.running.is_old(**index)) {
            let mut merged = starts[source].clone();
            Meta::merge(&mut merged, &starts[*index], sectors);
            let is_long = plan.running.legs[*index].rebuild || Meta::dirty_bytes(&merged, sectors) >= LONG_RESYNC_BYTES;
            if is_long && *is_full {
                let name = &mirrored.legs[*index].image.name;
                error(format_args!("WARNING: {}/{name}: its resync begins when another one has ended.", vg.name));
                if let Some(whole) = vg.whole(mirrored.legs[*index].image) {
                    waiting::tell(&vg.name, &whole.name);
                }
                unfit[*index] = Some(Unfit::Waiting);
            }
        }
    }

    /// How many resyncs run on this host.
    fn resyncs(&self) -> usize {
        let uuids = self.mapper.list().unwrap_or_default().into_iter().filter_map(|device| device.uuid);
        let top = |uuid: String| Top::read(&self.mapper.table(&uuid).ok()?, &self.mapper.state(&uuid).ok()?);
        let runs = |top: &Top| {
            top.action != SyncAction::Idle && top.parts.values().any(|it| matches!(it, Health::Resyncing(_)))
        };
        uuids.filter(|uuid| uuid.ends_with(LEGS)).filter_map(top).filter(runs).count()
    }

    fn disks_of(&self, vg: &Vg, part: &Lv) -> Vec<&Found> {
        let devices = self.world.devices_of(vg);
        disks(vg, part).into_iter().filter_map(|pv| Some(&self.world.pvs[devices[pv]?])).collect()
    }

    /// A disk may also have turned slow during this command's scan, or while an earlier volume was started.
    pub(super) fn is_slow(&self, vg: &Vg, part: &Lv) -> bool {
        let is_slow = |disk: &&Found| disk.is_slow || replica::slow::first_block(&disk.device.sysfs).is_some();
        self.disks_of(vg, part).iter().any(is_slow)
    }

    /// [`Unfit::Unwritable`], if the cluster has recorded that for a disk of the leg.
    fn recorded(&self, vg: &Vg, leg: &Leg<'_>) -> Option<Unfit> {
        let mut disks = leg.parts().flat_map(|part| self.disks_of(vg, part));
        disks.any(|disk| self.group.unwritable.contains(&disk.label.id)).then_some(Unfit::Unwritable)
    }

    /// Tests a leg by writing the first block of its metadata back. No table may be using the leg. `None`: the leg
    /// works.
    fn try_leg(&self, vg: &Vg, leg: &Leg<'_>) -> Option<Unfit> {
        if let Some(unfit) = self.recorded(vg, leg) {
            return Some(unfit);
        }
        let part = leg.meta?;
        let read = read_start_on_disk(self.world, vg, part, 4096);
        let written = read.and_then(|bytes| write_start_on_disk(self.world, vg, part, &bytes));
        // That block says nothing about the leg's other disks.
        let own = self.disks_of(vg, part);
        let mut doubtful = self.disks_of(vg, leg.image);
        doubtful.retain(|disk| own.iter().all(|own| own.label.id != disk.label.id));
        if let Err(stop) = &written {
            error(format_args!("WARNING: {}/{}: this leg is left out: {}", vg.name, part.name, stop.message));
            doubtful.extend(own);
        }
        let is_unwritable = doubtful.into_iter().any(|disk| unwritable::probe(vg, disk));
        // The kernel also writes the bitmap, which lies behind that block.
        let has_failed = written.is_err() || leg.parts().any(|part| self.mapper.has_failed_a_start(&vg.id_of(part)));
        if is_unwritable {
            Some(Unfit::Unwritable)
        } else if has_failed {
            Some(Unfit::Failing)
        } else {
            None
        }
    }

    /// A start has failed before the volume got any request. If that is because its source has just failed, a leg that was
    /// in sync `before` takes its place. Otherwise the volume would wait for a dead disk beside a sound one.
    pub(super) fn replace_failed_source(
        &self,
        vg: &Vg,
        lv: &Lv,
        mirrored: &Mirrored<'_>,
        before: &Mirror,
    ) -> Result<()> {
        let mut record = Record::read(vg, lv, mirrored)?;
        let former = (0..before.legs.len()).filter(|index| before.legs[*index].copy.is_in_sync());
        let (others, sources): (Vec<_>, Vec<_>) = former.partition(|index| record.mirror().is_old(*index));
        let works = |index: &usize| self.try_leg(vg, &mirrored.legs[*index]).is_none();
        let Some(successor) = others.into_iter().find(works) else { return Ok(()) };
        if sources.iter().any(works) {
            return Ok(());
        }
        record.trust_only(successor, "its disk failed at a start");
        record.put()
    }
}

/// Records why the `unfit` legs are stale, if a `usable` leg is in sync.
///
/// # Errors
/// No usable leg is in sync, because the in-sync leg cannot be written.
pub fn note(record: &mut Record<'_>, unfit: &[Option<Unfit>], usable: &[bool], accepts_stale: bool) -> Result<()> {
    let legs = record.legs_mut();
    let has_source = legs.iter().zip(usable).any(|(leg, usable)| *usable && leg.copy.is_in_sync());
    for (leg, unfit) in legs.iter_mut().zip(unfit) {
        let Some(unfit) = unfit else { continue };
        match unfit {
            Unfit::Unwritable if has_source => leg.mark(false, now(), UNWRITABLE),
            Unfit::Waiting if leg.copy.is_in_sync() => {
                leg.mark(false, now(), "its resync after a crash waits for its turn");
            }
            Unfit::Slow if has_source => {
                leg.copy.mark(State::Slow { until: now() + SLOW_LEG_REST_SECONDS }, now(), SLOW);
                leg.rests |= leg.copy.state.is_slow();
            }
            Unfit::Unwritable if leg.copy.is_in_sync() && !accepts_stale => {
                let volume = &leg.copy.volume;
                let whole = whole_name(&leg.copy.volume);
                return Err(Stop::activation_refused(format_args!(
                    "{whole}: its newest copy is {volume}, and {UNWRITABLE}."
                ))
                .then("vg-keeper copies the data to another leg, and then the volume can start.")
                .then(format_args!("If the other leg's disk is gone for good: vg-tool lvconvert --repair {whole}")));
            }
            Unfit::Failing | Unfit::Unwritable | Unfit::Slow | Unfit::Waiting => {}
        }
    }
    Ok(())
}
