//! Measures the file or block device of an export, and checks that it can be exported. Hosts learn the result from the
//! answer to IDENTIFY DEVICE.

use std::fs::File;
use std::os::unix::fs::MetadataExt;
use std::path::Path;

use anyhow::bail;
use nines_proto::aoe::SECTOR;
use nines_sys::blk;
use nix::fcntl::{FallocateFlags, fallocate};
use nix::sys::stat::{major, minor};

use super::Opening;
use super::claim::is_exported_by_nvmet;

/// The size and the properties of an exported file or device.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Medium {
    /// How many sectors are exported.
    pub sectors: u64,
    /// Sectors in a physical block, as an exponent of 2.
    pub physical_exponent: u8,
    /// Whether the disk rotates. `None`: the kernel does not know.
    pub rotating: Option<bool>,
    /// Sectors can be discarded. After that, they are read as zeroes.
    pub trims: bool,
}

/// Measures a file or device. `trims` says whether sectors can be discarded. If it is `None`, this function tests that,
/// and may have to wait for the disk.
///
/// # Errors
/// The file or device cannot be exported with these options.
pub(super) fn measure(file: &File, is_device: bool, opening: &Opening, trims: Option<bool>) -> anyhow::Result<Medium> {
    let mut physical_exponent = 0;
    let mut rotating = None;
    let mut number = None;
    if is_device {
        let logical = blk::logical_block_size(file)?;
        if logical as usize > SECTOR {
            bail!(
                "its blocks are {logical} bytes, AoE reads and writes single sectors of 512: export a loop device over it \
                 (losetup -f --show -b 512 DEVICE), and use only the loop device on this host too"
            );
        }
        let device = file.metadata()?.rdev();
        number = Some(device);
        if is_exported_by_nvmet(device) {
            bail!("is exported over NVMe/TCP: see nvme-disks(8)");
        }
        if let Some(place) = blk::in_use(device, opening.read_only)? {
            bail!("{place}");
        }
        let exponent = (blk::physical_block_size(file)? / 512).checked_ilog2().unwrap_or(0);
        physical_exponent = u8::try_from(exponent).unwrap_or(0);
        rotating = match queue(device, "rotational").as_deref() {
            Some("0") => Some(false),
            Some("1") => Some(true),
            _ => None,
        };
    }

    let all = blk::size(file)? / SECTOR as u64;
    if all == 0 {
        bail!("0-sector file size is too small");
    }
    if opening.offset >= all {
        bail!("Offset {} too large for {all}-sector export", opening.offset);
    }
    let left = all - opening.offset;
    let sectors = opening.length.unwrap_or(left);
    if sectors > left {
        bail!("Length {sectors} too big - exceeds size of file!");
    }

    let trims = match trims {
        Some(known) => known,
        None if opening.read_only => false,
        None => can_discard(file, number, all * SECTOR as u64),
    };
    Ok(Medium { sectors, physical_exponent, rotating, trims })
}

/// Reads the attribute `name` of the request queue of the block device with this number, from sysfs.
fn queue(number: u64, name: &str) -> Option<String> {
    blk::queue(Path::new(&format!("/sys/dev/block/{}:{}", major(number), minor(number))), name)
}

/// Whether sectors can be discarded. A file is tested with a discard past its end, which destroys no data.
fn can_discard(file: &File, device: Option<u64>, bytes: u64) -> bool {
    let Some(number) = device else {
        let flags = FallocateFlags::FALLOC_FL_PUNCH_HOLE | FallocateFlags::FALLOC_FL_KEEP_SIZE;
        let Ok(end) = i64::try_from(bytes.next_multiple_of(4096)) else { return false };
        return fallocate(file, flags, end, 4096).is_ok();
    };
    let is_offered = |name| queue(number, name).is_some_and(|text| text != "0");
    is_offered("discard_max_bytes") && is_offered("write_zeroes_max_bytes")
}
