//! Reports a pvmove in the row of its hidden volume, as LVM2 does.

use lvm2_edit::Move;
use nines_sys::dm::Fill;

use super::Row;
use super::row::Disk;

/// The row of the disk that a pvmove empties.
pub fn source<'a>(row: &Row<'a>) -> Option<Row<'a>> {
    let lv = row.lv?;
    let vg = row.vg()?;
    let index = if lv.status.has("PVMOVE") {
        // LVM2 has started this move: its hidden volume is a mirror, whose first leg is the source.
        row.view?.pv(&lv.segments.first()?.areas().first()?.on)?
    } else {
        let [sources, _] = Move::of(vg, lv)?.next(vg, 1);
        sources.first()?.pv
    };
    Some(row.with_disk(Disk::Member(index)))
}

/// How much of a pvmove is done. `None`: the row is not the hidden volume of a pvmove.
pub fn moved(row: &Row<'_>) -> Option<Fill> {
    let pvmove = Move::of(row.vg()?, row.lv?)?;
    if pvmove.total == 0 {
        return None;
    }
    let total = u64::from(pvmove.total);
    Some(Fill { used: total - pvmove.left.len() as u64, total })
}
