//! The volume of the domain [`DOMAIN`], which its host mirrors. The guest writes to different regions in each boot, so
//! a later write cannot hide a difference between the legs.
//!
//! The model simplifies two things. The domain's lock also serves as the volume's lock. And when the kernel drops a leg
//! after a media error, vg-keeper closes the other gate before the next write is acknowledged. The real vg-keeper needs
//! a moment for that.

mod flaws;
mod keeper;
mod kernel;
mod vg_tool;

pub use kernel::Disk;
use kernel::{Array, REGIONS, State, Write};
pub use vg_tool::Stage;

use super::mirror::Written;
use crate::check::Domains;
use crate::clock::SECOND;
use crate::host::Host;
use crate::world::World;

pub const DOMAIN: &str = "web";
/// The ids of the volume and of its legs.
pub const VOLUME: &str = "web-root";
const LEGS: [&str; 2] = ["web-0", "web-1"];

/// The state of the mirrored volume on one host.
#[derive(Debug, Default)]
pub struct Raid {
    array: Option<Array>,
    /// The legs of a table that is loaded, but has not been resumed yet.
    loaded: Option<Vec<usize>>,
    /// The number of the run of vg-tool that works on the volume.
    vg_tool: Option<u64>,
    /// When the last run of vg-tool ended.
    ended: u64,
}

impl World {
    /// The guest with this number reads the volume, and writes to it if its last write is done.
    pub(super) fn guest_uses_legs(&mut self, id: u64, guest: u64) {
        let Some(works) = self.run_array(id) else { return };
        self.wear_disks();
        let leg = self.extra_random.index(2);
        let number = self.number();
        let Some(array) = &mut self.host(id).kept.raid.array else { return };
        let region = usize::try_from((guest + number / 1024) % REGIONS as u64).unwrap_or_default();
        let busy = array.write.get_or_insert(Write { region, number }).region;
        if works[leg] && array.legs[leg] == State::InSync {
            let verdict = self.check.legs.d2_reads_what_it_knows(&self.legs[leg].data, busy);
            self.check.record(verdict);
        }
        // Sometimes one leg is slow. A crash before the next step then leaves the write on only one leg.
        let is_slow = self.extra_random.one_in(3);
        self.advance_write(id, [0, 1].map(|other| works[other] && !(is_slow && other == leg)));
    }

    /// Runs the kernel's background work on the mirror. Returns which legs answer requests. `None`: no table is active.
    fn run_array(&mut self, id: u64) -> Option<[bool; 2]> {
        let works = self.try_legs(id)?;
        self.advance_write(id, works);
        let fills = self.extra_random.one_in(2);
        let clears = self.extra_random.one_in(8);
        let pauses = self.extra_random.one_in(20);
        let has_caches = self.plan.flaws;
        let (array, disks) = self.array(id)?;
        if has_caches && clears && array.live().any(|leg| !works[leg]) {
            array.clear_bitmap_on(disks, works);
        }
        if array.write.is_none() && array.live().all(|leg| works[leg]) {
            if clears {
                array.clear_bitmap(disks);
            }
            if pauses {
                array.save_superblocks(disks);
            }
            let had_stopped = array.has_stopped;
            if fills && array.fill(disks) {
                self.counts.increment("legs filled");
            } else if array.has_stopped && !had_stopped {
                self.counts.increment("resyncs stopped by a bad sector");
            }
        }
        (!self.spoil_medium(id, works)).then_some(works)
    }

    fn array(&mut self, id: u64) -> Option<(&mut Array, &mut [Disk; 2])> {
        let host = self.hosts.iter_mut().find(|host| host.id == id)?;
        Some((host.kept.raid.array.as_mut()?, &mut self.legs))
    }

    /// Sends a request to each leg of the running table, and drops those that fail. Returns which ones answer.
    fn try_legs(&mut self, id: u64) -> Option<[bool; 2]> {
        let mut works = [false; 2];
        for leg in self.array(id).filter(|(array, _)| !array.is_suspended)?.0.live() {
            match self.pass_gate(id, LEGS[leg]) {
                Written::Done => works[leg] = true,
                Written::Waits => {}
                Written::Error => {
                    let has_other = self.array(id)?.0.fail(leg);
                    self.check.record(Domains::d3_never_loses_the_last(DOMAIN, has_other.into()));
                }
            }
        }
        Some(works)
    }

