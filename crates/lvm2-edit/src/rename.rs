//! Giving groups and volumes other names. Their ids stay, and so do the names of their locks in the cluster.

use lvm2_format::Vg;
use lvm2_format::name::{MAX_NAME, dm_name};

use crate::refusal::Refusal;

/// Renames a volume that no other volume refers to.
///
/// # Errors
/// The group has no volume `old`, has one called `new`, or the new name is too long.
pub fn rename_volume(mut vg: Vg, old: &str, new: &str) -> Result<Vg, Refusal> {
    let Some(at) = vg.lvs.iter().position(|lv| lv.name == old) else {
        return Err(Refusal::NoSuchVolume { vg: vg.name, lv: old.to_owned() });
    };
    if vg.lv(new).is_some() {
        return Err(Refusal::VolumeExists { vg: vg.name, lv: new.to_owned() });
    }
    check_length(&vg.name, new)?;
    new.clone_into(&mut vg.lvs[at].name);
    Ok(vg)
}

/// Renames the group.
///
/// # Errors
/// With the new name, one of its volumes could not be activated.
pub fn rename_group(vg: Vg, new: &str) -> Result<Vg, Refusal> {
    vg.lvs.iter().try_for_each(|lv| check_length(new, &lv.name))?;
    Ok(Vg { name: new.to_owned(), ..vg })
}

fn check_length(vg: &str, lv: &str) -> Result<(), Refusal> {
    if dm_name(vg, lv).len() > MAX_NAME {
        return Err(Refusal::NamesTooLong { vg: vg.to_owned(), lv: lv.to_owned() });
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_name_must_be_free_and_fit_device_mapper() {
        let vg = Vg::parse(include_bytes!("../../../tests/golden/lvm/01-single.vgcfgbackup")).unwrap();
        let renamed = rename_volume(vg.clone(), "a", "new").unwrap();
        assert_eq!(rename_volume(renamed, "new", "a").as_ref(), Ok(&vg));
        assert!(matches!(rename_volume(vg.clone(), "a", "b-dash"), Err(Refusal::VolumeExists { .. })));
        assert!(matches!(rename_volume(vg.clone(), "none", "new"), Err(Refusal::NoSuchVolume { .. })));
        // Device-mapper gets each hyphen twice.
        let long = "x-".repeat(42);
        assert!(matches!(rename_volume(vg.clone(), "a", &long), Err(Refusal::NamesTooLong { .. })));
        assert!(matches!(rename_group(vg, &long), Err(Refusal::NamesTooLong { .. })));
    }
}
