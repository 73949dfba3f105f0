//! Activates, deactivates and refreshes volumes, together with the related devices: origin, snapshots or thin pool.

use lvm2_format::mirrored::Mirrored;
use lvm2_format::{Lv, Vg};
use replica::gate::{BEHIND, FOR_STANDBY};

use super::intent::Intent;
use super::mirror::{legs_uuid, not_shared, top, was_mirrored};
use super::settle::{LayerData, Work, active};
use super::snapshot::{COW, has_expired, is_merging};
use super::stack::{Layer, Stack, Table, mappable, possible};
use super::table::partial;
use super::written::Written;
use super::{Activation, device, dm_uuid, flush, gate, has_devices, targets, working_uuid};
use crate::args::stop::{Context, Result, Stop};
use crate::args::values::LvMode;
use crate::devices::limits;

impl<'a> Activation<'a> {
    /// Locks the volume in the cluster, then creates its devices. Does nothing if lvm.conf excludes the volume here.
    ///
    /// # Errors
    /// The volume is of a kind that this program cannot map, another host has it active, or the kernel
    /// refuses a device. The volume is then unlocked again.
    pub fn on(&mut self, lv: &Lv, mode: LvMode) -> Result<()> {
        let result = self.try_on(lv, mode);
        if result.is_err() && self.mapper.take_lost_leg() {
            // A leg has failed while the mirror was starting. Each activation tests the legs, so a retry leaves it out.
            return self.try_on(lv, mode);
        }
        result
    }

    fn try_on(&mut self, lv: &Lv, mode: LvMode) -> Result<()> {
        let vg = &*self.group.vg;
        if !limits::may_activate(self.conf, vg, lv) {
            return Ok(());
        }
        mappable(vg, lv)?;
        if mode == LvMode::Shared && vg.is_clustered() {
            check_shareable(vg, lv)?;
            if Mirrored::of(vg, lv).is_some() {
                return Err(not_shared(vg, lv));
            }
        }

        let root = vg.root(lv);
        let layers = self.layers(vg, &[lv], None)?;
        if layers.iter().all(|layer| layer.lv.id != lv.id) {
            // The volume is a snapshot that its read-only origin can do without.
            return Err(partial(vg, lv));
        }
        // Check that all extents can be mapped before the lock is taken.
        layers.iter().try_for_each(|layer| self.own(layer).map(drop))?;
        if let Some(cluster) = self.cluster.as_deref_mut() {
            cluster.lock_lv(vg, lv, mode)?;
        }
        if gate::passes_errors_below(self.mapper, vg, root).at(&lv.name)? {
            return self.renew(lv, mode);
        }
        let is_running = self.are_running(&layers)?;
        if let Some(info) = device(self.mapper, vg, lv).at(&lv.name)?
            && is_running
        {
            // Do not reload the tables: vg-keeper may have replaced a table while its disk is away.
            let added = if lv.is_pool() { Ok(()) } else { self.nodes.add(&vg.name, &lv.name, info.major, info.minor) };
            return added.at(&lv.name);
        }

        let before = active(self.mapper, vg, root)?;
        let mut work = self.begin(vg, root)?;
        // An activation resumes the volume's device, no matter which program has suspended it.
        if device(self.mapper, vg, lv).at(&lv.name)?.is_some_and(|info| info.suspended) {
            work.pause(&dm_uuid(vg, lv), false)?;
        }
        let Err(stop) = self.build(&mut work, vg, &layers) else { return work.intent.end() };
        Err(match self.keep_only(work, root, &before) {
            Ok(()) => stop,
            Err(also) => stop.then(also.message),
        })
    }