    /// A gate that opens passes its queued requests on at once, even if the next round closes it again.
    pub(super) fn release_write(&mut self, id: u64) {
        if let Some(works) = self.try_legs(id) {
            self.advance_write(id, works);
        }
    }

    fn advance_write(&mut self, id: u64, works: [bool; 2]) {
        if let Some(Write { region, number }) = self.array(id).and_then(|(array, disks)| array.advance(disks, works)) {
            let legs = self.legs.each_ref().map(|disk| &disk.data[..]);
            let keys = &self.check.replay.state.keys;
            let verdict = self.check.legs.d3_current_legs_are_whole((region, number), VOLUME, keys, legs);
            self.check.record(verdict);
            let verdict = self.check.legs.d2_foreign_data_is_not_offered(self.legs.each_ref().map(|it| it.is_foreign));
            self.check.record(verdict);
        }
    }

    /// Sometimes gives a leg a media error, which its gate does not hold back. This is more likely without a majority,
    /// when the loss cannot be recorded. Returns whether the kernel has dropped a leg.
    fn spoil_medium(&mut self, id: u64, works: [bool; 2]) -> bool {
        let is_alone = self.host(id).majority_at + SECOND < self.time;
        if self.healing || works != [true; 2] || !self.extra_random.one_in(if is_alone { 10 } else { 400 }) {
            return false;
        }
        let leg = self.extra_random.index(2);
        let is_dropped = self.array(id).is_some_and(|(array, _)| array.fail(leg));
        if is_dropped {
            self.trace.note(self.time, || format!("n{id}: the kernel drops {}", LEGS[leg]));
            self.counts.increment(if is_alone { "legs dropped without a majority" } else { "legs dropped" });
            self.hold_legs(id);
        }
        is_dropped
    }

    /// Suspends the table, as soon as its requests are done. Returns false while they wait.
    fn suspend_array(&mut self, id: u64) -> bool {
        let Some(works) = self.try_legs(id) else { return true };
        self.advance_write(id, works);
        let Some((array, disks)) = self.array(id) else { return true };
        array.is_suspended = array.write.is_none() && array.live().all(|leg| works[leg]);
        if array.is_suspended {
            array.clear_bitmap(disks);
            array.save_superblocks(disks);
        }
        array.is_suspended
    }

    fn discard_table(&mut self, id: u64) {
        let legs = self.host(id).kept.raid.loaded.take().unwrap_or_default();
        self.counts.add("tables dropped that never ran", (!legs.is_empty()).into());
        let reached: Vec<_> = legs.into_iter().filter(|leg| self.reaches(id, LEGS[*leg])).collect();
        Array::discard(&mut self.legs, reached);
    }

    /// Parks the volume for a migration. Returns false if it is busy.
    pub(super) fn park(&mut self, id: u64) -> bool {
        let is_idle = self.host(id).kept.raid.vg_tool.is_none() && self.suspend_array(id);
        if is_idle {
            self.deactivate(id, DOMAIN);
        }
        is_idle
    }

    /// Deactivates the volumes of a domain. Requests that still wait are lost, as in a crash.
    pub(super) fn deactivate(&mut self, id: u64, domain: &str) {
        if domain == DOMAIN {
            self.suspend_array(id);
            self.discard_table(id);
            self.host(id).kept.raid = Raid::default();
        }
        let ids = self.volumes_of(domain);
        self.host(id).kept.gates.retain(|id, _| !ids.contains(id));
    }

    /// Whether the volume runs on this host with both legs, and both are recorded as current.
    pub(super) fn legs_are_at_rest(&self, raid: &Raid) -> Result<(), String> {
        let is_whole = raid.array.as_ref().is_some_and(|it| !it.is_suspended && it.legs == [State::InSync; 2]);
        let is_open = |host: &Host| LEGS.iter().all(|leg| host.kept.gates.get(*leg).is_none_or(|it| !it.failed));
        let current = self.check.legs.current();
        if is_whole && current == [true; 2] && self.hosts.iter().all(is_open) {
            return Ok(());
        }
        Err(format!("{DOMAIN}: {raid:?}, current: {current:?}"))
    }
}
