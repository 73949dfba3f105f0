//! The devices of a mirrored volume. In a clustered group each part has a gate, and the table with the legs is always
//! in the device `-real`. So that table can be replaced or removed while the volume's own device stays open.
//!
//! ```text
//! VG-web   linear ──> VG-web-real   raid or mirror ──> VG-web_rimage_0   gate ──> VG-web_rimage_0-path   extents
//! ```
//!
//! A volume that was linear keeps its gate until it is deactivated, because the kernel gives a `multipath` device no
//! other kind of table. That gate waits for no disk, and `VG-web-path` behind it has the role of the volume's own device.

use std::io;

use lvm2_edit::disks;
use lvm2_format::mirrored::{Kind, Leg, Mirrored};
use lvm2_format::{Lv, Vg};
use nines_sys::dm::Info;
use replica::gate::BEHIND;
use replica::host_raid::{GROWS, Health, LEGS, Plan, SyncAction, Top, WHOLE, maps_legs};

use super::kernel::BlockedSignals;
use super::settle::Work;
use super::stack::{Layer, Stack, Table};
use super::unfit::{self, Unfit};
use super::{Activation, Mapper, dm_uuid, working_uuid, written};
use crate::args::stop::{Context, Result, Stop};
use crate::args::values::LvMode;
use crate::cluster::legs::Record;
use crate::cluster::lock::Cluster;

/// A mirror that grows first gets a temporary table with the setting [`GROWS`]. This limits the tries to replace it.
const MAX_GROWTH_RELOADS: u32 = 5;
const NO_KEEPER: &str = "vg-keeper does not run. Until it does, requests wait if a disk fails.";

/// The uuid of the device that has the table with the legs.
#[must_use]
pub fn legs_uuid(vg: &Vg, lv: &Lv) -> String {
    dm_uuid(vg, lv) + if vg.is_clustered() { LEGS } else { "" }
}

/// The kernel's status of a mirrored volume and its legs. `None`: the volume is not active on this host.
///
/// # Errors
/// The kernel does not answer.
pub fn top(mapper: &dyn Mapper, vg: &Vg, lv: &Lv) -> Result<Option<Top>> {
    let uuid = legs_uuid(vg, lv);
    if Mirrored::of(vg, lv).is_none() || mapper.status(&uuid).at(&lv.name)?.is_none() {
        return Ok(None);
    }
    let table = mapper.table(&uuid).at(&lv.name)?;
    let state = mapper.state(&uuid).at(&lv.name)?;
    Ok(Top::read(&table, &state))
}

/// Whether a volume is linear in the metadata, but still has a table with legs in the kernel.
pub(super) fn was_mirrored(mapper: &dyn Mapper, vg: &Vg, lv: &Lv) -> io::Result<bool> {
    let legs = legs_uuid(vg, lv);
    if !vg.is_clustered() || lv.kind() != "striped" || mapper.status(&legs)?.is_none() {
        return Ok(false);
    }
    Ok(maps_legs(&mapper.table(&legs)?))
}

/// The device's `major:minor`, as in tables.
#[must_use]
pub fn numbers(info: &Info) -> String {
    format!("{}:{}", info.major, info.minor)
}

impl<'a> Stack<'a> {
    /// Adds a layer for each part of a mirrored volume, so that its devices are not removed. Returns [`Table::Mirror`].
    pub(super) fn mirror(&mut self, mirrored: &Mirrored<'a>) -> Table {
        for part in mirrored.parts() {
            self.layers.extend([self.inner(part, BEHIND, Table::Part), self.own(part, Table::Part)]);
        }
        Table::Mirror
    }

    /// The layers of one part: its extents, and in a clustered group a gate in front of them.
    fn part(&self, part: &'a Lv) -> Vec<Layer<'a>> {
        if !self.vg.is_clustered() {
            return vec![self.own(part, Table::Extents)];
        }
        vec![self.inner(part, BEHIND, Table::Extents), self.own(part, Table::Gate(self.vg.sectors(part)))]
    }
}

/// The state of a part of a mirrored volume on this host.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum State {
    /// The part has a device that works, or whose requests wait in its gate.
    Running,
    /// The part has a device that has returned errors to the kernel.
    Failed,
    /// The part has no device, but its disks are present.
    InReach,
    Missing,
}

