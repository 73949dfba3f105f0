//! Chooses the legs for the next table of a mirrored volume. Before that table is loaded, writes the cluster's record
//! of in-sync legs, and then the RAID metadata or the mirror log on the disks.

use lvm2_format::mirrored::{Kind, Mirrored};
use lvm2_format::{Lv, Vg};
use md_format::superblock::Patch;
use md_format::{Medium, Meta};
use nines_cli::now;
use nines_proto::records::unreadable::PAGE;
use replica::host_raid::{Found, Plan, Top, needs_metas, plan, resume};

use super::wipe::{read_start_on_disk, write_start_on_disk};
use super::{Activation, clear_on_disk};
use crate::args::stop::Result;
use crate::cluster::legs::Record;

/// The reason that is recorded for the other legs when a new mirror has had to start with one leg.
const FIRST_START: &str = "a disk was missing at the mirror's first start";
/// Seconds between the passes in which md clears bits in its bitmap. With md's default of 5, each burst of a guest's
/// writeback has to wait until its bits are set again. A longer time leaves more to resync after a crash. See
/// fivenines-speed(7).
const DAEMON_SLEEP_SECONDS: u32 = 30;

impl Activation<'_> {
    /// Prepares the legs of a `raid1` volume. `replica::host_raid::plan` explains the steps. `former` is the running
    /// table, as it was before its suspension. Also returns the kind of table to load.
    pub(super) fn prepare_raid(
        &self,
        vg: &Vg,
        lv: &Lv,
        mirrored: &Mirrored<'_>,
        record: &mut Record<'_>,
        mut usable: Vec<bool>,
        former: Option<&Top>,
    ) -> Result<(Plan, Kind)> {
        let places = former.map(|top| top.places);
        let sectors = vg.sectors(lv);
        let is_running = places.is_some();
        let count = usable.len();
        let may_grow = former.is_some_and(|top| {
            let (_, total_sectors) = top.synced;
            top.has_grown || total_sectors != sectors
        });
        let must_read_metadata = may_grow || places != Some(count) || needs_metas(record.mirror(), &usable, is_running);
        // For each leg the first bytes of its metadata volume: md's superblock and bitmap. Empty if they were not read.
        let mut starts =
            if must_read_metadata { self.read_starts(vg, mirrored, &mut usable) } else { vec![Vec::new(); count] };
        self.renumber(vg, mirrored, &mut starts)?;

        let mut metas: Vec<_> = starts.iter().map(|bytes| Meta::read(bytes, sectors)).collect();
        if self.accept_stale.is_some() {
            for (leg, meta) in metas.iter().enumerate() {
                if meta.is_some_and(|meta| meta.is_resyncing) {
                    record.note_unfinished(leg);
                }
            }
        }
        let has_superblock = |index: usize| Meta::events(&starts[index]).is_some();
        // A leg that has run alone has a note with the time in place of a superblock. Find the latest such note.
        let last_alone = (0..count).filter_map(|index| Some((Meta::ran_alone(&starts[index])?, index))).max();
        // If the cluster has lost its record, only the note shows which leg has the newest writes. The kernel would take leg 0.
        if let Some((_, index)) = last_alone
            && !record.mirror().has_current()
            && (0..count).all(|index| usable[index] && !has_superblock(index))
        {
            record.trust_only(index, FIRST_START);
        }
        let legs = record.choose(&usable, self.accept_stale)?;

        // The first leg is one in sync, if any is.
        let known = &record.mirror().legs;
        let first = legs[0];
        // A crash may have left the first superblock only on a leg that was about to be filled.
        let is_behind = |index: usize| {
            Meta::ran_alone(&starts[first]).is_some()
                && !known[index].copy.is_in_sync()
                && metas[index].is_none_or(|meta| meta.is_resyncing)
        };
        let is_empty = |index: usize| known[index].copy.state.is_incomplete();
        let is_new = |index: usize| index == first || !has_superblock(index) || is_empty(index) || is_behind(index);
        // The volume has never run as a mirror. The kernel writes the first superblocks only if all legs are there.
        if must_read_metadata && known[first].copy.is_in_sync() && metas[first].is_none() && (0..count).all(is_new) {
            if legs.len() < count {
                return Ok((self.prepare_alone(vg, mirrored, record, first)?, Kind::Mirror));
            }
            for (leg, meta) in mirrored.legs.iter().zip(&mut metas) {
                if let Some(part) = leg.meta
                    && meta.is_some()
                {
                    *meta = None;
                    clear_on_disk(self.world, vg, part)?;
                }
            }
        }

        // Continue a resync that was stopped cleanly.
        let found = Found { legs: &legs, metas: &metas, is_running, sectors, now: now() };
        let reached = match former {
            None => record.take_pause(),
            Some(top) if top.places == count => top.recovered(),
            Some(_) => None,
        };
        if let Some(reached) = reached
            && let Some(plan) = resume(record.mirror(), &found)
        {
            let mut resumed = starts.clone();
            if resumed.iter_mut().all(|start| Meta::resume_at(start, reached)) {
                record.write(plan.loading.clone(), &plan.legs)?;
                for (part, start) in mirrored.legs.iter().filter_map(|leg| leg.meta).zip(&resumed) {
                    write_start_on_disk(self.world, vg, part, start)?;
                }
                return Ok((plan, Kind::Raid1));
            }
        }

        let plan = plan(record.mirror(), &found);
        if vg.is_clustered() && !is_running {
            self.set_daemon_sleep(vg, mirrored, &plan.legs, &mut starts);
        }
        self.merge_bitmaps(vg, mirrored, &plan.merged, &mut starts, sectors)?;
        self.mend_from_returning(vg, mirrored, record, &plan, &starts);
        record.write(plan.loading.clone(), &plan.legs)?;
        if let Some((index, meta)) = plan.source
            && let Some(part) = mirrored.legs[index].meta
        {
            meta.write(&mut starts[index], sectors);
            write_start_on_disk(self.world, vg, part, &starts[index])?;
        }
        Ok((plan, Kind::Raid1))
    }

    /// Reads the superblock and the bitmap of each usable leg. A leg that cannot be read is not `usable` afterwards.
    fn read_starts(&self, vg: &Vg, mirrored: &Mirrored<'_>, usable: &mut [bool]) -> Vec<Vec<u8>> {
        let mut starts = vec![Vec::new(); usable.len()];
        for ((leg, usable), start) in mirrored.legs.iter().zip(usable).zip(&mut starts) {
            if !*usable {
                continue;
            }
            let Some(part) = leg.meta else { continue };
            match read_start_on_disk(self.world, vg, part, Meta::LENGTH) {
                Ok(bytes) => *start = bytes,
                Err(stop) => {
                    crate::args::say::error(format_args!(
                        "WARNING: {}/{}: this leg is left out: {}",
                        vg.name, part.name, stop.message
                    ));
                    *usable = false;
                }
            }
        }
        starts
    }

    /// Gives each superblock its leg's present place in the mirror.
    fn renumber(&self, vg: &Vg, mirrored: &Mirrored<'_>, starts: &mut [Vec<u8>]) -> Result<()> {
        let count = u32::try_from(starts.len()).unwrap_or(u32::MAX);
        for ((index, leg), start) in (0..).zip(&mirrored.legs).zip(starts) {
            let Some(part) = leg.meta else { continue };
            let has_changed = Meta::renumber(start, index, count);
            if has_changed {
                write_start_on_disk(self.world, vg, part, start)?;
            }
        }
        Ok(())
    }

    /// The table's option `daemon_sleep` counts in the kernel's ticks, and only at a volume's first start. So the value is
    /// written into the bitmaps.
    fn set_daemon_sleep(&self, vg: &Vg, mirrored: &Mirrored<'_>, legs: &[usize], starts: &mut [Vec<u8>]) {
        for &index in legs {
            let Some(part) = mirrored.legs[index].meta else { continue };
            let has_changed = Meta::set_daemon_sleep(&mut starts[index], DAEMON_SLEEP_SECONDS);
            let headers = usize::try_from(Meta::HEADERS).ok().and_then(|length| starts[index].get(..length));
            if has_changed && let Some(headers) = headers {
                // Speed is no reason to fail a start. If the disk is bad, md's own first write shows that.
                let _ = write_start_on_disk(self.world, vg, part, headers);
            }
        }
    }

    /// Gives each of the `legs` the bits of all their bitmaps, on its disk and in `starts`.
    fn merge_bitmaps(
        &self,
        vg: &Vg,
        mirrored: &Mirrored<'_>,
        legs: &[usize],
        starts: &mut [Vec<u8>],
        sectors: u64,
    ) -> Result<()> {
        for index in legs.iter().copied() {
            let mut merged = starts[index].clone();
            for other in legs {
                Meta::merge(&mut merged, &starts[*other], sectors);
            }
            if let Some(part) = mirrored.legs[index].meta
                && merged != starts[index]
            {
                write_start_on_disk(self.world, vg, part, &merged)?;
                starts[index] = merged;
            }
        }
        Ok(())
    }

    /// Writes the recorded bad sectors of the legs in sync again from a returning leg, where the merged bitmaps prove that
    /// it has the same bytes. Once it has been in a table they prove nothing: a resync that stops can clear bits.
    fn mend_from_returning(
        &self,
        vg: &Vg,
        mirrored: &Mirrored<'_>,
        record: &mut Record<'_>,
        plan: &Plan,
        starts: &[Vec<u8>],
    ) {
        let (stale, current): (Vec<usize>, Vec<usize>) = plan.merged.iter().partition(|it| plan.running.is_old(**it));
        let sectors = vg.sectors(mirrored.legs[0].image);
        let extents = |index: usize| self.world.extents(vg, mirrored.legs[index].image);
        let is_untouched = |index: &usize| Meta::read(&starts[*index], sectors).is_some_and(|meta| !meta.is_resyncing);
        let Some(from) = stale.into_iter().find(is_untouched).and_then(extents) else { return };
        for (index, to) in current.into_iter().filter_map(|index| Some((index, extents(index)?))) {
            record.mend_pages(index, |place| {
                if !Meta::is_clean_at(&starts[index], sectors, place) {
                    return false;
                }
                from.read(place, PAGE).and_then(|bytes| to.write(&Patch { place, bytes })).is_ok()
            });
        }
    }

    /// Prepares a table that maps the leg `index` directly.
    fn prepare_alone(&self, vg: &Vg, mirrored: &Mirrored<'_>, record: &mut Record<'_>, index: usize) -> Result<Plan> {
        record.trust_only(index, FIRST_START);
        record.put()?;
        if let Some(part) = mirrored.legs[index].meta {
            write_start_on_disk(self.world, vg, part, &Meta::running_alone(now()))?;
        }
        Ok(Plan::plain(record.mirror().clone(), vec![index]))
    }

    /// Prepares the legs of a volume of type `mirror`. Also returns `log` if the new table can use that mirror log.
    pub(super) fn prepare_mirror<'l>(
        &self,
        vg: &Vg,
        mirrored: &Mirrored<'_>,
        record: &mut Record<'_>,
        usable: &[bool],
        log: Option<&'l Lv>,
    ) -> Result<(Plan, Option<&'l Lv>)> {
        let mut legs = record.choose(usable, self.accept_stale)?;
        let mut next = record.mirror().clone();
        // In regions that may differ, the kernel writes only to the first leg, so only that leg is in sync. Its disk
        // must be present, even if no request has failed on a missing disk yet.
        legs.sort_by_key(|index| (next.is_old(*index), self.is_missing(vg, mirrored.legs[*index].image)));
        for (_, leg) in next.legs.iter_mut().enumerate().filter(|(index, _)| *index != legs[0]) {
            leg.mark(false, now(), "it is being compared with the first leg");
        }
        let log = match log {
            Some(log) if next.log_is_old => clear_on_disk(self.world, vg, log).ok().map(|()| log),
            log => log,
        };
        next.log_is_old = log.is_none();
        record.write(next.clone(), &legs)?;
        Ok((Plan::plain(next, legs), log))
    }
}
