//! Renames groups and volumes. Their ids do not change, so the names of their cluster locks stay the same.

use lvm2_format::name::{MAX_NAME, dm_name};
use lvm2_format::text::{Content, Node, Value};
use lvm2_format::{Lv, Segment, Vg};

use crate::keys::{self, find, find_mut};
use crate::refusal::Refusal;

/// The keys whose values are names of volumes.
const KEYS_WITH_NAMES: &[&str] = &[
    "origin",
    "cow_store",
    "merging_store",
    "thin_pool",
    "metadata",
    "pool",
    "create",
    "external_origin",
    "merge",
    "mirror_log",
    "mirrors",
    "raids",
    "raid0_lvs",
    "cache_pool",
    "data",
    "writecache",
    "meta_dev",
    "vdo_pool",
];

/// The names of the volumes that `lv` refers to.
pub(crate) fn names_in(lv: &Lv) -> impl Iterator<Item = &str> {
    let keys = lv.segments.iter().filter_map(Segment::keys);
    keys.flat_map(|keys| KEYS_WITH_NAMES.iter().filter_map(|key| keys.value(key)))
        .flat_map(Value::as_list)
        .filter_map(Value::as_text)
}

/// Renames a volume, and the hidden parts whose names begin with its name.
///
/// # Errors
/// The group has no volume `old`, has one called `new`, or the new name is too long.
pub fn rename_volume(mut vg: Vg, old: &str, new: &str) -> Result<Vg, Refusal> {
    let lv = find(&vg, old)?;
    let parts = vg.with_dependents(lv).into_iter().filter(|part| part.id == lv.id || vg.whole(part).is_some());
    let renamed = |part: &Lv| {
        let suffix = part.name.strip_prefix(old)?;
        Some((part.name.clone(), format!("{new}{suffix}")))
    };
    for (old, new) in parts.filter_map(renamed).collect::<Vec<_>>() {
        if vg.lv(&new).is_some() {
            return Err(Refusal::VolumeExists { vg: vg.name, lv: new });
        }
        check_length(&vg.name, &new)?;
        let part = find_mut(&mut vg, &old)?;
        part.name.clone_from(&new);
        for lv in &mut vg.lvs {
            keys::edit(lv, |keys| rename_in(keys, &old, &new));
        }
    }
    Ok(vg)
}

/// Replaces the volume name `old` wherever these keys of a segment refer to it.
fn rename_in(nodes: &mut [Node<'static>], old: &str, new: &str) {
    for node in nodes {
        let values = match &mut node.content {
            Content::Section(message) => {
                rename_in(&mut message.0, old, new);
                continue;
            }
            Content::Value(_) if !KEYS_WITH_NAMES.contains(&node.key.as_ref()) => continue,
            Content::Value(Value::List(list)) => list.as_mut_slice(),
            Content::Value(value) => std::slice::from_mut(value),
        };
        for value in values.iter_mut().filter(|value| value.as_text() == Some(old)) {
            *value = Value::Text(new.to_owned().into());
        }
    }
}

/// Renames the group.
///
/// # Errors
/// With the new name, one of the group's volumes could not be activated.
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
        let vg = crate::samples::group();
        let renamed = rename_volume(vg.clone(), "a", "new").unwrap();
        assert_eq!(rename_volume(renamed, "new", "a").as_ref(), Ok(&vg));
        assert!(matches!(rename_volume(vg.clone(), "a", "b-dash"), Err(Refusal::VolumeExists { .. })));
        assert!(matches!(rename_volume(vg.clone(), "none", "new"), Err(Refusal::NoSuchVolume { .. })));
        // Each hyphen is doubled in the device-mapper name.
        let long = "x-".repeat(42);
        assert!(matches!(rename_volume(vg.clone(), "a", &long), Err(Refusal::NamesTooLong { .. })));
        assert!(matches!(rename_group(vg, &long), Err(Refusal::NamesTooLong { .. })));
    }
}
