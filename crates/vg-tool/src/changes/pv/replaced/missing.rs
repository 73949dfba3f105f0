//! `vgextend --replacemissing`: a new disk takes the place of a dead one.

use std::ops::Range;

use lvm2_edit::{Lost, invalidate_snapshots, mark_missing, volumes_on};
use lvm2_format::family::MAX_DEPTH;
use lvm2_format::{Id, Lv, Vg};

use super::records::{lies_on, mark_copies_stale};
use crate::args::say::ask;
use crate::args::size;
use crate::args::stop::{Context, Result, Stop};
use crate::changes::lv::erase;
use crate::changes::opened::{Opened, Purpose};
use crate::changes::pv::layout::Layout;
use crate::changes::pv::owner::check_free;
use crate::changes::ranges;
use crate::changes::session::{GlobalLock, Session};
use crate::changes::transaction::{Change, change_opened};
use crate::disks::dev::{self, Device};

/// A replacement that has passed its checks, and that the user has confirmed.
struct Replacement {
    /// The id of the dead disk.
    id: Id,
    device: Device,
    layout: Layout,
    /// The bytes of the device that belong to volumes without another copy. No resync overwrites them.
    lost: Vec<Range<u64>>,
    /// Whether the device has room for more extents than the dead disk had.
    is_larger: bool,
}

/// Gives the device at `path` the id and the volumes of the missing disk. `id` chooses among several missing disks.
///
/// # Errors
/// No disk is missing, the device is too small or in use, or the user refuses to lose volumes that have no other copy.
pub fn replace_missing(
    session: &Session,
    global: &GlobalLock,
    group: &str,
    path: &str,
    id: Option<&String>,
    layout: Layout,
) -> Result<()> {
    let mut opened = Opened::lock_and_read(session, group, Purpose::Repair)?;
    let erases = erase::is_wanted(session, &opened.vg(), true)?;
    let Replacement { id, device, layout, lost, is_larger } = confirm(session, &mut opened, path, id, layout)?;
    if erases && !lost.is_empty() && !session.is_test {
        // This can take hours, so domains must be able to start meanwhile. The global lock keeps the device free.
        drop(opened);
        let (_exclusive, _) = layout.wipe(session, &device, id)?;
        erase::erase_new_disk(session, &device, &lost, global.cluster.as_ref(), group)?;
        opened = Opened::lock_and_read(session, group, Purpose::Repair)?;
        choose(&opened, Some(&id.to_string()))?;
    }
    change_opened(session, opened, |opened| {
        let vg = opened.vg();
        if !session.is_test {
            layout.apply(session, &device, id)?;
            opened.read_again(session)?;
            opened.adopt(id);
        }
        if is_larger {
            session.say.result(format_args!("To use all of the larger disk: vg-tool pvresize {path}"));
        }
        Ok((Change::Write(mark_missing(without_snapshots_on(&vg, id), id, false)), ()))
    })
}

/// Marks the snapshots on a disk as invalid. The kernel would take a store with zeros for a new, valid snapshot.
fn without_snapshots_on(vg: &Vg, disk: Id) -> Vg {
    let names = volumes_on(vg, &[disk]);
    let snapshots = names.iter().filter_map(|name| vg.snapshot(vg.lv(name)?));
    let stores: Vec<_> = snapshots.filter(|snapshot| !snapshot.is_merging).map(|snapshot| snapshot.store.id).collect();
    if vg.is_clustered() { invalidate_snapshots(vg.clone(), &stores) } else { vg.clone() }
}

