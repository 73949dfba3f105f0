//! Resyncs ("fills") a leg of a `raid1` volume that is active on no host, where the kernel cannot do it. There are two
//! cases: the new leg of a stopped guest, and a stale leg whose source can only be read, because the kernel starts no
//! mirror from such a source.
//!
//! The volume is not activated for this, because then no other host could start its guest. As in pvmove, the data is
//! copied from disk to disk, a piece at a time, under the group's lock. Any activation changes the volume's record, which
//! ends the work here; the kernel then resyncs the leg.

use std::time::{Duration, Instant};

use lvm2_edit::{disks, has_overwritten, note_overwritten};
use lvm2_format::mirrored::{Kind, Mirrored};
use lvm2_format::{Id, Lv, Vg};
use md_format::superblock::Patch;
use md_format::{Medium, Meta};
use nines_cli::now;
use nines_proto::records::copies::{Resync, UNWRITABLE};
use nines_proto::records::mirrors::Mirror;
use replica::host_raid::{Found, plan};

use super::lost::copies;
use crate::args::stop::{Context, Result};
use crate::changes::moving::CopyLock;
use crate::changes::opened::{Opened, Purpose};
use crate::changes::sectors::{Others, check_readable, note_unreadable};
use crate::changes::session::Session;
use crate::changes::transaction::{Change, change_opened};
use crate::cluster::legs::Record;
use crate::cluster::lock::still_locked;
use crate::devices::{read_start_on_disk, write_start_on_disk};

/// The time limit for copying while the group is locked. A failover may be waiting for that lock.
const LOCKED_TIME_LIMIT: Duration = Duration::from_secs(1);
const BLOCK: u64 = 4 << 20;

#[derive(Clone, Copy)]
struct Progress {
    /// How many bytes are copied.
    done: u64,
    /// The revision of the volume's record after the last piece. Another revision means that the volume was used.
    revision: u64,
}

/// Resyncs each leg of the group that is being rebuilt, unless its volume is active or another process does it.
///
/// # Errors
/// The first failure. The other legs were still tried.
pub fn fill_all(session: &Session, vg: &Vg, unwritable: &[Id]) -> Result<()> {
    if !vg.is_clustered() {
        return Ok(());
    }
    let mut new = Vec::new();
    for lv in &vg.lvs {
        let Some(mirrored) = Mirrored::of(vg, lv) else { continue };
        let record = Record::read(vg, lv, &mirrored)?;
        let legs = mirrored.legs.iter().zip(record.mirror().legs.iter().map(|known| known.copy.state));
        let sources = legs.clone().filter(|(_, state)| state.is_in_sync()).flat_map(|(leg, _)| leg.parts());
        let has_unwritable_source =
            sources.flat_map(|part| disks(vg, part)).any(|pv| unwritable.contains(&vg.pvs[pv].id));
        let due = legs.filter(|(_, state)| state.is_incomplete() || (has_unwritable_source && state.is_stale()));
        new.extend(due.map(|(leg, _)| leg.image));
    }
    let mut outcome = Ok(());
    for image in new {
        let filled = fill(session, vg, image);
        outcome = outcome.and(filled);
    }
    outcome
}

fn fill(session: &Session, vg: &Vg, image: &Lv) -> Result<()> {
    let Some(mut lock) = CopyLock::take(session, vg, image)? else { return Ok(()) };
    // Check that the volume is inactive before the group is locked: most are active, and every host polls repeatedly.
    if lock.cluster.as_mut().is_none_or(|cluster| cluster.check_unlocked(vg, &[image], true).is_err()) {
        return Ok(());
    }
    let mut progress = None;
    loop {
        let is_more_left = piece(session, &vg.name, image.id, &mut progress)?;
        if !is_more_left {
            return Ok(());
        }
    }
}

