//! Checks the sector sizes of a group's disks. A volume that grew onto a disk with larger sectors would get that sector
//! size too, and its file system could not be mounted any more.

use lvm2_format::Vg;
use nines_sys::blk;

use super::Device;
use crate::args::conf::Conf;
use crate::args::stop::{Result, Stop};
use crate::disks::groups::World;

/// Checks that the devices `new` have the same sector size as the group's disks, and that an extent is not smaller.
///
/// # Errors
/// A device has another sector size, or sectors that are larger than an extent.
pub fn check<'a>(conf: &Conf, world: &World, vg: &Vg, new: impl Iterator<Item = &'a Device>) -> Result<()> {
    let size = |device: &Device| blk::queue(&device.sysfs, "logical_block_size")?.parse::<u64>().ok();
    // The sector size that all must have: that of the group's first disk, or else that of the first new device.
    let mut first = world.devices_of(vg).into_iter().flatten().find_map(|pv| size(&world.pvs[pv].device));
    for device in new {
        let Some(own) = size(device) else { continue };
        let first = *first.get_or_insert(own);
        if first != own && !conf.flag("devices", "allow_mixed_block_sizes", false) {
            return Err(Stop::failed(format_args!(
                "Devices have inconsistent logical block sizes ({first} and {own})."
            ))
            .then("See lvm.conf allow_mixed_block_sizes."));
        }
        if vg.extent_size * 512 < own {
            return Err(Stop::failed(format_args!(
                "Physical extent size used for volume group {} is less than logical block size ({own} bytes) that {} uses.",
                vg.name,
                device.name()
            )));
        }
    }
    Ok(())
}
