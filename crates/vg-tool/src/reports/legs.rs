//! Reports the sync state of the legs of a mirrored volume.

use lvm2_format::Lv;
use lvm2_format::roles::Role;
use nines_sys::dm::Fill;
use replica::host_raid::{Health, Top};

use super::Row;
use crate::devices::{numbers, top};

impl<'a> Row<'a> {
    fn top(&self, lv: &'a Lv) -> Option<Top> {
        // Ask the kernel only about active mirrored volumes, so that a report of many volumes stays fast.
        if !matches!(lv.kind(), "raid1" | "mirror") || self.with_lv(lv).info().flatten().is_none() {
            return None;
        }
        top(self.report.mapper?, self.vg()?, lv).ok()?
    }

    /// Whether the row is a leg that is in sync, according to the kernel.
    pub fn is_synced_leg(&self) -> bool {
        let health = || self.top(self.part()?.0)?.parts.get(&numbers(&self.info()??)).copied();
        self.role() == Some(Role::Image) && health() == Some(Health::Whole)
    }

    /// The state of an active `raid1` volume.
    pub fn raid(&self) -> Option<Top> {
        self.top(self.lv?).filter(|top| top.is_raid)
    }

    /// Whether a mirrored volume is active and degraded.
    #[must_use]
    pub fn lacks_leg(&self) -> bool {
        let Some((lv, top)) = self.lv.and_then(|lv| Some((lv, self.top(lv)?))) else { return false };
        let legs = lv.number("device_count").or(lv.number("mirror_count")).unwrap_or(0);
        let living = top.parts.values().filter(|health| **health != Health::Dead).count() as u64;
        !top.is_parked && living < legs
    }
}

pub fn synced(row: &Row<'_>) -> Option<Fill> {
    let (used, total) = row.top(row.lv?)?.synced;
    (total > 0).then_some(Fill { used, total })
}
