//! Legs whose disks are there, and that a table of a clustered `raid1` volume must do without all the same: the disk cannot
//! be written, or is so slow that it would hold a start up.

use lvm2_edit::disks;
use lvm2_format::mirrored::{Leg, Mirrored};
use lvm2_format::{Lv, Vg};
use nines_cli::now;
use nines_proto::records::copies::{SLOW, State};
use nines_proto::records::mirrors::Mirror;

use super::Activation;
use super::wipe::{read_start_on_disk, write_start_on_disk};
use crate::args::say::error;
use crate::args::stop::{Result, Stop};
use crate::cluster::legs::Record;
use crate::cluster::unwritable;
use crate::disks::scan::Found;

/// Seconds until vg-keeper tries a slow leg again.
const REST: u64 = 60;
const UNWRITABLE: &str = "its disk cannot be written";

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Unfit {
    Unwritable,
    Slow,
}

impl Activation<'_> {
    /// Tries the legs that `enter` the table. Slow ones are left out only at a start, and beside a sound leg in sync.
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
            entering.partition(|index| is_start && self.disks_of(vg, &legs[*index]).any(|disk| disk.is_slow));
        let tried = |index: usize| (!self.takes_writes(vg, &legs[index])).then_some(Unfit::Unwritable);
        let mut unfit = vec![None; legs.len()];
        quick.iter().for_each(|index| unfit[*index] = tried(*index));
        let has_source = quick.iter().any(|index| unfit[*index].is_none() && known.legs[*index].copy.is_in_sync());
        slow.into_iter().for_each(|index| unfit[index] = if has_source { Some(Unfit::Slow) } else { tried(index) });
        unfit
    }

    fn disks_of(&self, vg: &Vg, leg: &Leg<'_>) -> impl Iterator<Item = &Found> {
        let (devices, pvs) = (self.world.devices_of(vg), Vec::from_iter(leg.parts().flat_map(|part| disks(vg, part))));
        pvs.into_iter().filter_map(move |pv| Some(&self.world.pvs[devices[pv]?]))
    }

    /// Writes the first block of a leg's metadata back, which no table may be using.
    fn takes_writes(&self, vg: &Vg, leg: &Leg<'_>) -> bool {
        if self.disks_of(vg, leg).any(|disk| self.group.unwritable.contains(&disk.label.id)) {
            return false;
        }
        let Some(part) = leg.meta else { return true };
        let read = read_start_on_disk(self.world, vg, part, 4096);
        let written = read.and_then(|bytes| write_start_on_disk(self.world, vg, part, &bytes));
        if let Err(stop) = &written {
            error(format_args!("WARNING: {}/{}: is left out: {}", vg.name, part.name, stop.message));
        }
        // That block says nothing about a leg's other disks.
        let own = self.disks_of(vg, leg).next().map(|disk| disk.label.id).filter(|_| written.is_ok());
        let mut doubtful = self.disks_of(vg, leg).filter(|disk| Some(disk.label.id) != own);
        !doubtful.any(|disk| unwritable::is_it(vg, disk)) && written.is_ok()
    }

    /// A start has failed before the volume got any request. If that is because its source has just failed, a leg that was
    /// in sync `before` takes its place. Otherwise the volume would wait for a dead disk beside a sound one.
    pub(super) fn give_back(&self, vg: &Vg, lv: &Lv, mirrored: &Mirrored<'_>, before: &Mirror) -> Result<()> {
        let mut record = Record::read(vg, lv, mirrored)?;
        let former = (0..before.legs.len()).filter(|index| before.legs[*index].copy.is_in_sync());
        let (others, sources): (Vec<_>, Vec<_>) = former.partition(|index| record.mirror().is_old(*index));
        let works = |index: &usize| self.takes_writes(vg, &mirrored.legs[*index]);
        let Some(heir) = others.into_iter().find(works).filter(|_| !sources.iter().any(works)) else { return Ok(()) };
        record.trust_only(heir, "its disk failed at a start");
        record.put()
    }
}

/// Records why the `unfit` legs are stale, if a `usable` leg is in sync.
///
/// # Errors
/// None is, because the leg in sync cannot be written.
pub fn note(record: &mut Record<'_>, unfit: &[Option<Unfit>], usable: &[bool], accepts_stale: bool) -> Result<()> {
    let legs = record.legs_mut();
    let has_source = legs.iter().zip(usable).any(|(leg, usable)| *usable && leg.copy.is_in_sync());
    for (leg, unfit) in legs.iter_mut().zip(unfit).filter_map(|(leg, unfit)| Some((leg, (*unfit)?))) {
        match unfit {
            Unfit::Unwritable if has_source => leg.mark(false, now(), UNWRITABLE),
            Unfit::Slow if has_source => {
                leg.copy.mark(State::Slow { until: now() + REST }, now(), SLOW);
                leg.rests |= leg.copy.state.is_slow();
            }
            Unfit::Unwritable if leg.copy.is_in_sync() && !accepts_stale => {
                let (volume, whole) = (&leg.copy.volume, nines_proto::records::mirrors::whole_name(&leg.copy.volume));
                return Err(Stop::failed(format_args!(
                    "Refusing activation of {whole}: its newest copy is {volume}, and {UNWRITABLE}."
                ))
                .then("vg-keeper copies it to another leg, and then the volume can start.")
                .then(format_args!("If the other leg's disk is gone for good: vg-tool lvconvert --repair {whole}")));
            }
            Unfit::Unwritable | Unfit::Slow => {}
        }
    }
    Ok(())
}
