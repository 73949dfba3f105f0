//! How full snapshots, thin pools and thin volumes are.

use nines_sys::dm::{Fill, Usage};

use super::{Cell, Row};
use crate::active::{is_merging, usage};

impl Row<'_> {
    /// The kernel's usage figures for the volume. During a merge, the snapshot and its origin have the same figures.
    #[must_use]
    pub fn usage(&self) -> Option<Usage> {
        let (vg, lv, mapper) = (self.vg()?, self.lv?, self.mapper?);
        // Plain volumes have no usage. Do not ask the kernel about them, so that a report of many volumes stays fast.
        if lv.kind() == "striped" && self.view?.roles.role(lv) == lvm2_format::roles::Role::Plain {
            return None;
        }
        let merged = vg.snapshot(lv).filter(|it| it.is_merging && is_merging(mapper, vg, it.origin) == Ok(true));
        usage(mapper, vg, merged.map_or(lv, |snapshot| snapshot.origin)).ok()?
    }
}

pub fn data(row: &Row<'_>) -> Cell {
    match row.usage() {
        Some(Usage::Snapshot { is_empty: true, .. }) => percent(Fill { used: 0, total: 1 }),
        Some(Usage::Snapshot { fill, .. } | Usage::Pool { data: fill, .. } | Usage::Thin(fill)) => percent(fill),
        Some(Usage::Invalid) => percent(Fill { used: 1, total: 1 }),
        Some(Usage::MergeFailed | Usage::Failed) | None => Cell::text(""),
    }
}

pub fn metadata(row: &Row<'_>) -> Cell {
    match row.usage() {
        Some(Usage::Pool { metadata, .. }) => percent(metadata),
        _ => Cell::text(""),
    }
}

/// Formats a percentage. As with LVM2, 0.00 means completely empty, and 100.00 means completely full.
pub fn percent(Fill { used, total }: Fill) -> Cell {
    let share = match () {
        () if used == 0 => 0.0,
        () if used >= total => 100.0,
        () => (100.0 * used as f64 / total as f64).clamp(0.01, 99.99),
    };
    Cell { text: format!("{share:.2}"), number: Some(i128::from(used) * 1_000_000 / i128::from(total.max(1))) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn nearly_empty_and_nearly_full_are_not_rounded_to_the_ends() {
        let shown = [(0, 9), (1, 1 << 30), (2584, 8192), (20, 256), ((1 << 30) - 1, 1 << 30), (9, 9)]
            .map(|(used, total)| percent(Fill { used, total }).text);
        assert_eq!(shown, ["0.00", "0.01", "31.54", "7.81", "99.99", "100.00"]);
    }
}
