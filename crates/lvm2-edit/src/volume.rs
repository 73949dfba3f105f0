//! Creating and removing logical volumes.

use std::collections::HashSet;

use lvm2_format::roles::Roles;
use lvm2_format::vg::{Flags, LV_STATUS};
use lvm2_format::{Id, Lv, Segment, Vg};

use crate::keys::{self, find, number};
use crate::policy::Alloc;
use crate::refusal::Refusal;
use crate::shape::Shape;
use crate::space::{Run, allocatable, free, total};
use crate::thin::{begin_transaction, spare};

/// A volume to be created. It is writeable and autoactivated, until [`set_volume`](crate::set_volume) changes that.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct NewVolume {
    pub name: String,
    pub id: Id,
    /// When it is created (seconds since 1970), and on which host.
    pub creation: (u64, String),
    pub extents: u64,
    /// The allocation options. A policy given here is stored in the volume.
    pub alloc: Alloc,
    pub tags: Vec<String>,
}

impl NewVolume {
    /// Describes a hidden volume that is a part of this volume. The caller must give it a new id.
    pub(crate) fn part(&self, name: String) -> Self {
        Self { name, tags: Vec::new(), ..self.clone() }
    }

    pub(crate) fn into_lv(self, segments: Vec<Segment>) -> Lv {
        Lv {
            name: self.name,
            id: self.id,
            status: Flags::of(LV_STATUS, &["READ", "WRITE", "VISIBLE"]),
            flags: Flags::default(),
            tags: self.tags,
            creation: Some(self.creation),
            lock_args: None,
            allocation_policy: self.alloc.policy.map(|policy| policy.word().to_owned()),
            profile: None,
            read_ahead: None,
            major: None,
            minor: None,
            segments,
        }
    }
}

/// The name for a volume that the user has not named: lvol0, or else the number after the highest one in use.
#[must_use]
pub fn unused_name(vg: &Vg) -> String {
    let number = |lv: &Lv| {
        let rest = lv.name.strip_prefix("lvol")?;
        let digits = rest.split(|c: char| !c.is_ascii_digit()).next()?;
        digits.parse::<u64>().ok()
    };
    let highest = vg.lvs.iter().filter_map(number).max();
    let next = highest.map_or(0, |highest| highest.saturating_add(1));
    format!("lvol{next}")
}

/// Creates a volume on free extents of the runs of `within`.
///
/// # Errors
/// The name is taken, the group has its maximum of volumes, or too few extents are free.
pub fn create_volume(mut vg: Vg, new: NewVolume, within: &[Run]) -> Result<Vg, Refusal> {
    check_room(&vg, &new.name)?;
    let free_in_group = total(&free(&vg, &allocatable(&vg)));
    let shape = new.alloc.shape.unwrap_or(Shape::Linear);
    if new.extents == 0 || (new.extents > free_in_group && !matches!(shape, Shape::Virtual(_))) {
        return Err(Refusal::GroupFull { vg: vg.name, free: free_in_group, needed: new.extents.max(1) });
    }
    let count = u32::try_from(new.extents).map_err(|_| Refusal::TooLong(new.extents))?;
    let alloc = new.alloc.clone();
    let mut lv = new.into_lv(Vec::new());
    match shape {
        Shape::Linear => lv.segments = alloc.place(&vg, &lv.name, count, within)?,
        shape => alloc.append(&vg, &mut lv, shape, count, within)?,
    }
    vg.insert_lv(lv);
    Ok(vg)
}

/// Checks that the name is unused, and that the group is below its maximum number of volumes.
pub(crate) fn check_room(vg: &Vg, name: &str) -> Result<(), Refusal> {
    if vg.lv(name).is_some() {
        return Err(Refusal::VolumeExists { vg: vg.name.clone(), lv: name.to_owned() });
    }
    let roles = Roles::of(vg);
    let visible = vg.lvs.iter().filter(|lv| roles.is_visible(lv)).count();
    if vg.max_lv > 0 && visible >= usize::try_from(vg.max_lv).unwrap_or(usize::MAX) {
        return Err(Refusal::TooManyVolumes { max: vg.max_lv, vg: vg.name.clone() });
    }
    Ok(())
}

/// Removes volumes, and all volumes that depend on them. Their extents become free.
///
/// # Errors
/// The group has no volume of that name.
pub fn remove_volumes(mut vg: Vg, names: &[String]) -> Result<Vg, Refusal> {
    let mut gone = HashSet::new();
    for name in names {
        gone.extend(vg.with_dependents(find(&vg, name)?).into_iter().map(|lv| lv.name.clone()));
    }
    let removed: Vec<Lv> = vg.lvs.extract_if(.., |lv| gone.contains(&lv.name)).collect();
    for lv in &mut vg.lvs {
        if lv.is_pool() {
            let thin = removed.iter().filter(|thin| thin.text("thin_pool") == Some(&lv.name));
            let deletions: Vec<_> = thin.filter_map(|thin| Some(number("delete", thin.number("device_id")?))).collect();
            if !deletions.is_empty() {
                begin_transaction(lv, &deletions);
            }
        } else if lv.text("origin").is_some_and(|origin| gone.contains(origin)) {
            // A thin snapshot does not need its origin.
            keys::edit(lv, |keys| keys.retain(|node| node.key != "origin"));
        }
    }
    if removed.iter().any(Lv::is_pool) && !vg.lvs.iter().any(|lv| lv.is_pool() || lv.kind() == "cache-pool") {
        let spare = spare(&vg).map(|lv| lv.id);
        vg.lvs.retain(|lv| Some(lv.id) != spare);
    }
    Ok(vg)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::samples::{group, new_volume};

    fn new(name: &str, extents: u64) -> NewVolume {
        new_volume(name, 7, extents)
    }

    fn create(vg: Vg, new: NewVolume) -> Result<Vg, Refusal> {
        let within = allocatable(&vg);
        create_volume(vg, new, &within)
    }

    #[test]
    fn a_refusal_says_what_is_missing_in_lvm2s_words() {
        let part = [Run { pv: 0, start: 6, count: 2 }, Run { pv: 0, start: 9, count: 3 }];
        let alloc = Alloc { policy: Some(crate::Policy::Contiguous), ..Alloc::default() };
        let long = NewVolume { alloc, ..new("n", 4) };
        let full = Vg { max_lv: 1, ..group() };
        for (result, wanted) in [
            (create(group(), new("a", 1)), "Logical Volume \"a\" already exists in volume group \"fx1\""),
            (create(full, new("n", 1)), "Maximum number of logical volumes (1) reached in volume group fx1"),
            (
                create(group(), new("n", 10)),
                "Volume group \"fx1\" has insufficient free space (9 extents): 10 required.",
            ),
            (create(group(), new("n", 0)), "Volume group \"fx1\" has insufficient free space (9 extents): 1 required."),
            (
                create_volume(group(), new("n", 7), &part),
                "Insufficient suitable allocatable extents for logical volume n: 2 more required",
            ),
            (
                create_volume(group(), long, &part),
                "Insufficient suitable contiguous allocatable extents for logical volume n: 4 more required",
            ),
            (remove_volumes(group(), &["a".into(), "n".into()]), "Failed to find logical volume \"fx1/n\""),
        ] {
            assert_eq!(result.unwrap_err().to_string(), wanted);
        }
    }

    #[test]
    fn a_volume_without_a_name_gets_the_first_free_number() {
        let vg = create(group(), new("lvol0", 1)).unwrap();
        assert_eq!((unused_name(&group()), unused_name(&vg)), ("lvol0".into(), "lvol1".into()));
    }
}
