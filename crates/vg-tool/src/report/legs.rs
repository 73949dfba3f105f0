//! Reports the sync state of the legs of a mirrored volume.

use lvm2_format::Lv;
use nines_sys::dm::Fill;
use replica::host_raid::{Health, Top};

use super::usage::percent;
use super::{Cell, Row};
use crate::active::{dm_uuid, numbers, top};

impl Row<'_> {
    fn top(&self, lv: &Lv) -> Option<Top> {
        // Ask the kernel only about mirrored volumes, so that a report of many volumes stays fast.
        matches!(lv.kind(), "raid1" | "mirror").then(|| top(self.mapper?, self.vg()?, lv).ok()?)?
    }

    /// The state of the row's leg according to the kernel.
    #[must_use]
    pub fn leg_health(&self) -> Option<Health> {
        let (vg, lv) = (self.vg()?, self.lv?);
        let info = self.mapper?.status(&dm_uuid(vg, lv)).ok()??;
        self.top(vg.whole(lv)?)?.parts.get(&numbers(&info)).copied()
    }

    /// Whether a mirrored volume is active and degraded.
    #[must_use]
    pub fn lacks_leg(&self) -> bool {
        let Some((lv, top)) = self.lv.and_then(|lv| Some((lv, self.top(lv)?))) else { return false };
        let legs = lv.number("device_count").or(lv.number("mirror_count")).unwrap_or(0);
        !top.is_parked && (top.parts.values().filter(|health| **health != Health::Dead).count() as u64) < legs
    }
}

/// The cell of a column that is empty unless the row is an active `raid1` volume.
pub fn of_raid(row: &Row<'_>, cell: fn(Top) -> Cell) -> Cell {
    row.lv.and_then(|lv| row.top(lv)).filter(|top| top.is_raid).map_or_else(|| Cell::text(""), cell)
}

pub fn synced(row: &Row<'_>) -> Cell {
    match row.lv.and_then(|lv| row.top(lv)) {
        Some(Top { synced: (used, total @ 1..), .. }) => percent(Fill { used, total }),
        _ => Cell::text(""),
    }
}