    fn are_running(&self, layers: &[Layer<'_>]) -> Result<bool> {
        let status = |layer: &Layer<'_>| self.mapper.status(&layer.uuid).at(&layer.name);
        let devices = layers.iter().map(status).collect::<Result<Vec<_>>>()?;
        Ok(devices.into_iter().all(|info| info.is_some_and(|info| info.live_table && !info.suspended)))
    }

    /// Reactivates a volume after I/O errors in its family. Recreates the family's devices, and keeps the cluster lock.
    fn renew(&mut self, lv: &Lv, mode: LvMode) -> Result<()> {
        let vg = &*self.group.vg;
        let root = self.group.vg.root(lv);
        let before = active(self.mapper, vg, root)?;
        for other in &before {
            if let Some(open) = self.open_relative(other)? {
                return Err(Stop::failed(format_args!(
                    "{0}/{1} has failed with its disk, and cannot start again while {0}/{2} is in use.",
                    vg.name, root.name, open.name
                )));
            }
        }
        let work = self.begin(vg, root)?;
        work.prune(&possible(vg, root), &[])?;
        work.intent.end()?;
        before.into_iter().chain([lv]).try_for_each(|lv| self.on(lv, mode))
    }

    /// Puts a gate in front of a volume that is active here.
    ///
    /// # Errors
    /// The volume is not active, or the kernel refuses.
    pub fn gate(&mut self, lv: &Lv) -> Result<()> {
        let vg = &*self.group.vg;
        let name = format!("{}/{}", vg.name, lv.name);
        if self.mapper.status(&dm_uuid(vg, lv)).at(&name)?.is_none() {
            return Err(Stop::failed(format_args!("Logical volume {name} is not active.")));
        }
        mappable(vg, lv)?;
        let layers = self.layers(vg, &[lv], Some(lv))?;
        // The parts of a mirrored volume have gates already.
        if Mirrored::of(vg, lv).is_some() && std::env::var_os(FOR_STANDBY).is_none() {
            return Ok(());
        }
        if vg.root(lv).is_pool() {
            gate::keep_writes_in_full_pools().at(&name)?;
        }
        let has_gate = gate::is_there(self.mapper, vg, lv).at(&name)?;
        // A killed command may have left the top gate without those below it.
        if has_gate && self.are_running(&layers)? {
            return Ok(());
        }
        let mut work = self.begin(vg, vg.root(lv))?;
        if !has_gate && is_merging(self.mapper, vg, lv)? {
            // The kernel cannot hand a running merge to another device. The new device resumes it from the COW store.
            work.remove(&dm_uuid(vg, lv))?;
        }
        let Err(stop) = self.build(&mut work, vg, &layers) else { return work.intent.end() };
        let stop =
            stop.then(format_args!("{name}: cannot put a gate in front of it (modprobe dm-multipath dm-round-robin?)"));
        // Undo. A snapshot has handed its state to the device behind the gate, so reload it from its COW store.
        let removed = if has_gate {
            Ok(())
        } else if vg.snapshot(lv).is_some() {
            self.detach(lv)
        } else {
            work.remove(&(dm_uuid(vg, lv) + BEHIND))
        };
        let removed = removed.and_then(|()| gate::remove_unfinished(&work, vg, vg.root(lv)));
        Err(match removed.and_then(|()| self.refresh(vg.root(lv))) {
            Ok(()) => stop,
            Err(also) => stop.then(also.message),
        })
    }

    /// Removes the devices of a volume, together with those of its origin and snapshots. When the family has no device
    /// left, unlocks it in the cluster.
    ///
    /// # Errors
    /// One of these devices is in use, or the volume is of a kind that this program cannot map.
    pub fn off(&mut self, lv: &Lv) -> Result<()> {
        let vg = &*self.group.vg;
        let root = vg.root(lv);
        let origin = vg.snapshot(lv).map_or(lv, |snapshot| snapshot.origin);
        if let Some(open) = self.open_relative(lv)? {
            return Err(Stop::failed(format_args!("Logical volume {}/{} in use.", vg.name, open.name)));
        }
        if !has_devices(self.mapper, vg, root).at(&lv.name)? {
            self.nodes.remove(&vg.name, &lv.name).at(&lv.name)?;
            return self.cluster.as_deref_mut().map_or(Ok(()), |cluster| cluster.unlock_lv(vg, root));
        }
        mappable(vg, lv)?;
        self.note_invalid(origin);
        let mut others = active(self.mapper, vg, root)?;
        others.retain(|other| vg.snapshot(other).map_or(*other, |snapshot| snapshot.origin).id != origin.id);
        // Deactivate an unused pool too: its lock would keep all other hosts from activating its volumes.
        if vg.is_clustered() && others.iter().all(|other| other.is_pool()) {
            others.clear();
        }
        // The kernel would wait for the pool's disk, and this command would keep the group locked meanwhile.
        if !others.is_empty() && gate::waits_below(self.mapper, vg, root).at(&lv.name)? {
            return Err(Stop::failed(format_args!(
                "Thin pool {}/{} waits for its disk, which does not answer.",
                vg.name, root.name
            )));
        }
        let mut work = self.begin(vg, root)?;
        self.clear_resync_bits(&mut work, vg, root)?;
        self.keep_only(work, root, &others)
    }

    /// Returns the first open volume among `lv`, its origin and the origin's snapshots. `None`: none is in use.
    ///
    /// # Errors
    /// The kernel does not answer.
    pub fn open_relative<'l>(&self, lv: &'l Lv) -> Result<Option<&'l Lv>>
    where
        'a: 'l,
    {
        let vg: &'l Vg = &self.group.vg;
        let origin = vg.snapshot(lv).map_or(lv, |snapshot| snapshot.origin);
        for relative in [lv, origin].into_iter().chain(vg.snapshots_of(origin).iter().map(|snapshot| snapshot.store)) {
            let Some(info) = self.mapper.status(&dm_uuid(vg, relative)).at(&lv.name)? else { continue };
            if info.open_count > 0 || gate::is_held(self.mapper, &info.uuid).at(&lv.name)? {
                return Ok(Some(relative));
            }
        }
        Ok(None)
    }

