//! Makes a disk look empty: writes zeros to its first 4 KiB and erases old signatures. So nobody mounts by mistake what
//! a removed volume has left there.

use std::path::Path;

use lvm2_format::{Lv, Vg};

use super::signature::{REACH, at_end, find};
use crate::dev::Disk;
use crate::groups::World;
use crate::say::{Say, ask};
use crate::stop::{Context, Result, Stop};

/// Writes zeros to the first 4 KiB.
///
/// # Errors
/// The device cannot be written.
pub fn clear_start(path: &Path) -> Result<()> {
    let disk = Disk::open(path, true, false).at(path.display())?;
    let length = usize::try_from(disk.size().min(4096)).at(path.display())?;
    disk.write(0, &vec![0; length]).and_then(|()| disk.sync()).at(path.display())
}

/// Writes zeros to the first 4 KiB of a volume that `vg` is about to get, directly on its disk. The kernel takes what it
/// finds there for the state of a snapshot or a pool.
///
/// # Errors
/// The disk is missing, or cannot be written.
pub fn clear_on_disk(world: &World, vg: &Vg, lv: &Lv) -> Result<()> {
    let mut left = 4096;
    for segment in &lv.segments {
        let place = segment.linear_area().and_then(|area| {
            let at = vg.pvs.iter().position(|pv| pv.key == area.on)?;
            Some((world.devices_of(vg)[at]?, vg.pvs[at].pe_start + u64::from(area.extent) * vg.extent_size))
        });
        let (pv, sector) =
            place.ok_or_else(|| Stop::failed(format_args!("{}/{}: cannot clear it", vg.name, lv.name)))?;
        let device = &world.pvs[pv].device;
        let length =
            usize::try_from(u64::from(segment.count) * vg.extent_size * 512).map_or(left, |bytes| bytes.min(left));
        let disk = Disk::open(&device.path, true, false).at(device.name())?;
        disk.write(sector * 512, &vec![0; length]).and_then(|()| disk.sync()).at(device.name())?;
        left -= length;
        if left == 0 {
            break;
        }
    }
    Ok(())
}

/// Erases the signatures of earlier contents, each after a question unless `yes`.
///
/// # Errors
/// The answer was no, or the device cannot be written.
pub fn wipe_signatures(path: &Path, what: &str, yes: bool, say: Say) -> Result<()> {
    let disk = Disk::open(path, true, false).at(path.display())?;
    let name = path.display();
    let mut left = 0;
    let mut there = find(&disk.read(0, REACH).at(&name)?);
    for last in at_end(disk.size()) {
        if disk.read(last.offset, last.magic.len() as u64).at(&name)? == last.magic {
            there.push(last);
        }
    }
    for found in there {
        let text = format!("{} signature detected on {name} at offset {}", found.name, found.offset);
        if !yes && !ask(format_args!("WARNING: {text}. Wipe it?")) {
            crate::say::error(format_args!("Aborted wiping of {}.", found.name));
            left += 1;
            continue;
        }
        disk.write(found.offset, &vec![0; found.magic.len()]).at(&name)?;
        say.result(format_args!("Wiping {} signature on {name}.", found.name));
    }
    disk.sync().at(&name)?;
    match left {
        0 => Ok(()),
        1 => Err(Stop::failed(format_args!(
            "1 existing signature left on the device.\nFailed to wipe signatures on {what}."
        ))),
        left => Err(Stop::failed(format_args!(
            "{left} existing signatures left on the device.\nFailed to wipe signatures on {what}."
        ))),
    }
}
