//! Moves the next piece of a volume.
//!
//! A piece of an inactive volume is copied under the group's lock, which keeps every host from activating it. A piece
//! of an active volume is copied without that lock, and then the areas written meanwhile are copied again. The device
//! is suspended only for the last such round and for the metadata change.

use std::rc::Rc;
use std::time::{Duration, Instant};

use lvm2_edit::{Move, advance_move, disks};
use lvm2_format::{Id, Lv, Vg};
use nines_proto::ctl::Mode;
use nines_proto::records::unreadable::{Searched, Unreadable};

use super::homes;
use super::spans::Spans;
use crate::args::stop::{Context, Result, Stop};
use crate::changes::opened::{Opened, Purpose};
use crate::changes::sectors::{check_readable, note_unreadable};
use crate::changes::session::Session;
use crate::cluster::lock::{Cluster, lv_resource};
use crate::devices::{BlockedSignals, Writes};
use crate::disks::dev::Device;
use crate::disks::{backup, missing};

/// The longest piece of an active volume, in sectors: 1 GiB.
const LONGEST_PIECE: u64 = 1 << 21;
/// The time limit for copying while the group is locked. A failover may be waiting for that lock.
const LOCKED_TIME_LIMIT: Duration = Duration::from_secs(1);
/// The time limit for copying while the volume is suspended, and the guest's requests wait.
const SUSPENSION_TIME_LIMIT: Duration = Duration::from_millis(150);
/// How often the written parts of a piece are copied again before the group is locked.
const ROUNDS: usize = 4;

/// The result of an attempt to move one piece.
pub enum Step {
    /// The move continues with this metadata. It may not have advanced, if the volume was started or stopped.
    Moved(Rc<Vg>),
    /// The metadata no longer has this move.
    Ended,
    /// Another host has the volume active.
    Elsewhere,
}

/// Carries out one move.
pub struct Mover<'a> {
    session: &'a Session,
    group: &'a str,
    /// The id of the hidden volume with the destination extents, which identifies the move.
    reserve: Id,
    /// The cluster connection that holds the lock of the move's reserve volume.
    lock: Option<&'a Cluster>,
    /// The length of the next piece, in extents. It is short if the guest writes faster than its writes are copied.
    length: u32,
}

/// The state that must stay the same while a piece of an active volume is copied. Otherwise the copy is repeated.
#[derive(PartialEq, Eq)]
struct Preconditions {
    volume: Id,
    /// The first extent of the volume that has not moved yet.
    start: u32,
    /// The uuid of the device with the volume's extents, if it has one.
    device: Option<String>,
    /// The generation of this host's lock of the volume.
    generation: Option<u64>,
}

impl<'a> Mover<'a> {
    pub fn new(session: &'a Session, vg: &'a Vg, reserve: Id, lock: Option<&'a Cluster>) -> Self {
        Self { session, group: &vg.name, reserve, lock, length: u32::MAX }
    }

    /// Copies the next piece of the volume, and commits its new place in the metadata.
    ///
    /// # Errors
    /// A disk is missing or fails, or the group cannot be changed. The piece has moved completely or not at all.
    pub fn piece(&mut self) -> Result<Step> {
        let mut opened = self.open()?;
        let vg = opened.vg();
        let Some(pvmove) = self.find(&vg) else { return Ok(Step::Ended) };
        // A move without a volume has nothing to copy. Only its reserve is left to remove.
        let Some(lv) = pvmove.volume else { return self.commit(opened, &pvmove, 0) };
        let Some(preconditions) = self.preconditions(&mut opened, &pvmove, lv)? else { return Ok(Step::Elsewhere) };
        let longest = u32::try_from(LONGEST_PIECE / vg.extent_size).unwrap_or(u32::MAX).max(1);
        let mut spans = Spans::open(&mut opened, &pvmove, longest.min(self.length), self.lock)?;
        if !spans.has_others() {
            let sectors = spans.sectors();
            check_readable(&mut opened, lv, &(sectors.start * 512..sectors.end * 512))?;
        }
        let copied = self.copy(opened, &pvmove, &preconditions, &mut spans);
        match spans.unreadable.get().filter(|searched| !searched.pages.is_empty()) {
            Some(searched) => Err(note_unreadable(&mut self.open()?, lv, searched)),
            None => copied,
        }
    }

