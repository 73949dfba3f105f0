//! Helpers for the other modules: they find volumes, create hidden ones, and build and change segments of all types but
//! `striped`. Such segments have no struct of their own. They are kept as the `key = value` pairs of the metadata text.

use lvm2_format::text::{Node, Section, Value};
use lvm2_format::vg::LV_STATUS;
use lvm2_format::{Lv, Mapping, Segment, Vg};

use crate::refusal::Refusal;
use crate::space::Run;
use crate::volume::{NewVolume, create_volume};

/// The pair `key = "text"`.
pub(crate) fn text(key: &'static str, text: &str) -> Node<'static> {
    Node::new(key, Value::Text(text.to_owned().into()))
}

/// The pair `key = number`.
pub(crate) fn number(key: &'static str, number: u64) -> Node<'static> {
    Node::new(key, Value::Int(i64::try_from(number).unwrap_or(i64::MAX)))
}

/// Builds the single segment of a volume that has no extents of its own, such as a thin volume.
pub(crate) fn segment(kind: &str, extents: u64, keys: Vec<Node<'static>>) -> Result<Segment, Refusal> {
    let count = u32::try_from(extents).map_err(|_| Refusal::TooLong(extents))?;
    let mapping = Mapping::Other(Section(keys));
    Ok(Segment { start: 0, count, reshape_count: None, kind: kind.into(), tags: Vec::new(), mapping })
}

/// Calls `change` with the pairs of each segment of the volume that is kept as pairs.
pub(crate) fn edit(lv: &mut Lv, mut change: impl FnMut(&mut Vec<Node<'static>>)) {
    for segment in &mut lv.segments {
        if let Mapping::Other(keys) = &mut segment.mapping {
            change(&mut keys.0);
        }
    }
}

/// Replaces the key `old` of the volume's segments.
pub(crate) fn replace(lv: &mut Lv, old: &str, new: &Node<'static>) {
    edit(lv, |keys| {
        for node in keys.iter_mut().filter(|node| node.key == old) {
            node.clone_from(new);
        }
    });
}

/// Finds the volume `name`.
///
/// # Errors
/// The group has no such volume.
pub fn find<'a>(vg: &'a Vg, name: &str) -> Result<&'a Lv, Refusal> {
    vg.lv(name).ok_or_else(|| Refusal::NoSuchVolume { vg: vg.name.clone(), lv: name.to_owned() })
}

pub(crate) fn find_mut<'a>(vg: &'a mut Vg, name: &str) -> Result<&'a mut Lv, Refusal> {
    let absent = || Refusal::NoSuchVolume { vg: vg.name.clone(), lv: name.to_owned() };
    vg.lvs.iter_mut().find(|lv| lv.name == name).ok_or_else(absent)
}

/// Creates a hidden linear volume. It does not count for the group's maximum of volumes.
pub(crate) fn create_hidden(vg: Vg, new: NewVolume, within: &[Run]) -> Result<Vg, Refusal> {
    let max_lv = vg.max_lv;
    let name = new.name.clone();
    let mut vg = create_volume(Vg { max_lv: 0, ..vg }, new, within)?;
    vg.max_lv = max_lv;
    let lv = find_mut(&mut vg, &name)?;
    lv.status.set(LV_STATUS, "VISIBLE", false);
    // A hidden volume follows the allocation policy of the volume that it belongs to.
    lv.allocation_policy = None;
    // LVM2 lists hidden volumes last.
    vg.lvs.sort_by_key(|lv| lv.name == name);
    Ok(vg)
}
