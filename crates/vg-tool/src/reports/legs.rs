//! Reports the sync state of the legs of a mirrored volume.

use lvm2_format::Lv;
use lvm2_format::roles::Role;
use nines_sys::dm::Fill;
use replica::host_raid::{Health, Top};

use super::Row;
use crate::devices::{numbers, top};

impl<'a> Row<'a> {
    /// The kernel's status of the mirrored volume `lv` and its legs. `None`: it is not mirrored, or not active here.
    fn top(&self, lv: &'a Lv) -> Option<Top> {
        // Ask the kernel only about active mirrored volumes, so that a report of many volumes stays fast.
        if !matches!(lv.kind(), "raid1" | "mirror") || self.with_lv(lv).active_device().is_none() {
            return None;
        }
        top(self.report.mapper?, self.vg()?, lv).ok()?
    }

    /// Whether the row is a leg that is in sync, according to the kernel.
    pub fn is_synced_leg(&self) -> bool {
        self.role() == Some(Role::Image) && self.leg_health() == Some(Health::Whole)
    }

    fn leg_health(&self) -> Option<Health> {
        let (mirror, _) = self.part()?;
        let status = self.top(mirror)?;
        let device = self.active_device()?;
        status.parts.get(&numbers(&device)).copied()
    }

    /// The state of an active `raid1` volume.
    pub fn raid(&self) -> Option<Top> {
        self.top(self.lv?).filter(|top| top.is_raid)
    }

    /// Whether a mirrored volume is active and degraded.
    #[must_use]
    pub fn lacks_leg(&self) -> bool {
        let Some(lv) = self.lv else { return false };
        let Some(top) = self.top(lv) else { return false };
        let legs = lv.number("device_count").or(lv.number("mirror_count")).unwrap_or(0);
        let living = top.parts.values().filter(|health| **health != Health::Dead).count() as u64;
        !top.is_parked && living < legs
    }
}

/// How much of an active mirrored volume is in sync.
pub fn synced(row: &Row<'_>) -> Option<Fill> {
    let (used, total) = row.top(row.lv?)?.synced;
    (total > 0).then_some(Fill { used, total })
}
