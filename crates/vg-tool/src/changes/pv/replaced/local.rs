//! Resyncs replaced disks in a local group, which has no record of its in-sync legs. The kernel copies the first leg
//! over the others if a mirror has no RAID metadata or log yet. So this module makes a leg with data the first leg, and
//! erases the RAID metadata and the log.

use lvm2_edit::disks;
use lvm2_format::mirrored::{Leg, Mirrored};
use lvm2_format::{Lv, Vg};
use md_format::Meta;

use crate::args::stop::Result;
use crate::changes::in_use;
use crate::changes::session::Session;
use crate::devices::{clear_on_disk, read_start_on_disk};
use crate::disks::groups::World;

/// How good a leg is as the source of a resync. The first field counts most.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Rank {
    /// The event counter of its superblock, if it has one.
    events: Option<u64>,
    has_its_disk: bool,
}

/// Makes the mirrors on replaced disks resync at their next activation. `blank` has the disks' indexes in [`Vg::pvs`].
///
/// # Errors
/// A mirrored volume on a replaced disk is active, or a disk cannot be written.
pub fn resync(session: &Session, world: &World, vg: &mut Vg, blank: &[usize]) -> Result<()> {
    let old = vg.clone();
    let is_lost = |leg: &Leg<'_>| leg.parts().flat_map(|part| disks(&old, part)).any(|pv| blank.contains(&pv));
    for (lv, mirrored) in old.lvs.iter().filter_map(|lv| Some((lv, Mirrored::of(&old, lv)?))) {
        // Use the `raid1` leg with the newest superblock, even on a replaced disk: it may have lost only its label.
        let mut legs = Vec::new();
        for leg in &mirrored.legs {
            let start = leg.meta.map(|meta| read_start_on_disk(world, &old, meta, Meta::SUPERBLOCK)).transpose()?;
            legs.push((leg, Rank { events: start.as_deref().and_then(Meta::events), has_its_disk: !is_lost(leg) }));
        }
        let is_blank = |(_, rank): &(_, Rank)| rank.events.is_none() && !rank.has_its_disk;
        if !legs.iter().any(is_blank) {
            continue;
        }
        let source = legs.iter().rev().filter(|leg| !is_blank(leg)).max_by_key(|(_, rank)| *rank);
        let Some((source, _)) = source else { continue };
        in_use::check_inactive(session, None, &old, &[lv])?;
        for part in mirrored.legs.iter().filter_map(|leg| leg.meta).chain(mirrored.log) {
            clear_on_disk(world, &old, part)?;
        }
        for (first, other) in mirrored.legs[0].parts().zip(source.parts()) {
            take_extents(vg, first, other);
            take_extents(vg, other, first);
        }
        session.say.warning(format_args!("{}/{} has a new disk, and resyncs when it is activated.", old.name, lv.name));
    }
    Ok(())
}

fn take_extents(vg: &mut Vg, part: &Lv, from: &Lv) {
    if let Some(lv) = vg.lvs.iter_mut().find(|lv| lv.id == part.id) {
        lv.segments.clone_from(&from.segments);
    }
}