impl State {
    fn is_usable(self) -> bool {
        matches!(self, Self::Running | Self::InReach)
    }
}

/// The record of the legs, and what is wrong with those that were tried.
#[derive(Clone, Copy)]
struct Known<'a> {
    record: &'a Record<'a>,
    /// For each leg, why it cannot be used, or `None` if it can. Empty before the legs were tried.
    unfit: &'a [Option<Unfit>],
}

impl Activation<'_> {
    /// Loads a table with all legs that are usable now into the device of `layer`, unless it has that table already.
    pub(super) fn mirror(&self, work: &mut Work<'_>, vg: &Vg, layer: &Layer<'_>) -> Result<()> {
        let Some(mirrored) = Mirrored::of(vg, layer.lv) else { return Ok(()) };
        // A failed leg needs new devices, so one load removes it from the table and a second load adds it again. In a
        // clustered group, vg-keeper decides when to try the second load.
        let has_removed_a_leg = self.load_legs(work, vg, layer, &mirrored)?;
        if has_removed_a_leg && !vg.is_clustered() {
            self.load_legs(work, vg, layer, &mirrored)?;
        }
        // The next table grows too if the kernel had not yet written the new size.
        for _ in 0..=MAX_GROWTH_RELOADS {
            if !top(self.mapper, vg, layer.lv)?.is_some_and(|top| top.has_grown) {
                return Ok(());
            }
            self.load_legs(work, vg, layer, &mirrored)?;
        }
        Err(Stop::failed(format_args!(
            "{}/{}: the kernel has not recorded the mirror's new size.",
            vg.name, layer.lv.name
        )))
    }

    /// Loads a table with the usable legs. Returns whether a failed part was removed.
    fn load_legs(&self, work: &mut Work<'_>, vg: &Vg, layer: &Layer<'_>, mirrored: &Mirrored<'_>) -> Result<bool> {
        let lv = layer.lv;
        let running = top(self.mapper, vg, lv)?.filter(|top| !top.is_parked);
        if running.is_none() && vg.is_clustered() {
            Cluster::join()?.lock_lv(vg, lv, LvMode::Exclusive)?;
            if !replica::KeeperLock::is_running() {
                crate::args::say::error(format_args!("WARNING: {}/{}: {NO_KEEPER}", vg.name, lv.name));
            }
        }
        if running.is_none() {
            // An earlier try to start has failed these gates. Their disks may be back.
            for part in mirrored.parts() {
                if self.state_of(vg, part, None)? == State::Failed {
                    remove_part(work, vg, part)?;
                }
            }
        }

        let record = Record::read(vg, lv, mirrored)?;
        let is_up_to_date = |unfit: &[Option<Unfit>]| match &running {
            Some(top) => self.is_up_to_date(vg, lv, mirrored, Known { record: &record, unfit }, top),
            None => Ok(false),
        };
        if is_up_to_date(&[])? {
            return Ok(false);
        }

        // Wait for writes of a failed host that are still queued in a target, because the kernel reads the bitmaps
        // and the log only once. The volume's I/O continues meanwhile.
        let is_new = |part: &&Lv| self.state_of(vg, part, running.as_ref()).is_ok_and(|state| state == State::InReach);
        let is_slow = |part: &&Lv| running.is_none() && self.is_slow(vg, part);
        self.wait_for_late_writes(vg, mirrored.parts().filter(|part| is_new(part) && !is_slow(part)))?;
        let usable = self.usable(vg, mirrored, Known { record: &record, unfit: &[] }, running.as_ref())?;
        let enters = |(leg, usable): (&Leg<'_>, bool)| usable && leg.parts().all(|part| is_new(&part));
        let enter: Vec<_> = mirrored.legs.iter().zip(usable.iter().copied()).map(enters).collect();
        let mut unfit = self.unfit(vg, mirrored, record.mirror(), &enter, running.is_none());
        self.note_waiting(vg, mirrored, record.mirror(), &usable, &enter, &mut unfit);
        let fit =
            mirrored.legs.iter().zip(&unfit).filter(|(_, unfit)| unfit.is_none()).flat_map(|(leg, _)| leg.parts());
        self.wait_for_late_writes(vg, fit.chain(mirrored.log).filter(|part| is_new(part) && is_slow(part)))?;
        if unfit.iter().any(Option::is_some) && is_up_to_date(&unfit)? {
            return Ok(false);
        }

        if running.is_none() && vg.is_clustered() && working_uuid(self.mapper, vg, lv).at(&lv.name)?.is_some() {
            // The volume was linear until now. Create the parts' devices before the suspend, to keep the pause short.
            let stack = Stack::new(vg, self.mapper);
            let parts = mirrored.parts().filter(is_new);
            let layers: Vec<_> = parts.flat_map(|part| stack.part(part)).collect();
            work.build(vg, &layers, |layer| self.own(layer))?;
        }
        self.suspend_old_table(work, vg, layer, running.as_ref())?;
        self.swap_legs(work, vg, layer, mirrored, running.as_ref(), &unfit)
    }

    /// Replaces the `former` table, which is suspended. Returns whether a failed part was removed.
    fn swap_legs(
        &self,
        work: &mut Work<'_>,
        vg: &Vg,
        layer: &Layer<'_>,
        mirrored: &Mirrored<'_>,
        former: Option<&Top>,
        unfit: &[Option<Unfit>],
    ) -> Result<bool> {
        let lv = layer.lv;
        // Block signals: an exit between the two writes of the record would cost a full resync.
        let _blocked_signals = BlockedSignals::begin().at(&lv.name)?;
        let running = top(self.mapper, vg, lv)?;
        let state = |part: &Lv| self.state_of(vg, part, running.as_ref());
        let mut record = Record::read(vg, lv, mirrored)?;
        let counters = written::counters(self.mapper, vg, lv);
        if vg.is_clustered() && running.is_some() && (former.is_none() || self.accept_stale.is_some()) {
            counters.stop_others(None).at(&lv.name)?;
        }
        let changes = if former.is_none() && self.accept_stale.is_none() { record.changes() } else { None };

        let mut usable = self.usable(vg, mirrored, Known { record: &record, unfit }, running.as_ref())?;
        if let Some(index) = self.last_resort(vg, mirrored, &record, running.as_ref())? {
            usable = (0..usable.len()).map(|other| other == index).collect();
            record.trust_only(index, "its disk failed");
        }
        let before = record.mirror().clone();
        let undo_start = |stop: Stop| {
            let is_unused = running.is_none() || self.is_parked(lv).unwrap_or(false);
            let is_start = is_unused && mirrored.kind == Kind::Raid1 && self.accept_stale.is_none();
            if !is_start {
                return stop;
            }
            match self.replace_failed_source(vg, lv, mirrored, &before) {
                Ok(()) => stop,
                Err(also) => stop.then(also.message),
            }
        };
        unfit::note(&mut record, unfit, &usable, self.accept_stale.is_some())?;
        let log = mirrored.log.filter(|log| !usable.contains(&false) && state(log).is_ok_and(State::is_usable));
        let (plan, kind, log) = match mirrored.kind {
            Kind::Raid1 => {
                let (plan, kind) =
                    self.prepare_raid(vg, lv, mirrored, &mut record, usable, former).map_err(undo_start)?;
                (plan, kind, None)
            }
            Kind::Mirror => {
                let (plan, log) = self.prepare_mirror(vg, mirrored, &mut record, &usable, log)?;
                (plan, Kind::Mirror, log)
            }
        };

        let used: Vec<_> = plan.legs.iter().flat_map(|index| mirrored.legs[*index].parts()).chain(log).collect();
        let stack = Stack::new(vg, self.mapper);
        let mut layers = Vec::new();
        for part in &used {
            // The table of a running part stays as it is. vg-keeper may have replaced it while its disk is away.
            let stays = state(part)? == State::Running && self.length(&dm_uuid(vg, part))? == vg.sectors(part);
            for layer in stack.part(part) {
                layers.push(if stays { Layer { table: Table::Part, ..layer } } else { layer });
            }
        }
        let write_mostly = self.write_mostly(vg, mirrored, &plan);
        let is_synced = self.has_equal_legs
            && former.is_none()
            && plan.rebuilt.is_empty()
            && plan.legs.len() == mirrored.legs.len();
        let table = table(vg, lv, &Mirrored { kind, ..mirrored.clone() }, &plan, &write_mostly, log, is_synced);
        layers.push(Layer { table, is_forced: true, ..layer.clone() });
        work.build(vg, &layers, |layer| self.own(layer)).map_err(undo_start)?;

        if let Some(map) = changes
            && let Err(error) = counters.start(&map)
        {
            crate::args::say::error(format_args!("WARNING: The next backup reads all of {}: {error}", lv.name));
        }
        if plan.running != plan.loading
            && let Err(stop) = record.write(plan.running, &plan.legs)
        {
            crate::args::say::error(format_args!("WARNING: {} A stale leg will get a full resync.", stop.message));
        }
        let mut has_failed = false;
        for part in mirrored.parts().filter(|part| used.iter().all(|other| other.id != part.id)) {
            has_failed |= state(part)? == State::Failed;
            remove_part(work, vg, part)?;
        }
        Ok(has_failed)
    }

    /// The uuid of the device to suspend so that the requests of a mirrored volume wait.
    pub(super) fn front(&self, vg: &Vg, lv: &Lv) -> Result<String> {
        Ok(working_uuid(self.mapper, vg, lv).at(&lv.name)?.unwrap_or_else(|| dm_uuid(vg, lv)))
    }

    /// Suspends a mirrored volume until its next refresh.
    ///
    /// # Errors
    /// One of the legs `needed` has failed, or the kernel refuses.
    pub fn hold_mirror(&self, lv: &Lv, needed: &[&Lv]) -> Result<()> {
        let vg = &*self.group.vg;
        let mut work = self.begin(vg, lv)?;
        work.pause(&self.front(vg, lv)?, false)?;
        work.pause(&legs_uuid(vg, lv), false)?;
        let top = top(self.mapper, vg, lv)?;
        for leg in needed {
            if self.state_of(vg, leg, top.as_ref())? != State::Running {
                return Err(Stop::failed(format_args!("The leg {}/{} has just failed.", vg.name, leg.name)));
            }
        }
        Ok(())
    }

    /// Whether a volume that is being converted from linear still maps its first leg directly, past the new mirror.
    pub(super) fn bypasses_legs(&self, vg: &Vg, lv: &Lv) -> Result<bool> {
        let legs = self.mapper.status(&legs_uuid(vg, lv)).at(&lv.name)?.filter(|info| info.live_table);
        let working = working_uuid(self.mapper, vg, lv).at(&lv.name)?;
        if !vg.is_clustered() {
            return Ok(false);
        }
        let Some(legs) = legs else { return Ok(false) };
        let Some(working) = working else { return Ok(false) };
        let table = self.mapper.table(&working).at(&lv.name)?;
        Ok(!table.iter().any(|target| target.params.split(' ').any(|word| word == numbers(&legs))))
    }

    /// Suspends the old table, so that it does not write superblocks, bitmaps or logs while the new table reads them.
    fn suspend_old_table(&self, work: &mut Work<'_>, vg: &Vg, layer: &Layer<'_>, running: Option<&Top>) -> Result<()> {
        // A volume that was linear until now still writes to its first leg alone. The resync would miss these writes.
        if running.is_none() && vg.is_clustered() {
            work.pause(&self.front(vg, layer.lv)?, false)?;
        }
        let Some(info) = self.mapper.status(&layer.uuid).at(&layer.name)? else { return Ok(()) };
        if let Some(top) = running {
            // Linux up to 6.12 writes the bitmap of the old table once more after the new table has started. That would erase
            // the bits of the first new writes, so suspend the volume's own device to delay these writes.
            if top.is_raid && !info.suspended {
                work.pause(&self.front(vg, layer.lv)?, false)?;
            }
            // While the device is suspended, vg-keeper records no leg as in sync.
            work.pause(&layer.uuid, false)?;
        }
        if info.inactive_table { self.mapper.clear(&layer.uuid).at(&layer.name) } else { Ok(()) }
    }

    fn wait_for_late_writes<'l>(&self, vg: &Vg, parts: impl Iterator<Item = &'l Lv>) -> Result<()> {
        let devices = self.world.devices_of(vg);
        if !vg.is_clustered() {
            return Ok(());
        }
        let found = parts.flat_map(|part| disks(vg, part)).filter_map(|pv| devices[pv]);
        transport::late_writes::wait_for(found.map(|at| self.world.pvs[at].device.path.clone())).map_err(Stop::failed)
    }

    /// Whether the running table has the volume's length and exactly the usable legs.
    fn is_up_to_date(&self, vg: &Vg, lv: &Lv, mirrored: &Mirrored<'_>, known: Known<'_>, top: &Top) -> Result<bool> {
        let uuid = legs_uuid(vg, lv);
        let record = known.record;
        let is_suspended = self.mapper.status(&uuid).at(&lv.name)?.is_some_and(|info| info.suspended);
        let mut is_same = !is_suspended && self.length(&uuid)? == vg.sectors(lv) && !record.is_outdated();
        is_same &= !top.has_grown;
        if top.is_raid {
            is_same &= top.places == mirrored.legs.len() && top.max_rate == mirrored.max_rate;
        }
        // Faster reads are no reason to interrupt a resync or a scrub.
        let legs: Vec<_> = (0..mirrored.legs.len()).collect();
        if top.action == SyncAction::Idle && top.whole_legs() == legs.len() {
            is_same &= top.write_mostly == self.remote_legs(vg, mirrored, &legs);
            is_same &= !(vg.is_clustered() && top.keeps_bits() && record.mirror().is_whole());
        }
        for (leg, is_usable) in mirrored.legs.iter().zip(self.usable(vg, mirrored, known, Some(top))?) {
            let image = self.mapper.status(&dm_uuid(vg, leg.image)).at(&lv.name)?;
            is_same &= is_usable == image.is_some_and(|info| top.parts.contains_key(&numbers(&info)));
        }
        for part in mirrored.parts() {
            is_same &= self.state_of(vg, part, Some(top))? != State::Failed;
        }
        Ok(is_same)
    }

    /// For each leg, whether the next table can have it.
    fn usable(
        &self,
        vg: &Vg,
        mirrored: &Mirrored<'_>,
        Known { record, unfit }: Known<'_>,
        top: Option<&Top>,
    ) -> Result<Vec<bool>> {
        let mut in_reach = Vec::new();
        for (index, leg) in mirrored.legs.iter().enumerate() {
            let states = leg.parts().map(|part| self.state_of(vg, part, top)).collect::<Result<Vec<_>>>()?;
            let maps_former_disk = record.is_replaced(index) && states.contains(&State::Running);
            let is_fit = unfit.get(index).is_none_or(Option::is_none);
            in_reach.push(is_fit && !maps_former_disk && states.into_iter().all(State::is_usable));
        }
        Ok(record.mirror().usable(&in_reach))
    }

    pub(super) fn state_of(&self, vg: &Vg, part: &Lv, top: Option<&Top>) -> Result<State> {
        let uuid = dm_uuid(vg, part);
        let Some(info) = self.mapper.status(&uuid).at(&part.name)?.filter(|info| info.live_table) else {
            return Ok(if self.is_missing(vg, part) { State::Missing } else { State::InReach });
        };
        let is_dead = top.is_some_and(|top| top.parts.get(&numbers(&info)) == Some(&Health::Dead));
        let passes_errors = replica::gate::passes_errors(&self.mapper.table(&uuid).at(&part.name)?);
        Ok(if is_dead || passes_errors { State::Failed } else { State::Running })
    }

    pub(super) fn is_missing(&self, vg: &Vg, part: &Lv) -> bool {
        let missing = self.group.missing();
        disks(vg, part).iter().any(|pv| missing.contains(pv))
    }

    /// Checks that this host can reach an in-sync leg of the volume.
    pub(super) fn check_in_reach(&self, vg: &Vg, lv: &Lv, mirrored: &Mirrored<'_>) -> Result<()> {
        let mut record = Record::read(vg, lv, mirrored)?;
        let usable = self.usable(vg, mirrored, Known { record: &record, unfit: &[] }, None)?;
        record.choose(&usable, None).map(drop)
    }

    fn length(&self, uuid: &str) -> Result<u64> {
        Ok(self.mapper.table(uuid).at(uuid)?.iter().map(|target| target.length).sum())
    }
}

