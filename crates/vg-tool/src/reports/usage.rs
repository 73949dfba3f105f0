//! How full snapshots, thin pools and thin volumes are.

use lvm2_format::roles::Role;
use nines_sys::dm::{Fill, Usage};

use super::cell::PERCENT;
use super::{Cell, Row};
use crate::devices::{is_merging, usage};

impl Row<'_> {
    /// The kernel's usage figures for the volume. During a merge, the snapshot and its origin have the same figures.
    #[must_use]
    pub fn usage(&self) -> Option<Usage> {
        let vg = self.vg()?;
        let lv = self.lv?;
        let mapper = self.report.mapper?;
        // Finding the right device takes a search through the group, so skip the volumes that cannot have figures.
        let may_have = match self.role()? {
            Role::Merging => true,
            Role::Origin | Role::Snapshot => self.info()?.is_some(),
            _ => lv.is_pool() || (lv.kind() == "thin" && self.info()?.is_some()),
        };
        if !may_have {
            return None;
        }
        let merged = vg.snapshot(lv).filter(|it| it.is_merging && is_merging(mapper, vg, it.origin) == Ok(true));
        usage(mapper, vg, merged.map_or(lv, |snapshot| snapshot.origin)).ok()?
    }
}

/// The cell for `data_percent`.
pub fn data<'a>(row: &Row<'a>) -> Option<Cell<'a>> {
    Some(percent(match row.usage()? {
        Usage::Snapshot { is_empty: true, .. } => Fill { used: 0, total: 1 },
        Usage::Snapshot { fill, .. } | Usage::Pool { data: fill, .. } | Usage::Thin(fill) => fill,
        Usage::Invalid => Fill { used: 1, total: 1 },
        Usage::MergeFailed | Usage::Failed => return None,
    }))
}

/// The cell for `metadata_percent`.
pub fn metadata<'a>(row: &Row<'a>) -> Option<Cell<'a>> {
    if let Usage::Pool { metadata, .. } = row.usage()? { Some(percent(metadata)) } else { None }
}

/// The cell for a share. It is 0 only if nothing is used, and 100 only if everything is.
pub fn percent<'a>(Fill { used, total }: Fill) -> Cell<'a> {
    let share = u128::from(used.min(total)) * u128::from(100 * PERCENT) / u128::from(total.max(1));
    Cell::Percent(u64::try_from(share).unwrap_or_default().max((used > 0).into()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn nearly_empty_and_nearly_full_are_not_rounded_to_the_ends() {
        let shown = [(0, 9), (1, 1 << 30), (2584, 8192), (20, 256), ((1 << 30) - 1, 1 << 30), (9, 9)]
            .map(|(used, total)| percent(Fill { used, total }).as_number().unwrap())
            .map(|share| format!("{:.2}", crate::reports::cell::percent(share)));
        assert_eq!(shown, ["0.00", "0.01", "31.54", "7.81", "99.99", "100.00"]);
    }
}
