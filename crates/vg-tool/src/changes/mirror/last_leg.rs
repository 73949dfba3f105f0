//! `lvconvert --mirrors 0` in a local group: keeps the last leg of a mirror whose other disks have failed.

use lvm2_edit::{mark_missing, remove_volumes, take_legs};
use lvm2_format::Lv;
use lvm2_format::mirrored::{Leg, Mirrored};
use md_format::Meta;

use super::{clustered, confirm};
use crate::args::stop::{Result, Stop};
use crate::changes::in_use;
use crate::changes::opened::Opened;
use crate::changes::session::Session;
use crate::changes::transaction::{Change, change_opened};
use crate::devices::read_start_on_disk;
use crate::disks::missing;

/// Converts an inactive `raid1` volume of a local group to linear, when only one leg still has its disks. This frees
/// the missing disks, which must be removed before the group can be changed again.
pub fn keep_last_leg(session: &Session, opened: Opened, lv: &Lv) -> Result<()> {
    let old = opened.vg();
    let name = format!("{}/{}", old.name, lv.name);
    let legs = Mirrored::of(&old, lv).map(|mirrored| mirrored.legs).unwrap_or_default();
    let is_whole = |leg: &&Leg<'_>| leg.parts().all(|part| missing::check_volume(opened.group(), &old, part).is_ok());
    let (left, lost): (Vec<_>, Vec<_>) = legs.iter().partition(is_whole);
    // Any other conversion needs a clustered group, so `clustered` returns its refusal.
    let [Leg { meta: Some(meta), image }] = left[..] else { return clustered(&old, &lv.name).map(drop) };
    in_use::check_inactive(session, None, &old, &[lv])?;
    let start = read_start_on_disk(&opened.world, &old, meta, Meta::LENGTH)?;
    if Meta::read(&start, old.sectors(lv)).is_some_and(|meta| meta.is_resyncing) {
        return Err(Stop::failed(format_args!("Cannot convert {name} while {} is not in sync.", image.name)));
    }
    confirm(session, &name, &format!("convert raid1 LV {name} to type linear losing all resilience"))?;
    let (vg, parts) = take_legs(&old, &lv.name, &lost.iter().map(|leg| leg.image.id).collect::<Vec<_>>())?;
    let missing: Vec<_> = opened.group().missing().into_iter().map(|index| old.pvs[index].id).collect();
    let vg = missing.into_iter().fold(remove_volumes(vg, &parts)?, |vg, id| mark_missing(vg, id, true));
    change_opened(session, opened, |_| Ok((Change::Write(vg), ())))?;
    session.say.result(format_args!("Logical volume {name} successfully converted."));
    Ok(())
}
