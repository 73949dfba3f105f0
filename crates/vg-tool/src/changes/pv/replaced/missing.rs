//! `vgextend --replacemissing`: a new disk takes the place of a dead one.

use lvm2_edit::{mark_missing, volumes_on};
use lvm2_format::family::MAX_DEPTH;
use lvm2_format::{Lv, Vg};

use super::records::{lies_on, mark_old};
use crate::args::say::ask;
use crate::args::size;
use crate::args::stop::{Context, Result, Stop};
use crate::changes::opened::Opened;
use crate::changes::pv::layout::Layout;
use crate::changes::pv::owner::check_free;
use crate::changes::ranges;
use crate::changes::session::Session;
use crate::disks::dev;

/// Labels the device at `path` with the id of the missing disk. `id` chooses among several missing disks. Returns the
/// metadata that the caller must write.
///
/// # Errors
/// No disk is missing, the device is too small or in use, or the user refuses to lose volumes that have no other copy.
pub fn replace_missing(
    session: &Session,
    opened: &mut Opened,
    path: &str,
    id: Option<&String>,
    layout: Layout,
) -> Result<Vg> {
    let vg = opened.vg();
    let index = choose(opened, id)?;
    let pv = &vg.pvs[index];
    let device = &dev::find(&opened.world.devices, path)?.clone();
    check_free(session, &opened.world, device)?;
    let needed = pv.pe_start.saturating_add(u64::from(pv.pe_count).saturating_mul(vg.extent_size));
    let sectors = dev::Disk::open(&device.path, false, false).at(path)?.size() / 512;
    if sectors < needed {
        return Err(Stop::failed(format_args!(
            "{path} is smaller than the {} of PV {}.",
            size::in_words(needed),
            pv.id
        ))
        .then(format_args!("Add it with vgextend {} {path}; lost copies are then rebuilt on it.", vg.name)));
    }
    if vg.is_clustered() {
        mark_old(session, &vg, &[index], true)?;
    }
    let mut lost = Vec::new();
    for lv in vg.lvs.iter().filter(|lv| vg.whole(lv).is_none() && lies_on(&vg, lv, &[index], MAX_DEPTH)) {
        let others = opened.cluster.as_mut().map(|cluster| cluster.other_copies(&vg, lv)).transpose()?;
        lost.extend(others.unwrap_or_default().is_empty().then_some(lv));
    }
    let names = |lvs: &[&Lv]| lvs.iter().map(|lv| lv.name.as_str()).collect::<Vec<_>>().join(", ");
    if !lost.is_empty() {
        session.say.warning(format_args!("These volumes have no other copy, and lose their data: {}", names(&lost)));
        if !session.is_test && !session.options.has("yes") && !ask(format_args!("Is PV {} gone for good?", pv.id)) {
            return Err(Stop::failed(format_args!("{path}: physical volume not initialized.")));
        }
    }
    let mut copies: Vec<_> = volumes_on(&vg, &[pv.id]).iter().filter_map(|name| vg.lv(name)).collect();
    copies.retain(|lv| lost.iter().all(|other| other.id != vg.root(lv).id && other.id != lv.id));
    session.say.result(format_args!("{path} takes the place of PV {}.", pv.id));
    if !copies.is_empty() {
        session.say.result(format_args!("These copies are resynced while their domains run: {}", names(&copies)));
    }
    if !session.is_test {
        layout.like(&vg, pv).apply(session, device, pv.id)?;
        opened.read_again(session)?;
        opened.adopt(pv.id);
    }
    if sectors - needed >= 2 * vg.extent_size {
        session.say.result(format_args!("To use all of the larger disk: vg-tool pvresize {path}"));
    }
    Ok(mark_missing(Vg::clone(&vg), pv.id, false))
}

/// The index of the missing disk to replace: the disk with `id`, or else the only missing disk.
fn choose(opened: &Opened, id: Option<&String>) -> Result<usize> {
    let (vg, named) = (opened.vg(), id.map(|id| ranges::disk(opened, id)).transpose()?);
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
