//! Disks that half work: bad sectors, slowness and lost caches. Also the new extents that a rebuild gives to a leg.

use nines_proto::records::mirrors::Mirror;
use replica::host_raid::Plan;
use vg_keeper::decide::rounds::Gates;

use super::kernel::{Disk, REGIONS, State};
use super::{LEGS, VOLUME};
use crate::world::World;

/// The seconds for which vg-keeper does without a slow leg.
const REST: u64 = 10;

impl World {
    /// Sometimes a sector goes bad, or a disk changes its speed. And sometimes an administrator gives bad sectors up. The
    /// model keeps their data then, so that any other loss is still noticed.
    pub(super) fn wear_disks(&mut self) {
        if !self.plan.flaws {
            return;
        }
        let leg = self.extra_random.index(2);
        let region = self.extra_random.index(REGIONS);
        let disk = &mut self.legs[leg];
        match self.extra_random.index(200) {
            _ if self.healing => (disk.bad, disk.is_slow) = (0, false),
            0..4 => disk.bad |= 1 << region,
            4 => disk.is_slow = true,
            5..10 => disk.is_slow = false,
            10..13 => disk.bad = 0,
            _ => {}
        }
    }

    /// The disks of a host that boots have lost their caches. Nothing records that, so the bitmaps alone must find it. The
    /// model spares a leg that is still in a table, which nvme-disks would replace.
    pub(crate) fn lose_caches(&mut self, id: u64) {
        for leg in (0..2).filter(|leg| self.plan.flaws && self.volumes[LEGS[*leg]].home == id) {
            let mut arrays = self.hosts.iter().filter_map(|host| host.kept.raid.array.as_ref());
            let disk = &mut self.legs[leg];
            if disk.data != disk.durable && arrays.all(|array| array.legs[leg] == State::Absent) {
                self.trace.note(self.time, || format!("n{id}: {} loses its cache: {disk:?}", LEGS[leg]));
                self.check.legs.forgive(VOLUME, &self.check.replay.state.keys, leg, &disk.durable);
                self.counts.increment("caches lost");
                disk.data = disk.durable;
            }
            disk.flush();
        }
    }

    /// Adds what vg-keeper has measured and read of the legs' disks.
    pub(in crate::kept) fn note_flaws(&self, gates: &mut Gates) {
        for (leg, disk) in self.legs.iter().enumerate() {
            if let Some(seen) = gates.get_mut(LEGS[leg]) {
                seen.slow = (disk.is_slow && !self.legs[1 - leg].is_slow).then_some(REST);
                seen.is_searched = disk.bad == 0;
            }
        }
    }

    /// vg-keeper writes bad sectors again, from the legs that it knows to be in sync.
    pub(super) fn mend_sectors(&mut self, id: u64) {
        let works =
            LEGS.map(|leg| self.reaches(id, leg) && self.host(id).kept.gates.get(leg).is_some_and(|it| it.holds));
        let known = &self.host(id).kept.vg_keeper.view.known;
        let has_source = LEGS.map(|leg| works == [true; 2] && known.partners(leg).next().is_some());
        for leg in (0..2).filter(|leg| has_source[*leg]) {
            let Disk { data, bad, .. } = self.legs[1 - leg];
            let mendable = self.legs[leg].bad & !bad;
            for region in (0..REGIONS).filter(|region| mendable & 1 << region != 0) {
                self.trace.note(self.time, || format!("n{id}: vg-keeper mends region {region} of {}", LEGS[leg]));
                self.legs[leg].write(region, data[region]);
                self.legs[leg].flush();
                self.counts.increment("bad sectors mended");
            }
        }
    }

    /// Sometimes records that a stale leg is rebuilt, as `lvconvert --repair` does.
    pub(super) fn may_rebuild(&mut self, id: u64, mirror: &mut Mirror) {
        if !self.plan.flaws {
            return;
        }
        let leg = self.extra_random.index(2);
        let now = self.unix(id);
        if mirror.is_old(leg) && !self.healing && self.extra_random.one_in(4) {
            let leg = &mut mirror.legs[leg];
            leg.copy.rebuild_on(&leg.copy.home.clone(), now);
            leg.rebuild = true;
        }
    }

    /// The table that has started maps the new extents of the legs that are rebuilt.
    pub(super) fn map_new_extents(&mut self, plan: &Plan) {
        for leg in plan.rebuilt.iter().filter(|leg| plan.loading.legs[**leg].copy.state.is_incomplete()) {
            self.legs[*leg].data = [0; REGIONS];
            self.legs[*leg].is_foreign = true;
            self.legs[*leg].flush();
            self.counts.increment("legs rebuilt");
        }
    }
}
