//! Bad sectors, when vg-tool reads a volume directly from its disks. vg-keeper handles those that a guest meets.
//!
//! ```text
//! others   reads the bytes of a bad sector from another copy
//! older    or from a stale leg
//! mend     lvchange --mend-unreadable: writes them again from another copy, in an inactive volume
//! zero     lvchange --zero-unreadable: gives up the sectors that no copy has
//! ```

mod mend;
mod older;
mod others;
mod zero;

use std::ops::Range;

use lvm2_format::{Lv, Vg};
use nines_proto::records::keys::UNREADABLE;
use nines_proto::records::unreadable::{Searched, Unreadable};

use crate::args::stop::{Context, Result, Stop};
use crate::changes::opened::Opened;
pub use mend::mend_unreadable;
pub use others::Others;
pub use zero::zero_unreadable;

/// Checks that no bad sector is recorded in these bytes of `lv`, so that a copy which cannot end does not begin.
///
/// # Errors
/// There is one, or the cluster has no majority.
pub fn check_readable(opened: &mut Opened, lv: &Lv, bytes: &Range<u64>) -> Result<()> {
    let record = recorded(opened, lv)?;
    match record.pages.range(bytes.clone()).next() {
        Some(page) if !record.given_up => Err(refusal(&opened.vg(), lv, *page)),
        _ => Ok(()),
    }
}

/// The cluster's record of the volume's bad sectors. Empty in a local group.
fn recorded(opened: &mut Opened, lv: &Lv) -> Result<Unreadable> {
    let vg = opened.vg();
    let Some(cluster) = &mut opened.cluster else { return Ok(Unreadable::default()) };
    let (record, _) = Unreadable::get(&mut cluster.client, &vg.id_of(lv)).at(&vg.name)?;
    Ok(record)
}

/// Records the pages of `lv` that no copy has. Returns the error for the command that has met them.
pub fn note_unreadable(opened: &mut Opened, lv: &Lv, searched: &Searched) -> Stop {
    let vg = opened.vg();
    let name = format!("{}/{}", vg.name, lv.name);
    let Some(page) = searched.pages.first() else {
        return Stop::failed(format_args!("{name}: its disk cannot be read."));
    };
    if let Some(cluster) = &mut opened.cluster
        && let Err(stop) = Unreadable::note(&mut cluster.client, (&vg.id_of(lv), &name), searched).at(&name)
    {
        return stop;
    }
    refusal(&vg, lv, *page)
}

fn refusal(vg: &Vg, lv: &Lv, page: u64) -> Stop {
    let group = &vg.name;
    let whole = &vg.whole(lv).unwrap_or(lv).name;
    Stop::failed(format_args!("{group}/{} has a bad sector at byte {page}, and no copy in sync has its data.", lv.name))
        .then(format_args!(
            "To take a stale copy's bytes, or else zeros: vg-tool lvchange --zero-unreadable {group}/{whole}"
        ))
}

/// Deletes the records of the volumes that have other extents or another name now, or are gone. A sector that is still bad
/// is recorded again when it is read, so a failure here does no harm.
pub fn forget(opened: &mut Opened, old: &Vg) {
    let new = opened.vg();
    let is_same = |lv: &Lv, now: &Lv| old.name == new.name && lv.name == now.name && lv.segments == now.segments;
    let changed = old.lvs.iter().filter(|lv| !new.lvs.with_id(lv.id).is_some_and(|now| is_same(lv, now)));
    let keys: Vec<_> = changed.map(|lv| format!("{UNREADABLE}{}", old.id_of(lv))).collect();
    if keys.is_empty() {
        return;
    }
    let Some(cluster) = &mut opened.cluster else { return };
    let entries = cluster.client.last_seen_keys(UNREADABLE).map(|(_, entries)| entries).unwrap_or_default();
    for entry in entries.iter().filter(|entry| keys.contains(&entry.key)) {
        let _ = cluster.client.replace(&entry.key, None, entry.revision);
    }
}
