//! Prepares the rebuild of a half of a guest's mirror. The guest resyncs it when `xen-domctl heal` adds it as a spare.

use lvm2_edit::{Places, repair_copy, set_unerased};
use lvm2_format::{Lv, Vg};
use md_format::Superblock;
use nines_cli::now;
use nines_proto::records::copies::{REBUILDING, Record, State};

use super::{Half, volume_of};
use crate::args::stop::{Context, Result, Stop};
use crate::args::values;
use crate::changes::mirror::home_of;
use crate::changes::mirror::lost::{Parts, repair_keeping};
use crate::changes::opened::Opened;
use crate::changes::session::Session;
use crate::changes::transaction::check_change;
use crate::devices::clear_on_disk;
use crate::disks::groups::Group;
use crate::disks::missing;

/// Looks `lv` up as a half of a guest's mirror. It is an error if it is none.
fn half(opened: &mut Opened, lv: &Lv) -> Result<Half> {
    let vg = opened.vg();
    let none = || {
        Stop::failed(format_args!("{}/{} is not mirrored, and is not a half of a guest's mirror.", vg.name, lv.name))
    };
    let cluster = opened.cluster.as_mut().ok_or_else(none)?;
    Half::of(cluster, &vg, lv)?.ok_or_else(none)
}

impl Half {
    /// Checks that another half is in sync, and that its disks are there.
    fn check_source(&self, group: &Group) -> Result<()> {
        let vg = &*group.vg;
        let check = |source| volume_of(vg, source).map_or(Ok(()), |lv| missing::check_volume(group, vg, lv));
        self.record.partners(&self.copy).map(check).reduce(Result::or).unwrap_or_else(|| {
            let advice = format!("See: xen-domctl copies {}", self.domain);
            Err(self.refusal("which has no other copy in sync").then(advice))
        })
    }
}

/// Refuses a volume that is a half of a guest's mirror.
///
/// # Errors
/// The volume is such a half, or the cluster has no majority.
pub fn check_none(opened: &mut Opened, lv: &Lv) -> Result<()> {
    let vg = opened.vg();
    match Half::in_group(opened, &vg, lv)? {
        Some(half) => Err(half.refusal("and only the guest can add members to that mirror")),
        None => Ok(()),
    }
}

/// Records that the half needs a full resync.
///
/// # Errors
/// The volume is not a half of a guest's mirror, or is the only half in sync.
pub fn rebuild(opened: &mut Opened, lv: &Lv) -> Result<()> {
    let half = half(opened, lv)?;
    half.check_source(opened.group())?;
    let change = |record: &Record| record.with_full_resync_due(&half.copy.id, now(), REBUILDING);
    opened.cluster.as_mut().map_or(Ok(()), |cluster| half.change(cluster, change))
}

/// Allocates new extents for a half whose disk is missing, and records that they have no data yet. Returns the new
/// metadata, or `None` if no disk of the half is missing.
///
/// # Errors
/// The volume is not a half of a guest's mirror, is active, or is the only half in sync. Or there is no free space.
pub fn repair(session: &Session, opened: &mut Opened, lv: &Lv, places: Places<'_>) -> Result<Option<Vg>> {
    let old = opened.vg();
    let is_lost = opened.group().failed().iter().any(|pv| lvm2_edit::disks(&old, lv).contains(pv));
    let half = half(opened, lv)?;
    if !is_lost {
        return Ok(None);
    }
    half.check_source(opened.group())?;
    let Some(cluster) = &mut opened.cluster else { return Ok(None) };
    cluster.check_unsaved(&old, &[lv])?;
    if cluster.check_unlocked(&old, &[lv], true).is_err() {
        let on = half.host(cluster)?.map(|host| format!(" on {host}")).unwrap_or_default();
        let advice = format!("Run this{on}: xen-domctl heal {} --rebuild", half.domain);
        return Err(half.refusal("and is still active").then(advice));
    }

    let others: Vec<_> = half.others().filter_map(|other| volume_of(&old, other)).collect();
    let present = others.into_iter().filter(|other| missing::check_volume(opened.group(), &old, other).is_ok());
    let alloc = values::alloc(&session.options, &session.conf)?;
    let present: Vec<_> = present.collect();
    let gone = [Parts { volumes: vec![lv], copy: half.copy.clone() }];
    let mut vg = repair_keeping(session, &old, &gone, |vg| repair_copy(vg, &lv.name, &present, places, &alloc))?;
    set_unerased(&mut vg, lv.id, true);
    if session.is_test {
        return Ok(Some(vg));
    }

    let Some(new) = vg.lv(&lv.name) else { return Ok(Some(vg)) };
    check_change(session, opened, &vg)?;
    // Erase old md superblocks: this half may have used these extents before a pvmove, and md would trust the old data.
    clear_on_disk(&opened.world, &vg, new)?;
    let extents = opened.world.extents(&vg, new).ok_or("has lost a disk").at(&half.name)?;
    Superblock::erase_with(&extents, |patch| extents.write(patch)).at(&half.name)?;
    let home = home_of(opened, places.hosts, &vg, new);
    let change = |record: &Record| {
        let mut record = record.with_full_resync_due(&half.copy.id, now(), REBUILDING);
        for copy in record.copies.iter_mut().filter(|copy| copy.id == half.copy.id) {
            copy.state = State::Replaced;
            copy.rebuild_on(&home, now());
        }
        record
    };
    opened.cluster.as_mut().map_or(Ok(()), |cluster| half.change(cluster, change))?;
    Ok(Some(vg))
}
