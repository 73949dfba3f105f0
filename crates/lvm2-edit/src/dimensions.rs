//! Changes the size of a group's extents, and its limits for the numbers of volumes and disks, as `vgchange` does.

use lvm2_format::roles::Roles;
use lvm2_format::{Mapping, Vg};

use crate::refusal::Refusal;

/// Sets the maximum numbers of volumes and of disks. 0 is no limit, and `None` keeps a limit.
///
/// # Errors
/// The group has more already.
pub fn set_limits(vg: Vg, volumes: Option<u32>, disks: Option<u32>) -> Result<Vg, Refusal> {
    let is_below = |limit: Option<u32>, count: usize| match limit {
        None | Some(0) => false,
        Some(limit) => (limit as usize) < count,
    };
    let roles = Roles::of(&vg);
    let count = vg.lvs.iter().filter(|lv| roles.is_visible(lv)).count();
    if is_below(volumes, count) {
        return Err(Refusal::LowVolumeLimit { vg: vg.name, count });
    }
    if is_below(disks, vg.pvs.len()) {
        return Err(Refusal::LowPvLimit { count: vg.pvs.len(), vg: vg.name });
    }
    Ok(Vg { max_lv: volumes.unwrap_or(vg.max_lv), max_pv: disks.unwrap_or(vg.max_pv), ..vg })
}

/// Counts everything in extents of `size` sectors. No data moves.
///
/// # Errors
/// A disk or a segment does not consist of whole extents of that size.
pub fn set_extent_size(old: Vg, size: u64) -> Result<Vg, Refusal> {
    let convert = |extents: u32, what: &str| {
        let sectors = u64::from(extents) * old.extent_size;
        if sectors.checked_rem(size) != Some(0) {
            return Err(Refusal::Inexact { sectors, what: what.to_owned() });
        }
        u32::try_from(sectors / size).map_err(|_| Refusal::BadPvSize(what.to_owned()))
    };
    if size == old.extent_size {
        return Ok(old);
    }
    let mut vg = Vg { extent_size: size, ..old.clone() };
    for pv in &mut vg.pvs {
        pv.pe_count = convert(pv.pe_count, &pv.device)?;
    }
    for lv in &mut vg.lvs {
        for segment in &mut lv.segments {
            if segment.kind.starts_with("vdo") || segment.reshape_count.is_some() || lv.status.has("PVMOVE") {
                return Err(Refusal::unfit(&old, &lv.name, "is of a type whose extents vg-tool cannot convert"));
            }
            // Each stripe must consist of whole extents too.
            convert(segment.area_length(), &lv.name)?;
            segment.start = convert(segment.start, &lv.name)?;
            segment.count = convert(segment.count, &lv.name)?;
            let Mapping::Striped { areas, stripe_size } = &mut segment.mapping else { continue };
            if stripe_size.is_some_and(|chunk| size.checked_rem(chunk) != Some(0)) {
                return Err(Refusal::unfit(&old, &lv.name, "has a stripe size that does not divide the new extents"));
            }
            for area in areas {
                area.extent = convert(area.extent, &lv.name)?;
            }
        }
    }
    Ok(vg)
}
