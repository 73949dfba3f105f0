//! `lvchange --mend-unreadable`: writes the recorded bad sectors of an inactive volume again from another copy in sync.
//! vg-keeper does that for active volumes.

use lvm2_format::Id;
use md_format::superblock::Patch;
use nines_proto::records::unreadable::{PAGE, Searched, Unreadable};

use super::{Others, recorded};
use crate::args::stop::{Context, Result};
use crate::changes::opened::{Opened, Purpose};
use crate::changes::session::Session;
use crate::cluster::lock::still_locked;

/// Repairs each recorded bad sector of the volume and its parts. A sector that no other copy has stays in the record.
///
/// # Errors
/// The volume is active, or its disk cannot be written.
pub fn mend_unreadable(session: &Session, group: &str, volume: &str) -> Result<()> {
    session.refuse_test()?;
    let mut opened = Opened::lock_and_read(session, group, Purpose::Change)?;
    let vg = opened.vg();
    let lv = lvm2_edit::find(&vg, volume)?;
    let mut pages = Vec::new();
    for part in [lv].into_iter().chain(vg.parts(lv)) {
        pages.extend(recorded(&mut opened, part)?.pages.into_iter().map(|page| (part.id, page)));
    }
    drop(opened);
    // The group is locked for one page at a time, and no bad sector is read, because a start may be waiting.
    pages.into_iter().try_for_each(|(part, page)| mend_page(session, group, part, page))
}

fn mend_page(session: &Session, group: &str, part: Id, page: u64) -> Result<()> {
    let mut opened = Opened::lock_and_read(session, group, Purpose::Change)?;
    let vg = opened.vg();
    let Some(part) = vg.lvs.with_id(part) else { return Ok(()) };
    let name = format!("{group}/{}", part.name);
    if !recorded(&mut opened, part)?.pages.contains(&page) {
        return Ok(());
    }
    let others = Others::of(&mut opened, part)?;
    let Some(cluster) = &mut opened.cluster else { return Ok(()) };
    cluster.check_unlocked(&vg, &[vg.whole(part).unwrap_or(part)], true)?;
    let own = opened.world.extents(&vg, part).ok_or("its disk is missing, or it is not linear").at(&name)?;
    let Some(bytes) = others.page_elsewhere(&own, page) else {
        session.say.warning(format_args!("{name}: no other copy in sync has the bad sector at byte {page}."));
        return Ok(());
    };
    still_locked(Some(&*cluster), group)?;
    own.write(&Patch { place: page, bytes }).at(format_args!("{name}: cannot write byte {page}"))?;
    let searched = Searched { ranges: std::iter::once(page..page + PAGE).collect(), pages: [].into() };
    Unreadable::note(&mut cluster.client, (&vg.id_of(part), &name), &searched).at(&name)?;
    session.say.result(format_args!("{name}: the bad sector at byte {page} is written again from another copy."));
    Ok(())
}