    fn copy(
        &mut self,
        opened: Opened,
        pvmove: &Move<'_>,
        preconditions: &Preconditions,
        spans: &mut Spans<'_>,
    ) -> Result<Step> {
        let Some(uuid) = preconditions.device.clone() else {
            spans.copy(&[spans.sectors()], LOCKED_TIME_LIMIT)?;
            return self.commit(opened, pvmove, spans.extents());
        };
        let program = format!("vg-tool-{}", self.reserve.compact().replace(['!', '#'], "-"));
        let mut writes = Writes::count(self.session.need_mapper()?, uuid, program, &spans.sectors())?;
        drop(opened);
        spans.copy(&[spans.sectors()], Duration::MAX)?;
        for _ in 0..ROUNDS {
            let began = Instant::now();
            let Ok(written) = writes.since() else { break };
            spans.copy(&written, Duration::MAX)?;
            if began.elapsed() < SUSPENSION_TIME_LIMIT {
                break;
            }
        }
        self.switch(preconditions, spans, writes)
    }

    /// Switches the active volume to the copied extents, or to the first of them if time runs out.
    fn switch(&mut self, before: &Preconditions, spans: &mut Spans<'_>, mut writes: Writes<'_>) -> Result<Step> {
        let mut opened = self.open()?;
        let vg = opened.vg();
        let Some(pvmove) = self.find(&vg) else { return Ok(Step::Moved(vg)) };
        let Some(lv) = pvmove.volume else { return Ok(Step::Moved(vg)) };
        let is_same = self.preconditions(&mut opened, &pvmove, lv)?.as_ref() == Some(before);
        if !is_same || !writes.is_unbroken() || !spans.is_still_valid_for(&mut opened, &pvmove) {
            return Ok(Step::Moved(vg));
        }
        spans.copy(&writes.since()?, LOCKED_TIME_LIMIT)?;
        self.prepare(&mut opened, &pvmove)?;
        // Block signals: if this command exited now, the volume would stay suspended until the next command.
        let _blocked_signals = BlockedSignals::begin().at(&lv.name)?;
        self.hold_and_write(opened, &pvmove, lv, spans, writes)
    }

    fn hold_and_write(
        &mut self,
        mut opened: Opened,
        pvmove: &Move<'_>,
        lv: &Lv,
        spans: &mut Spans<'_>,
        mut writes: Writes<'_>,
    ) -> Result<Step> {
        let held = opened.activation(self.session)?.hold(lv, &writes.uuid);
        if let Err(stop) = held.and_then(|()| spans.copy(&writes.since()?, SUSPENSION_TIME_LIMIT)) {
            return opened.finish_devices(self.session).and(Err(stop));
        }
        // Delete the write counters before the commit: after the last piece, no later command would delete them.
        drop(writes);
        self.length = spans.extents().saturating_mul(2);
        self.write(opened, pvmove, spans.extents())
    }

    /// Locks the group. Accepts a local group with a missing disk too, so that a move to that disk can be aborted.
    fn open(&self) -> Result<Opened> {
        Opened::lock_and_read(self.session, self.group, Purpose::Repair)
    }

    /// After the failure `stop` it is unknown whether the old or the new metadata is valid. Opening the group decides that.
    fn reopen_after_failure(&self, opened: Opened, stop: Stop) -> Stop {
        drop(opened);
        match self.open() {
            Ok(_) => stop,
            Err(also) => stop.then(also.message),
        }
    }

