//! Computes the new length of a volume that is resized, from the size as the user gives it: `20g`, `+1g`, `-10%LV`.

use lvm2_format::{Lv, Vg};

use crate::length::Length;
use crate::refusal::Refusal;
use crate::space::{Run, allocatable, free, total};

/// Whether an amount is the new size itself, or is added to or subtracted from the present size.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Sign {
    None,
    Plus,
    Minus,
}

/// The number in a requested size, with its unit.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Amount {
    Length(Length),
    /// A percentage of the volume's present size.
    OfVolume(u64),
}

/// A requested size.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct NewSize {
    pub sign: Sign,
    pub amount: Amount,
}

impl NewSize {
    /// The amount in extents, rounded so that the volume is never smaller than requested. `named` is the physical
    /// volumes or extent ranges from the command line, if any.
    #[must_use]
    pub fn amount_in_extents(self, vg: &Vg, lv: &Lv, named: Option<&[Run]>) -> u64 {
        let divide = |a: u128, b: u128| {
            let rounded = if self.sign == Sign::Minus { a / b } else { a.div_ceil(b) };
            u64::try_from(rounded).unwrap_or(u64::MAX)
        };
        let share = |percent: u64, of: u64| divide(u128::from(percent) * u128::from(of), 100);
        match self.amount {
            Amount::OfVolume(percent) => share(percent, lv.extents()),
            Amount::Length(Length::Bytes(bytes)) => divide(bytes.into(), u128::from(vg.extent_size.max(1)) * 512),
            Amount::Length(Length::Extents(count)) => count,
            Amount::Length(Length::OfGroup(percent)) => share(percent, vg.extent_count()),
            Amount::Length(Length::OfFree(percent)) => share(percent, total(&free(vg, &allocatable(vg)))),
            Amount::Length(Length::OfPvs(percent)) => {
                share(percent, named.map_or_else(|| vg.extent_count(), |named| total(&free(vg, named))))
            }
        }
    }

    /// The new length of the volume in extents. As with LVM2, most percentages are capped at the free space.
    ///
    /// # Errors
    /// The new length would be 0.
    pub fn in_extents(self, vg: &Vg, lv: &Lv, named: Option<&[Run]>) -> Result<u64, Refusal> {
        let amount = self.amount_in_extents(vg, lv, named);
        let extents = match self.sign {
            Sign::None => amount,
            Sign::Plus => lv.extents().saturating_add(amount),
            Sign::Minus => lv.extents().saturating_sub(amount),
        };
        if extents == 0 {
            return Err(Refusal::NothingLeft { vg: vg.name.clone(), lv: lv.name.clone() });
        }
        let is_limited = match self.amount {
            Amount::Length(Length::OfFree(_) | Length::OfPvs(_)) => true,
            Amount::Length(Length::OfGroup(_)) => self.sign == Sign::None,
            _ => false,
        };
        let available = total(&free(vg, named.unwrap_or(&allocatable(vg))));
        Ok(if is_limited { extents.min(lv.extents() + available) } else { extents })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_size_is_rounded_in_favour_of_the_data() {
        // 15 extents of 4 MiB, 9 of them free. The volume has 3.
        let vg = crate::samples::group();
        let extents = |sign, amount| NewSize { sign, amount }.in_extents(&vg, vg.lv("a").unwrap(), None).ok();
        for (sign, length, wanted) in [
            (Sign::Plus, Length::Bytes(5 << 20), Some(5)),
            (Sign::Minus, Length::Bytes(5 << 20), Some(2)),
            (Sign::None, Length::Bytes(5 << 20), Some(2)),
            (Sign::Minus, Length::Extents(3), None),
            (Sign::Plus, Length::Extents(u64::MAX), Some(u64::MAX)),
            (Sign::Plus, Length::OfFree(50), Some(8)),
            (Sign::Plus, Length::OfFree(u64::MAX), Some(12)),
            (Sign::None, Length::OfGroup(100), Some(12)),
            (Sign::Plus, Length::OfGroup(100), Some(18)),
        ] {
            assert_eq!(extents(sign, Amount::Length(length)), wanted, "{sign:?} {length:?}");
        }
        assert_eq!(extents(Sign::Minus, Amount::OfVolume(50)), Some(2));
    }
}
