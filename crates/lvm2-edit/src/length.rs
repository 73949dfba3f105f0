//! Converts a requested volume length from bytes or percent to extents.

use std::collections::BTreeSet;

use lvm2_format::Vg;

use crate::space::{Run, allocatable, free, total};

/// A length as the user gives it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Length {
    /// Bytes, rounded up to whole extents.
    Bytes(u64),
    Extents(u64),
    /// A percentage of all extents of the group, but no more than are free.
    OfGroup(u64),
    /// A percentage of the free extents.
    OfFree(u64),
    /// A percentage of all extents of the physical volumes that the user has named, but no more than are free there.
    OfPvs(u64),
}

impl Length {
    /// Whether the length is a percentage, and so only an upper limit.
    #[must_use]
    pub fn is_share(self) -> bool {
        !matches!(self, Self::Bytes(_) | Self::Extents(_))
    }

    /// Returns the length in extents of a volume that may use only the extents in `within`.
    #[must_use]
    pub fn in_extents(self, vg: &Vg, within: &[Run]) -> u64 {
        let percent_of =
            |percent: u64, of: u64| u64::try_from(u128::from(of) * u128::from(percent) / 100).unwrap_or(u64::MAX);
        match self {
            Self::Bytes(bytes) => bytes.div_ceil(vg.extent_size * 512),
            Self::Extents(count) => count,
            Self::OfGroup(percent) => percent_of(percent, vg.extent_count()).min(total(&free(vg, &allocatable(vg)))),
            Self::OfFree(percent) => percent_of(percent, total(&free(vg, within))),
            Self::OfPvs(percent) => {
                let pvs: BTreeSet<usize> = within.iter().map(|run| run.pv).collect();
                let extents = pvs.into_iter().map(|pv| u64::from(vg.pvs[pv].pe_count)).sum();
                percent_of(percent, extents).min(total(&free(vg, within)))
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn percents_count_extents_of_the_group_or_free_ones() {
        // 15 extents of 4 MiB, 9 of them free.
        let vg = crate::samples::group();
        let all = allocatable(&vg);
        for (length, wanted) in [
            (Length::Bytes((4 << 20) + 1), 2),
            (Length::Extents(99), 99),
            (Length::OfGroup(20), 3),
            (Length::OfGroup(100), 9),
            (Length::OfFree(50), 4),
            (Length::OfPvs(100), 9),
            (Length::OfFree(300), 27),
        ] {
            assert_eq!(length.in_extents(&vg, &all), wanted, "{length:?}");
        }
        assert_eq!(Length::OfPvs(20).in_extents(&vg, &[Run { pv: 0, start: 4, count: 6 }]), 3);
    }
}