/// Removes the gate of a part, and the device behind it.
fn remove_part(work: &Work<'_>, vg: &Vg, part: &Lv) -> Result<()> {
    work.remove(&dm_uuid(vg, part))?;
    work.remove(&(dm_uuid(vg, part) + BEHIND))
}

/// Builds the table for the legs of `plan`. Type `mirror` resyncs from the first of these legs.
fn table(
    vg: &Vg,
    lv: &Lv,
    mirrored: &Mirrored<'_>,
    plan: &Plan,
    write_mostly: &[usize],
    log: Option<&Lv>,
    is_synced: bool,
) -> Table {
    let Plan { legs: order, rebuilt, .. } = plan;
    let Mirrored { kind, region_size, max_rate, legs, .. } = mirrored;
    let images: Vec<_> = order.iter().map(|index| format!("{} 0", dm_uuid(vg, legs[*index].image))).collect();
    let (kind, params) = match (kind, &images[..]) {
        (Kind::Mirror, [image]) => ("linear", image.clone()),
        (Kind::Mirror, images) => {
            let log = log.map_or_else(|| "core 1".into(), |log| format!("disk 2 {}", dm_uuid(vg, log)));
            // With `handle_errors`, writes block after an error until the table is replaced, which only vg-keeper does.
            let features = if vg.is_clustered() { " 1 handle_errors" } else { "" };
            ("mirror", format!("{log} {region_size} {} {}{features}", images.len(), images.join(" ")))
        }
        (Kind::Raid1, _) => {
            let device = |index, part| if order.contains(&index) { dm_uuid(vg, part) } else { "-".into() };
            let parts = legs.iter().enumerate().flat_map(|(index, leg)| leg.parts().map(move |part| (index, part)));
            let devices: Vec<_> = parts.map(|(index, part)| device(index, part)).collect();
            let mut settings: Vec<_> = rebuilt.iter().map(|index| format!("rebuild {index}")).collect();
            let is_whole = order.len() == legs.len() && !order.iter().any(|index| plan.running.is_old(*index));
            if vg.is_clustered() {
                if plan.grows {
                    settings.push(GROWS.into());
                } else if is_whole {
                    settings.push(WHOLE.into());
                }
            }
            if *max_rate > 0 {
                settings.push(format!("max_recovery_rate {max_rate}"));
            }
            settings.extend(write_mostly.iter().map(|index| format!("write_mostly {index}")));
            settings.push(format!("region_size {region_size}"));
            // The number of words: the chunk size, two for each setting, and `nosync`.
            let count = 1 + 2 * settings.len() + usize::from(is_synced);
            if is_synced {
                settings.push("nosync".into());
            }
            ("raid", format!("raid1 {count} 0 {} {} {}", settings.join(" "), legs.len(), devices.join(" ")))
        }
    };
    Table::line(vg.sectors(lv), kind, params)
}

/// The error for a shared activation of a mirrored volume, which can be active on one host only.
pub fn not_shared(vg: &Vg, lv: &Lv) -> Stop {
    Stop::failed(format_args!(
        "Logical volume {}/{} is mirrored by its host, so it is active on one host only. Its domain can migrate.",
        vg.name, lv.name
    ))
}
