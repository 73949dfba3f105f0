//! Finds where a volume's bytes lie on its disks, so that they can be read and written without activating the volume.

use lvm2_format::vg::Area;
use lvm2_format::{Lv, Mapping, Vg};
use md_format::extents::{Extents, Segment};

use super::groups::World;

impl World {
    /// The byte ranges of a linear volume on its disks. `None`: the volume is not linear, or one of its disks is
    /// missing.
    pub fn extents(&self, vg: &Vg, lv: &Lv) -> Option<Extents> {
        self.striped_extents(vg, lv).filter(|extents| extents.0.iter().all(|segment| segment.stripes.len() == 1))
    }

    /// As [`Self::extents`], also for a striped volume.
    pub fn striped_extents(&self, vg: &Vg, lv: &Lv) -> Option<Extents> {
        let devices = self.devices_of(vg);
        let stripe = |area: &Area| {
            let at = vg.pvs.iter().position(|pv| pv.key == area.on)?;
            let start = (vg.pvs[at].pe_start + u64::from(area.extent) * vg.extent_size) * 512;
            Some((self.pvs[devices[at]?].device.path.clone(), start))
        };
        let segments = lv.segments.iter().map(|segment| {
            let Mapping::Striped { stripe_size, areas } = &segment.mapping else { return None };
            let length = u64::from(segment.count) * vg.extent_size * 512;
            let chunk = if areas.len() == 1 { length } else { (*stripe_size)?.checked_mul(512)? };
            let stripes = areas.iter().map(stripe).collect::<Option<Vec<_>>>()?;
            (chunk > 0 && !stripes.is_empty()).then_some(Segment { stripes, chunk, length })
        });
        segments.collect::<Option<_>>().map(Extents)
    }
}