    /// Loads the tables that `vg` describes for the active volumes of a family, and sends the pending messages to its
    /// thin pool. With `wake`, an inactive pool is started first. Call [`Activation::refresh`] to finish the change.
    ///
    /// # Errors
    /// A disk is missing, or the kernel refuses.
    pub fn reload(&mut self, vg: &Vg, root: &Lv, wake: bool) -> Result<()> {
        let mut stack = self.stack(vg);
        if wake {
            if let Some(cluster) = self.cluster.as_deref_mut() {
                cluster.lock_lv(vg, root, LvMode::Exclusive)?;
            }
            stack.pool(root)?;
        }
        active(self.mapper, vg, root)?.into_iter().try_for_each(|lv| stack.volume(lv).map(drop))?;
        self.build(&mut self.begin(vg, root)?, vg, &stack.layers)
    }

    /// Makes the devices of a family match the metadata, and removes the intent file of the change.
    ///
    /// # Errors
    /// As [`Activation::reload`]. The next command tries again.
    pub fn refresh(&mut self, root: &Lv) -> Result<()> {
        let vg = &*self.group.vg;
        self.end_holds(root)?;
        self.claim_parked(root)?;
        // Start the pool only if this host has a device of the family. Otherwise it may be active on another host.
        let wake = !root.messages().is_empty() && has_devices(self.mapper, vg, root).at(&root.name)?;
        let wanted = active(self.mapper, vg, root)?;
        self.reload(vg, root, wake)?;
        self.keep_only(self.begin(vg, root)?, root, &wanted)
    }

    /// Removes the devices of a snapshot that is about to be removed from the group. Its origin is suspended until
    /// [`Activation::refresh`], because a write to the origin would corrupt the snapshot if the removal then failed.
    ///
    /// # Errors
    /// The snapshot is in use.
    pub fn detach(&mut self, store: &Lv) -> Result<()> {
        let vg = &*self.group.vg;
        let Some(snapshot) = vg.snapshot(store) else { return Ok(()) };
        let mut work = self.begin(vg, vg.root(store))?;
        // After a merge, the kernel keeps the COW store open until the origin is reloaded, but never writes to it.
        if snapshot.is_merging && is_merging(self.mapper, vg, snapshot.origin)? {
            return Ok(());
        }
        // An expired snapshot keeps its device. If the removal failed, it would otherwise look like a new snapshot.
        if has_expired(self.mapper, vg, snapshot).at(&store.name)? {
            return Ok(());
        }
        if let Some(origin) = working_uuid(self.mapper, vg, snapshot.origin).at(&store.name)? {
            work.pause(&origin, false)?;
        }
        for suffix in ["", BEHIND, COW, &format!("{COW}{BEHIND}")] {
            work.remove(&(dm_uuid(vg, store) + suffix))?;
        }
        Ok(())
    }

    /// Runs `job` while no request of a mirrored volume is under way. Call [`Activation::refresh`] afterwards.
    ///
    /// # Errors
    /// The volume cannot be suspended, or `job` has failed.
    pub fn without_requests<T>(&self, lv: &Lv, job: impl FnOnce() -> Result<T>) -> Result<T> {
        let vg = &*self.group.vg;
        let mut work = self.begin(vg, lv)?;
        let front = self.front(vg, lv)?;
        work.pause(&front, false)?;
        if !self.mapper.status(&front).at(&lv.name)?.is_some_and(|info| info.suspended) {
            return Err("cannot suspend the device").at(&lv.name);
        }
        let result = job();
        work.release();
        result
    }

