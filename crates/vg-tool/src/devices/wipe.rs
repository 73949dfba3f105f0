//! Makes a disk look empty: zeroes its first 4 KiB and erases old signatures. So nobody mounts the leftovers of a
//! removed volume by mistake.

use std::path::Path;

use lvm2_format::{Lv, Segment, Vg};

use super::signature::{SIGNATURE_SPAN, at_end, find};
use crate::args::say::{Say, ask};
use crate::args::stop::{Context, Result, Stop};
use crate::disks::dev::foreign::{self, Mark};
use crate::disks::dev::{Device, Disk};
use crate::disks::groups::World;

/// Which signatures to look for before a device is overwritten.
#[derive(Debug, Clone, Copy)]
pub enum Search {
    /// Only the common signatures, for a new volume. Free extents often have old data that looks like a signature.
    Common,
    /// Also the signatures that wipefs knows, for a whole disk, which may have data that is still needed. LVM2's label
    /// is left out, because the caller has checked whose it is.
    All,
}

/// Writes zeros to the first 4 KiB.
///
/// # Errors
/// The device cannot be written.
pub fn clear_start(path: &Path) -> Result<()> {
    let disk = Disk::open_to_write(path).at(path.display())?;
    let length = usize::try_from(disk.size().min(4096)).at(path.display())?;
    disk.write(0, &vec![0; length]).and_then(|()| disk.sync()).at(path.display())
}

/// Zeroes the first 4 KiB of a new volume, directly on its disk. Otherwise the kernel would read the old data there as
/// the state of a snapshot or a pool.
///
/// # Errors
/// The disk is missing, or cannot be written.
pub fn clear_on_disk(world: &World, vg: &Vg, lv: &Lv) -> Result<()> {
    let mut left = 4096;
    for segment in &lv.segments {
        let (device, sector) = place(world, vg, lv, segment)?;
        let length =
            usize::try_from(u64::from(segment.count) * vg.extent_size * 512).map_or(left, |bytes| bytes.min(left));
        let disk = Disk::open_to_write(&device.path).at(device.name())?;
        disk.write(sector * 512, &vec![0; length]).and_then(|()| disk.sync()).at(device.name())?;
        left -= length;
        if left == 0 {
            break;
        }
    }
    Ok(())
}

/// Marks a snapshot as invalid in its COW header (`disk_header` in Linux, `drivers/md/dm-snap-persistent.c`).
///
/// # Errors
/// The disk is missing, or cannot be written.
pub fn invalidate_on_disk(world: &World, vg: &Vg, store: &Lv) -> Result<()> {
    let mut header = read_start_on_disk(world, vg, store, 512)?;
    header.splice(..header.len().min(8), *b"SnAp\0\0\0\0");
    write_start_on_disk(world, vg, store, &header)
}

/// Reads the first `length` bytes of a volume directly from its disk, where no gate can hold the request. The read
/// stops at the end of the first segment.
///
/// # Errors
/// The disk is missing, or cannot be read.
pub fn read_start_on_disk(world: &World, vg: &Vg, lv: &Lv, length: u64) -> Result<Vec<u8>> {
    let segment = first_segment(vg, lv)?;
    let (device, sector) = place(world, vg, lv, segment)?;
    let length = length.min(u64::from(segment.count) * vg.extent_size * 512);
    Disk::open_to_read(&device.path).and_then(|disk| disk.read(sector * 512, length)).at(device.name())
}

/// Overwrites the bytes that [`read_start_on_disk`] has read. The first 4 KiB go last, because they describe the rest.
///
/// # Errors
/// The disk is missing, or cannot be written.
pub fn write_start_on_disk(world: &World, vg: &Vg, lv: &Lv, bytes: &[u8]) -> Result<()> {
    let (device, sector) = place(world, vg, lv, first_segment(vg, lv)?)?;
    let disk = Disk::open_to_write(&device.path).at(device.name())?;
    let (header, rest) = bytes.split_at(bytes.len().min(4096));
    for (offset, bytes) in [(4096, rest), (0, header)].into_iter().filter(|(_, bytes)| !bytes.is_empty()) {
        disk.write(sector * 512 + offset, bytes).and_then(|()| disk.sync()).at(device.name())?;
    }
    Ok(())
}

fn first_segment<'a>(vg: &Vg, lv: &'a Lv) -> Result<&'a Segment> {
    lv.segments.first().ok_or_else(|| Stop::failed(format_args!("{}/{}: has no extents", vg.name, lv.name)))
}

/// The disk and the sector where a linear segment begins.
fn place<'a>(world: &'a World, vg: &Vg, lv: &Lv, segment: &Segment) -> Result<(&'a Device, u64)> {
    let place = segment.linear_area().and_then(|area| {
        let at = vg.pvs.iter().position(|pv| pv.key == area.on)?;
        let device = &world.pvs[world.devices_of(vg)[at]?].device;
        Some((device, vg.pvs[at].pe_start + u64::from(area.extent) * vg.extent_size))
    });
    place.ok_or_else(|| Stop::failed(format_args!("{}/{}: its disk is missing, or it is not linear", vg.name, lv.name)))
}

/// Erases the signatures of earlier contents. Asks the user about each signature, unless `yes` is set.
///
/// # Errors
/// The answer was no, or the device cannot be written.
pub fn wipe_signatures(path: &Path, what: &str, search: Search, yes: bool, say: Say) -> Result<()> {
    let disk = Disk::open_to_write(path).at(path.display())?;
    let name = path.display();
    let mut there = find(&disk.read(0, SIGNATURE_SPAN).at(&name)?);
    for last in at_end(disk.size()) {
        if disk.read(last.offset, last.magic.len() as u64).at(&name)? == last.magic {
            there.push(last);
        }
    }
    let common =
        there.iter().map(|it| Mark { name: it.name.into(), offset: it.offset, length: it.magic.len() }).collect();
    let marks = match search {
        Search::Common => common,
        Search::All => foreign::with_others(path, common)?.into_iter().filter(|it| it.name != "LVM2_member").collect(),
    };
    let mut left = 0;
    for found in marks {
        let text = format!("{} signature detected on {name} at offset {}", found.name, found.offset);
        if !yes && !ask(format_args!("WARNING: {text}. Wipe it?")) {
            crate::args::say::error(format_args!("Aborted wiping of {}.", found.name));
            left += 1;
            continue;
        }
        disk.write(found.offset, &vec![0; found.length]).at(&name)?;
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
