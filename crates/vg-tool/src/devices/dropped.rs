//! Handles a `raid1` that runs on the wrong leg. md has dropped the only leg that the cluster counts as in sync, and has
//! kept a leg that vg-keeper has failed. Every request fails until a new table has the right leg.

use lvm2_format::Vg;
use lvm2_format::mirrored::Mirrored;
use md_format::Meta;
use replica::gate::HOLDS;
use replica::host_raid::Top;

use super::mirror::State;
use super::wipe::read_start_on_disk;
use super::{Activation, dm_uuid};
use crate::args::stop::{Context, Result};
use crate::cluster::legs::Record;

impl Activation<'_> {
    /// The index of the one leg for the next table. `None`: the volume does not run on the wrong leg.
    pub(super) fn last_resort(
        &self,
        vg: &Vg,
        mirrored: &Mirrored<'_>,
        record: &Record<'_>,
        top: Option<&Top>,
    ) -> Result<Option<usize>> {
        let current: Vec<_> = (0..mirrored.legs.len()).filter(|index| !record.mirror().is_old(*index)).collect();
        // The state needs all of these: one leg is in sync, only its gate still works, and md has dropped that leg.
        let &[only] = &current[..] else { return Ok(None) };
        if !top.is_some_and(|top| top.is_raid) {
            return Ok(None);
        }
        for (index, leg) in mirrored.legs.iter().enumerate() {
            let is_running = self.state_of(vg, leg.image, None)? == State::Running;
            if is_running != (index == only) {
                return Ok(None);
            }
        }
        if self.state_of(vg, mirrored.legs[only].image, top)? != State::Failed {
            return Ok(None);
        }
        let Some(successor) = self.successor_of(vg, mirrored, only) else { return Ok(Some(only)) };
        // vg-keeper opens these gates again, once they queue.
        for part in mirrored.legs[successor].parts() {
            self.mapper.message(&dm_uuid(vg, part), HOLDS).at(&part.name)?;
        }
        Ok(Some(successor))
    }

    /// The leg with which md has gone on after it dropped the leg `index`, just before vg-keeper failed that one too. It
    /// may have acknowledged writes that the other lacks. md notes a drop in the superblocks before it acknowledges any.
    fn successor_of(&self, vg: &Vg, mirrored: &Mirrored<'_>, index: usize) -> Option<usize> {
        let meta = |index: usize| {
            let leg = &mirrored.legs[index];
            Meta::read(&read_start_on_disk(self.world, vg, leg.meta?, Meta::LENGTH).ok()?, vg.sectors(leg.image))
        };
        let events = meta(index).map_or(0, |meta| meta.events);
        let ran_without_that_leg = |meta: Meta| meta.misses(index) && !meta.is_resyncing && meta.events > events;
        let has_failed_gate =
            |other: usize| self.state_of(vg, mirrored.legs[other].image, None).is_ok_and(|it| it == State::Failed);
        (0..mirrored.legs.len()).find(|other| has_failed_gate(*other) && meta(*other).is_some_and(ran_without_that_leg))
    }
}
