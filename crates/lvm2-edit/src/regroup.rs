//! Moves disks from one group to another, together with the volumes on them, as `vgsplit` and `vgmerge` do.

use std::collections::{HashMap, HashSet};

use lvm2_format::{Id, Lv, Mapping, Pv, Segment, Vg};

use crate::dimensions::set_limits;
use crate::member::unused_key;
use crate::refusal::Refusal;
use crate::rename::{names_in, rename_group};
use crate::thin::spare;

/// The volumes `names`, and all volumes that must be in the same group as they are.
#[must_use]
pub fn inseparable<'a>(vg: &'a Vg, names: &[String]) -> Vec<&'a Lv> {
    let mut neighbours: HashMap<&str, Vec<&str>> = HashMap::new();
    for lv in &vg.lvs {
        for other in names_in(lv) {
            neighbours.entry(&lv.name).or_default().push(other);
            neighbours.entry(other).or_default().push(&lv.name);
        }
    }
    let mut found: HashSet<&str> = HashSet::new();
    let mut next: Vec<&str> = names.iter().map(String::as_str).collect();
    while let Some(name) = next.pop() {
        found.insert(name);
        next.extend(neighbours.remove(name).unwrap_or_default());
    }
    vg.lvs.iter().filter(|lv| found.contains(lv.name.as_str())).collect()
}

/// Moves the disks with these ids. Returns what is left of `from`, which may have no disk, and the larger `to`.
///
/// # Errors
/// A volume would be in both groups, or the groups do not fit together.
pub fn move_disks(mut from: Vg, mut to: Vg, ids: &[Id]) -> Result<(Vg, Vg), Refusal> {
    check_fit(&from, &to)?;
    let on_disks = inseparable(&from, &crate::volumes_on(&from, ids));
    let volumes: HashSet<Id> = on_disks.into_iter().map(|lv| lv.id).collect();
    let pvs: Vec<Pv> = from.pvs.extract_if(.., |pv| ids.contains(&pv.id)).collect();
    let lvs: Vec<Lv> = from.lvs.extract_if(.., |lv| from.pvs.is_empty() || volumes.contains(&lv.id)).collect();
    let mut new_keys = HashMap::new();
    for pv in pvs {
        let key = unused_key(&to);
        new_keys.insert(pv.key.clone(), key.clone());
        to.pvs.push(Pv { key, ..pv });
    }
    let names: HashSet<String> = to.lvs.iter().map(|lv| lv.name.clone()).collect();
    let has_spare = spare(&to).is_some();
    // A group has only one spare for the metadata of its pools.
    for mut lv in lvs.into_iter().filter(|lv| !(has_spare && lv.name.ends_with("_pmspare"))) {
        if names.contains(&lv.name) {
            return Err(Refusal::SameName { lv: lv.name, from: from.name, to: to.name });
        }
        if lv.segments.iter().flat_map(Segment::areas).any(|area| from.pv(&area.on).is_some()) {
            return Err(Refusal::Torn(lv.name));
        }
        for segment in &mut lv.segments {
            let Mapping::Striped { areas, .. } = &mut segment.mapping else { continue };
            for area in areas {
                area.on = new_keys.get(&area.on).unwrap_or(&area.on).clone();
            }
        }
        to.lvs.push(lv);
    }
    // Setting the same name and the same limits again checks them.
    let name = to.name.clone();
    let max_lv = to.max_lv;
    let max_pv = to.max_pv;
    let to = rename_group(to, &name)?;
    let to = set_limits(to, Some(max_lv), Some(max_pv))?;
    Ok((from, to))
}

/// Checks that the two groups are alike enough to exchange disks.
fn check_fit(from: &Vg, to: &Vg) -> Result<(), Refusal> {
    let why = if from.extent_size != to.extent_size {
        "their extent sizes differ; see vgchange -s"
    } else if from.is_clustered() != to.is_clustered() {
        "only one of them is clustered; see vgchange -c"
    } else if from.historical.is_some() {
        "the first has a history of removed volumes, which only LVM2 can move"
    } else if from.lvs.iter().any(|lv| lv.status.has("PVMOVE")) {
        "LVM2's pvmove has not ended"
    } else {
        return Ok(());
    };
    Err(Refusal::Unlike { from: from.name.clone(), to: to.name.clone(), why })
}