    /// Begins or continues a change of a family's devices, and records that in the family's intent file.
    ///
    /// # Errors
    /// The intent file cannot be written.
    pub fn begin(&self, vg: &Vg, root: &Lv) -> Result<Work<'a>> {
        let intent = Intent::begin(self.conf, vg, root, &possible(vg, root))?;
        Ok(Work { mapper: self.mapper, nodes: self.nodes, intent })
    }

    fn stack<'l>(&self, vg: &'l Vg) -> Stack<'l>
    where
        'a: 'l,
    {
        let mut stack = Stack::new(vg, self.mapper);
        stack.missing = self.group.missing().into_iter().map(|pv| self.group.vg.pvs[pv].id).collect();
        stack
    }

    fn layers<'l>(&self, vg: &'l Vg, volumes: &[&'l Lv], new_gate: Option<&'l Lv>) -> Result<Vec<Layer<'l>>>
    where
        'a: 'l,
    {
        let mut stack = self.stack(vg);
        stack.new_gate = new_gate;
        volumes.iter().try_for_each(|lv| stack.volume(lv).map(drop))?;
        Ok(stack.layers)
    }

    /// Looks up the extents, the disks and the read-only flag for the device of a layer.
    pub(super) fn own(&self, layer: &Layer<'_>) -> Result<LayerData> {
        if let Some(present) = self.keep_store_on_missing_disk(layer)? {
            return Ok(present);
        }
        let vg = &self.group.vg;
        let lv = layer.lv;
        let extents =
            if layer.table == Table::Extents { targets(self.world, self.group, lv, flush::sink)? } else { Vec::new() };
        let as_volume = || limits::is_read_only(self.conf, vg, lv);
        let pvs = if extents.is_empty() { Vec::new() } else { lvm2_edit::disks(vg, lv) };
        let found = pvs.into_iter().filter_map(|pv| Some(&self.world.pvs[self.group.devices[pv]?]));
        let disks = found.filter_map(|pv| Some((pv.device.noted_name()?, pv.identity))).collect();
        Ok(LayerData { extents, disks, read_only: layer.read_only.unwrap_or_else(as_volume) })
    }

    /// Creates or reloads the devices of `layers`, and resumes the devices that were suspended for that.
    fn build(&self, work: &mut Work<'_>, vg: &Vg, layers: &[Layer<'_>]) -> Result<()> {
        let Some(legs) = layers.iter().find(|layer| layer.table == Table::Mirror) else {
            for layer in layers.iter().filter(|layer| matches!(layer.table, Table::Gate(_))) {
                if was_mirrored(self.mapper, vg, layer.lv).at(&layer.name)? {
                    gate::set_queueing(self.mapper, vg, layer.lv, true).at(&layer.name)?;
                }
            }
            let built =
                self.check_pool(work, vg, layers).and_then(|()| work.build(vg, layers, |layer| self.own(layer)));
            work.release();
            return built;
        };
        if self.is_parked(legs.lv)? {
            work.pause(&self.front(vg, legs.lv)?, false)?;
        }
        let built = self.mirror(work, vg, legs).and_then(|()| work.build(vg, layers, |layer| self.own(layer)));
        self.limit_discards(vg, legs.lv);
        // With one copy the old gate of a converted volume keeps queueing. One bad sector would fail all requests otherwise.
        let top = top(self.mapper, vg, legs.lv)?.unwrap_or_default();
        let built = built.and_then(|()| match top.whole_legs() {
            1 => Ok(()),
            _ => gate::set_queueing(self.mapper, vg, legs.lv, false).at(&legs.name),
        });
        // Keep the volume suspended if it is still parked, or if its writes would bypass the mirror's resync or its bitmap.
        // vg-keeper then has it refreshed.
        let stays_suspended = top.is_parked || top.has_grown || (built.is_err() && self.bypasses_legs(vg, legs.lv)?);
        if !stays_suspended {
            work.release();
        }
        built
    }

    /// Removes the family's devices that `volumes` do not need, and then the intent file.
    fn keep_only(&mut self, work: Work<'_>, root: &Lv, volumes: &[&Lv]) -> Result<()> {
        let vg = &*self.group.vg;
        for uuid in work.needless(&possible(vg, root), &self.layers(vg, volumes, None)?) {
            let written = if uuid == legs_uuid(vg, root) { Written::read(self.mapper, vg, root) } else { None };
            work.remove(&uuid)?;
            if let Some(written) = written {
                written.store();
            }
        }
        if volumes.is_empty()
            && let Some(cluster) = self.cluster.as_deref_mut()
        {
            flush::empty_caches(self.world, self.group, &possible(vg, root));
            cluster.unlock_lv(vg, root)?;
        }
        work.intent.end()
    }
}

/// Checks that several hosts may have the volume active at once. Snapshots and thin pools forbid that, because each
/// host's kernel keeps their state in its own memory.
pub fn check_shareable(vg: &Vg, lv: &Lv) -> Result<()> {
    let root = vg.root(lv);
    let (what, advice) = if root.is_pool() {
        (format!("belongs to the thin pool {}", root.name), String::new())
    } else if root.id != lv.id {
        (format!("is a snapshot of {}", root.name), String::new())
    } else {
        let names: Vec<_> = vg.snapshots_of(root).iter().map(|it| format!("{}/{}", vg.name, it.store.name)).collect();
        if names.is_empty() {
            return Ok(());
        }
        ("has a snapshot".into(), format!(" First run: vg-tool lvremove {}", names.join(" ")))
    };
    Err(Stop::failed(format_args!(
        "Logical volume {}/{} {what}, so it is active on one host only, and its domain cannot migrate.{advice}",
        vg.name, lv.name
    )))
}
