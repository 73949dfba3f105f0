//! Reports a pvmove in the row of its hidden volume, as LVM2 does.

use lvm2_edit::Move;
use nines_sys::dm::Fill;

use super::usage::percent;
use super::{Cell, Row};

/// The source disk of a pvmove.
pub fn source(row: &Row<'_>) -> Cell {
    let name = || {
        let (lv, group) = (row.lv?, row.view?.group);
        let index = if lv.status.has("PVMOVE") {
            // LVM2 has started this move: its hidden volume is a mirror, whose first leg is the source.
            let source = lv.segments.first()?.areas().into_iter().next()?;
            group.vg.pvs.iter().position(|pv| pv.key == source.on)?
        } else {
            Move::of(&group.vg, lv)?.next(&group.vg, 1)[0].first()?.pv
        };
        Some(group.device_name(row.world, index))
    };
    Cell::text(name().unwrap_or_default())
}

/// The percentage of a pvmove that is done. `None`: the row is not the hidden volume of a pvmove.
pub fn moved(row: &Row<'_>) -> Option<Cell> {
    let going = Move::of(row.vg()?, row.lv?).filter(|going| going.total > 0)?;
    let total = u64::from(going.total);
    Some(percent(Fill { used: total - going.left.len() as u64, total }))
}