    fn find<'v>(&self, vg: &'v Vg) -> Option<Move<'v>> {
        Move::all(vg).find(|pvmove| pvmove.reserve.id == self.reserve)
    }

    /// Reads the state that must not change during the copy. `None`: another host may write to the volume.
    fn preconditions(&self, opened: &mut Opened, pvmove: &Move<'_>, lv: &Lv) -> Result<Option<Preconditions>> {
        let vg = opened.vg();
        let mut generation = None;
        if let Some(cluster) = &mut opened.cluster {
            let resource = lv_resource(&vg, lv);
            for (_, holder) in cluster.granted()?.into_iter().filter(|(name, _)| *name == resource) {
                if holder.node != cluster.node || holder.mode != Mode::Ex {
                    return Ok(None);
                }
                generation = Some(holder.generation);
            }
        }
        if !vg.is_clustered() {
            missing::check_whole(opened.group())?;
        }
        missing::check_volume(opened.group(), &vg, lv)?;
        missing::check_volume(opened.group(), &vg, pvmove.reserve)?;
        // Without device-mapper, a volume is known to be inactive only if nothing at all is built on its disks.
        let is_held =
            |pv: usize| opened.group().devices[pv].is_some_and(|at| opened.world.pvs[at].device.has_holders());
        let may_be_active =
            generation.is_some() || self.session.mapper().is_some() || disks(&vg, lv).into_iter().any(is_held);
        let device = if may_be_active { opened.activation(self.session)?.extents_device(lv)? } else { None };
        Ok(Some(Preconditions { volume: lv.id, start: pvmove.left.start, device, generation }))
    }

    fn commit(&self, mut opened: Opened, pvmove: &Move<'_>, count: u32) -> Result<Step> {
        self.prepare(&mut opened, pvmove)?;
        self.write(opened, pvmove, count)
    }

    /// Does the slow checks and record updates before the metadata changes, while the volume is not suspended yet.
    fn prepare(&self, opened: &mut Opened, pvmove: &Move<'_>) -> Result<()> {
        let vg = opened.vg();
        missing::check_change(&opened.world, opened.group(), &opened.with_missing(Vg::clone(&vg)))?;
        let devices = &opened.group().devices;
        let disks = disks(&vg, pvmove.reserve);
        let destinations = disks.into_iter().filter_map(|pv| Some(&opened.world.pvs[devices[pv]?].device));
        let exports = destinations.filter_map(Device::remote_address).collect();
        let Some(cluster) = &mut opened.cluster else { return Ok(()) };
        let Some(lv) = pvmove.volume else { return Ok(()) };
        homes::clear_home(&mut cluster.client, &vg.id_of(lv), &exports).at(format_args!("{}/{}", self.group, lv.name))
    }

    /// Writes the metadata with `count` more extents moved, and resumes the volume. The old metadata is not archived:
    /// its extents are stale from now on, and a long move would push all other files out of the archive.
    fn write(&self, mut opened: Opened, pvmove: &Move<'_>, count: u32) -> Result<Step> {
        let session = self.session;
        let old = opened.vg();
        let mut vg = opened.with_missing(advance_move(&old, &pvmove.reserve.name, count)?);
        let mut precommitted = match opened.precommit(session, &mut vg) {
            Ok(precommitted) => precommitted,
            Err(stop) => return opened.finish_devices(session).and(Err(stop)),
        };
        // Commit to the source disk first: a local group has no cluster record that would reject its old metadata.
        let [sources, _] = pvmove.next(&old, count);
        for run in sources {
            precommitted.writer.begin_with(old.pvs[run.pv].id);
        }
        let written = match precommitted.commit(session, opened.cluster.as_ref()) {
            Ok(written) => written,
            Err(stop) => return Err(self.reopen_after_failure(opened, stop)),
        };
        opened.replace(vg);
        let is_everywhere = written.is_everywhere();
        match written.record(&opened.vg()) {
            Ok(()) => opened.finish_devices(session)?,
            Err(stop) if is_everywhere => return opened.finish_devices(session).and(Err(stop)),
            Err(stop) => return Err(self.reopen_after_failure(opened, stop)),
        }

        if let (Some(cluster), Some(lv)) = (opened.cluster.as_mut(), pvmove.volume) {
            // The new extents have no bad sectors. If this fails, vg-keeper finds that out when it reads them again.
            let [start, end] = [0, count].map(|more| u64::from(pvmove.left.start + more) * old.extent_size * 512);
            let moved = Searched { ranges: std::iter::once(start..end).collect(), pages: [].into() };
            let _ =
                Unreadable::note(&mut cluster.client, (&old.id_of(lv), &format!("{}/{}", old.name, lv.name)), &moved);
        }
        crate::changes::mirror::record_homes(&opened, &old);
        backup::backup(&session.conf, &session.host, &opened.vg(), session.say);
        Ok(Step::Moved(opened.vg()))
    }
}
