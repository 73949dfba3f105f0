//! Parks a mirrored volume while its domain migrates. A parked volume is not active and has no lock. But it has a
//! device that a domain can keep open, and in which requests wait until the volume is activated again.
//!
//! That device stays when the volume is parked, and is suspended. Below it, the mirror is replaced by a placeholder, which
//! leads to no disk.

use lvm2_format::Lv;
use lvm2_format::mirrored::Mirrored;
use replica::gate::BEHIND;
use replica::host_raid::{LEGS, Top};
use replica::kernel_log::{Gap, KernelLog};

use super::family::check_shareable;
use super::mirror::top;
use super::stack::{Layer, Stack, Table, possible};
use super::written::Written;
use super::{Activation, dm_uuid, flush};
use crate::args::stop::{Context, Result, Stop};
use crate::args::values::LvMode;
use crate::cluster::legs::Record;
use crate::devices::limits;

/// The sector from which the next host can go on with this table's resync.
fn resumable_sector(top: &Top) -> Option<u64> {
    let reached = top.recovered()?;
    if may_have_gap(top) { None } else { Some(reached) }
}

/// Whether the kernel's log says that the resync has skipped sectors. The line may be of an earlier table; that only costs time.
fn may_have_gap(top: &Top) -> bool {
    let is_part = |gap: Gap| top.parts.keys().any(|numbers| numbers.ends_with(&format!(":{}", gap.source)));
    KernelLog::default().rest().any(|line| Gap::parse(&line).is_some_and(is_part))
}

impl Activation<'_> {
    /// Parks a mirrored volume: keeps only a suspended device for it, and releases its cluster lock.
    ///
    /// # Errors
    /// The volume is not mirrored, has snapshots, or is not in a clustered group. Or the kernel refuses.
    pub fn park(&mut self, lv: &Lv) -> Result<()> {
        let vg = &*self.group.vg;
        let name = format!("{}/{}", vg.name, lv.name);
        let mirrored = match Mirrored::of(vg, lv) {
            Some(mirrored) if vg.is_clustered() => mirrored,
            _ => return Err(Stop::failed(format_args!("Logical volume {name} is not mirrored in a clustered group."))),
        };
        check_shareable(vg, lv)?;
        // A domain must not migrate to a host where its requests would wait for ever.
        if !limits::may_activate(self.conf, vg, lv) {
            return Err(Stop::failed(format_args!(
                "Not parking {name}: this host may not activate it, see activation/volume_list in lvm.conf."
            )));
        }
        if top(self.mapper, vg, lv)?.is_none() {
            self.check_in_reach(vg, lv, &mirrored)?;
        }

        let stack = Stack::new(vg, self.mapper);
        let sink = flush::sink().at(&name)?;
        let parked = Table::Line(Top::parked(vg.sectors(lv), sink));
        let real = Layer { is_forced: true, read_only: Some(false), ..stack.inner(lv, LEGS, parked) };
        let own = stack.own(lv, Table::line(vg.sectors(lv), "linear", format!("{} 0", real.uuid)));
        let mut work = self.begin(vg, lv)?;
        let front = self.front(vg, lv)?;
        let layers = [real, own, stack.inner(lv, BEHIND, Table::Part)];
        // If the volume's own device exists, do not reload it: a reload would resume the device, and the parked table
        // below would fail its requests.
        let is_there = self.mapper.status(&layers[1].uuid).at(&name)?.is_some_and(|info| info.live_table);
        let to_build = if is_there { &layers[..1] } else { &layers[..2] };
        let reached = top(self.mapper, vg, lv)?.and_then(|top| resumable_sector(&top));

        work.pause(&front, false)?;
        self.clear_resync_bits(&mut work, vg, lv)?;
        let written = Written::read(self.mapper, vg, lv);
        work.build(vg, to_build, |layer| self.own(layer))?;
        self.mapper.suspend(&front, false).at(&name)?;
        work.prune(&possible(vg, lv), &layers)?;
        work.intent.end()?;

        if let Some(written) = written {
            written.store();
        }
        if let Some(reached) = reached
            && let Ok(mut record) = Record::read(vg, lv, &mirrored)
        {
            record.note_pause(reached);
        }
        self.cluster.as_deref_mut().map_or(Ok(()), |cluster| cluster.unlock_lv(vg, lv))
    }

    pub fn is_parked(&self, lv: &Lv) -> Result<bool> {
        Ok(top(self.mapper, &self.group.vg, lv)?.is_some_and(|top| top.is_parked))
    }

    /// If the volume is parked, takes its lock so that it can become active. If another host has the lock, the volume
    /// stays parked, even if the command that parked it was killed halfway.
    pub(super) fn claim_parked(&mut self, lv: &Lv) -> Result<()> {
        let vg = &*self.group.vg;
        if !self.is_parked(lv)? {
            return Ok(());
        }
        let Some(cluster) = self.cluster.as_deref_mut() else { return Ok(()) };
        let Err(stop) = cluster.lock_lv(vg, lv, LvMode::Exclusive) else { return Ok(()) };
        if self.mapper.status(&dm_uuid(vg, lv)).at(&lv.name)?.is_some_and(|info| info.live_table) {
            self.mapper.suspend(&self.front(vg, lv)?, false).at(&lv.name)?;
        }
        // The volume is completely parked now, so the intent file of a killed command can go.
        self.begin(vg, lv)?.intent.end()?;
        Err(stop)
    }
}