fn confirm(
    session: &Session,
    opened: &mut Opened,
    path: &str,
    id: Option<&String>,
    layout: Layout,
) -> Result<Replacement> {
    let vg = opened.vg();
    let index = choose(opened, id)?;
    let pv = &vg.pvs[index];
    let device = dev::find(&opened.world.devices, path)?.clone();
    check_free(session, &opened.world, &device)?;
    let needed = pv.pe_start.saturating_add(u64::from(pv.pe_count).saturating_mul(vg.extent_size));
    let sectors = dev::Disk::open_to_read(&device.path).at(path)?.size() / 512;
    if sectors < needed {
        return Err(Stop::failed(format_args!(
            "{path} is smaller than the {} of PV {}.",
            size::in_words(needed),
            pv.id
        ))
        .then(format_args!("Add it with vgextend {} {path}; lost copies are then rebuilt on it.", vg.name)));
    }
    if vg.is_clustered() {
        mark_copies_stale(session, &vg, &[index], true)?;
    }

    let lost = without_other_copy(opened, &vg, index)?;
    let names = |lvs: &[&Lv]| lvs.iter().map(|lv| lv.name.as_str()).collect::<Vec<_>>().join(", ");
    if !lost.is_empty() {
        session.say.warning(format_args!("These volumes have no other copy, and lose their data: {}", names(&lost)));
        for snapshot in lost.iter().filter_map(|lv| vg.snapshot(lv)).filter(|snapshot| snapshot.is_merging) {
            let store = &snapshot.store.name;
            let origin = &snapshot.origin.name;
            session.say.warning(format_args!("The merge of {store} cannot end, so {origin} may stay half merged."));
        }
        if !session.is_test && !session.options.has("yes") && !ask(format_args!("Is PV {} gone for good?", pv.id)) {
            return Err(Stop::failed(format_args!("{path}: physical volume not initialized.")));
        }
    }

    let is_lost = |lv: &&Lv| lost.iter().any(|other| other.id == vg.root(lv).id || other.id == lv.id);
    let (gone, copies): (Vec<_>, Vec<_>) =
        volumes_on(&vg, &[pv.id]).iter().filter_map(|name| vg.lv(name)).partition(is_lost);
    session.say.result(format_args!("{path} takes the place of PV {}.", pv.id));
    if !copies.is_empty() {
        session.say.result(format_args!("These copies are resynced while their domains run: {}", names(&copies)));
    }
    // Nobody gets the former extents of a rebuilt copy any more.
    let shown = gone.into_iter().filter(|lv| Lost::all(&vg).all(|former| former.holder.id != lv.id));
    let places = shown.flat_map(|lv| erase::places(&vg, lv)).filter(|place| place.pv == index);
    Ok(Replacement {
        id: pv.id,
        device,
        layout: layout.like(&vg, pv),
        lost: places.map(|place| place.on_disk).collect(),
        is_larger: sectors - needed >= 2 * vg.extent_size,
    })
}

/// The volumes that have data on the disk `index`, and are neither mirrored nor halves of a guest's mirror.
fn without_other_copy<'a>(opened: &mut Opened, vg: &'a Vg, index: usize) -> Result<Vec<&'a Lv>> {
    let mut volumes = Vec::new();
    for lv in vg.lvs.iter().filter(|lv| vg.whole(lv).is_none() && lies_on(vg, lv, &[index], MAX_DEPTH)) {
        if opened.other_copies(lv)?.is_empty() {
            volumes.push(lv);
        }
    }
    Ok(volumes)
}

/// The index of the missing disk to replace: the disk with `id`, or else the only missing disk.
fn choose(opened: &Opened, id: Option<&String>) -> Result<usize> {
    let vg = opened.vg();
    let named = id.map(|id| ranges::disk(opened, id)).transpose()?;
    let is_meant = |index: &usize| opened.group().devices[*index].is_none() && named.is_none_or(|it| it == *index);
    match (0..vg.pvs.len()).filter(is_meant).collect::<Vec<_>>()[..] {
        [index] => Ok(index),
        [] => Err(Stop::failed(format_args!("VG {} has no such missing disk. See: vg-tool pvs -o +pv_uuid", vg.name))
            .then("If this command was interrupted before, finish it with vgextend --restoremissing.")),
        _ => Err(Stop::failed(format_args!(
            "VG {} has several missing disks. Name the UUID of the dead one too.",
            vg.name
        ))),
    }
}