/// Copies the next piece to the leg `image`. Returns whether more is to be copied.
fn piece(session: &Session, group: &str, image: Id, progress: &mut Option<Progress>) -> Result<bool> {
    let mut opened = Opened::lock_and_read(session, group, Purpose::Repair)?;
    let vg = opened.vg();
    let Some(lv) = vg.lvs.with_id(image).and_then(|image| vg.whole(image)) else { return Ok(false) };
    let Some(mirrored) = Mirrored::of(&vg, lv).filter(|it| it.kind == Kind::Raid1) else { return Ok(false) };
    let mut record = Record::read(&vg, lv, &mirrored)?;
    let legs = copies(&mut opened, &vg, lv)?;
    let place = legs.iter().position(|leg| leg.data().id == image && leg.copy.state.is_stale());
    let sources = legs.iter().enumerate().filter(|(_, leg)| leg.copy.is_in_sync() && leg.is_in_reach(&opened));
    let source = sources.min_by_key(|(_, leg)| !leg.is_writable(&opened));
    let Some(place) = place.filter(|place| legs[*place].is_writable(&opened)) else { return Ok(false) };
    let Some((index, source)) = source else { return Ok(false) };
    let is_free = opened.cluster.as_mut().is_some_and(|cluster| cluster.check_unlocked(&vg, &[lv], true).is_ok());
    if !is_free || progress.is_some_and(|progress| progress.revision != record.revision()) {
        return Ok(false);
    }
    if record.mirror().legs[place].has_given_up_writes() && !has_overwritten(lv) {
        let noted = note_overwritten(Vg::clone(&vg), &lv.name)?;
        return change_opened(session, opened, |_| Ok((Change::Write(noted), true)));
    }

    let target = &legs[place];
    let name = &legs[place].copy.volume;
    let extents = |lv| opened.world.extents(&vg, lv).ok_or("is not linear").at(name);
    let from = extents(source.data())?;
    let to = extents(target.data())?;
    let mut done = progress.map_or(0, |progress| progress.done);
    let others = Others::of(&mut opened, source.data())?;
    let used = source.volumes.iter().chain(&target.volumes).flat_map(|part| disks(&vg, part));
    let paths = used.filter_map(|pv| Some(opened.world.pvs[opened.group().devices[pv]?].device.path.clone()));
    transport::late_writes::wait_for(paths).at(name)?;
    let bitmap = merged_bitmap(&opened, &mirrored, record.mirror(), [index, place]);
    if bitmap.is_none() {
        check_readable(&mut opened, source.data(), &(done..from.size()))?;
    }
    let length = bitmap.as_ref().map_or(BLOCK, |bitmap| BLOCK.min(bitmap.region_bytes));

    let began = Instant::now();
    while done < from.size() && began.elapsed() < LOCKED_TIME_LIMIT {
        let block = done..from.size().min(done + length);
        if bitmap.as_ref().is_some_and(|bitmap| Meta::is_clean_at(&bitmap.bytes, from.size() / 512, done)) {
            done = block.end;
            continue;
        }
        let bytes = match from.read(done, length).or_else(|_| others.read(&from, &block)) {
            Ok(bytes) => bytes,
            Err(searched) => return Err(note_unreadable(&mut opened, source.data(), &searched)),
        };
        still_locked(opened.cluster.as_ref(), group)?;
        to.write(&Patch { place: done, bytes }).at(name)?;
        done = block.end;
    }
    let is_whole = done >= from.size();

    if is_whole
        && let [_, theirs] = &source.volumes[..]
        && let [_, own] = &target.volumes[..]
    {
        // The leg gets the source's superblock and bitmap, under its own number.
        let mut meta = read_start_on_disk(&opened.world, &vg, theirs, Meta::LENGTH)?;
        let [place, count] = [place, legs.len()].map(|number| u32::try_from(number).unwrap_or(u32::MAX));
        let has_changed = Meta::renumber(&mut meta, place, count);
        if has_changed {
            still_locked(opened.cluster.as_ref(), group)?;
            write_start_on_disk(&opened.world, &vg, own, &meta)?;
        }
    }
    let percent = u8::try_from(u128::from(done) * 100 / u128::from(from.size().max(1))).ok();
    // The bad sectors of a source that cannot be written may have been given up, so the legs need not be equal.
    let drops_source = is_whole && !source.is_writable(&opened);
    record.change(|leg| {
        if leg.copy.id == source.copy.id && drops_source {
            leg.mark(false, now(), UNWRITABLE);
            leg.rebuild = true;
        } else if leg.copy.id == target.copy.id && is_whole {
            leg.mark(true, now(), "");
        } else if leg.copy.id == target.copy.id {
            leg.copy.fill = Some(Resync::after(leg.copy.fill, percent, now()));
        }
    })?;
    if drops_source {
        record.mend_pages(index, |_| true);
    }
    *progress = Some(Progress { done, revision: record.revision() });
    Ok(!is_whole)
}

/// md's write-intent bitmap, which shows the regions in which two legs may differ.
struct Bitmap {
    /// The size of the region that one bit stands for.
    region_bytes: u64,
    /// The start of a leg's metadata volume, with the bits.
    bytes: Vec<u8>,
}

/// Merges the bitmaps of two `legs`, the source and the stale leg. `None`: the stale leg needs a full resync.
fn merged_bitmap(opened: &Opened, mirrored: &Mirrored<'_>, mirror: &Mirror, legs: [usize; 2]) -> Option<Bitmap> {
    let vg = opened.vg();
    let sectors = vg.sectors(mirrored.legs[0].image);
    let read = |index: usize| read_start_on_disk(&opened.world, &vg, mirrored.legs[index].meta?, Meta::LENGTH).ok();
    let [source, stale] = legs;
    if mirror.legs[stale].rebuild {
        return None;
    }
    let mut starts = legs.map(read);
    let mut metas = vec![None; mirror.legs.len()];
    for (index, start) in legs.iter().zip(&starts) {
        metas[*index] = Meta::read(start.as_ref()?, sectors);
    }
    let plan = plan(mirror, &Found { legs: &legs, metas: &metas, is_running: false, sectors, now: now() });
    if plan.merged.is_empty() || plan.grows {
        return None;
    }
    let mut bits = starts[0].take()?;
    Meta::merge(&mut bits, starts[1].as_ref()?, sectors);
    let region_bytes = metas[source]?.region.into();
    Some(Bitmap { region_bytes, bytes: bits })
}
