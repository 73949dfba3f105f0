//! Finds other programs' data on a disk: contents that are never overwritten, and the signatures that wipefs(8) knows.

use std::io::ErrorKind;
use std::path::Path;
use std::process::Command;
use std::time::Duration;

use super::{Device, Disk, number};
use crate::args::stop::{Context, Result, Stop};

/// The timeout for one run of wipefs.
const WIPEFS_TIMEOUT: Duration = Duration::from_secs(60);

/// Checks that a disk without a label has nothing that LVM2 refuses to overwrite even with `-ff`.
///
/// # Errors
/// The disk has the label of LVM1 or of a GFS pool, or partitions that the kernel has not read. Or it cannot be read.
pub fn check(device: &Device) -> Result<()> {
    let name = device.name();
    let start = Disk::open_to_read(&device.path).and_then(|disk| disk.read(0, 512)).at(&name)?;
    let is_whole = !device.sysfs.join("partition").exists() && number(&device.sysfs.join("loop/partscan")) != Some(0);
    let (cause, what) = match start.as_slice() {
        [b'H', b'M', 1 | 2, 0, ..] => ("has a signature", "the label of LVM1"),
        [0, 0, 0, 0, 0, 0x01, 0x16, 0x70, ..] => ("has a signature", "the label of a GFS pool"),
        sector if is_whole && has_partitions(sector) => ("is partitioned", "a partition table"),
        _ => return Ok(()),
    };
    Err(Stop::failed(format_args!("Cannot use {name}: device {cause}")).then(format_args!(
        "It has {what}. If nobody needs its data: dd if=/dev/zero of={name} bs=4k count=1 oflag=direct"
    )))
}

/// Whether a disk's first sector has a DOS partition table with an entry. A disk with GPT has such an entry too.
fn has_partitions(sector: &[u8]) -> bool {
    let Some([entries @ .., 0x55, 0xaa]) = sector.get(446..512) else { return false };
    // An entry begins with a boot flag, 0 or 0x80, and ends with its length. Other first bytes mean boot code.
    entries.chunks(16).all(|entry| matches!(entry[0], 0 | 0x80))
        && entries.chunks(16).any(|entry| entry[12..] != [0; 4])
}

/// The place of a signature on a disk, in bytes.
#[derive(Debug, PartialEq, Eq)]
pub struct Mark {
    pub name: String,
    pub offset: u64,
    pub length: usize,
}

/// Returns `marks`, followed by the other signatures that wipefs finds on a disk: DRBD, ZFS, Ceph and many more. LVM2
/// uses the same library. On a host without wipefs, only `marks` is returned.
///
/// # Errors
/// wipefs fails, so the disk may have a signature.
pub fn with_others(path: &Path, mut marks: Vec<Mark>) -> Result<Vec<Mark>> {
    let mut command = Command::new("wipefs");
    command.args(["--no-act", "--parsable", "--noheadings", "--output", "OFFSET,LENGTH,TYPE"]).arg(path);
    let failed =
        |cause: String| Stop::failed(format_args!("{}: wipefs cannot list its signatures: {cause}", path.display()));
    let output = match nines_sys::child::output(&mut command, 1 << 16, WIPEFS_TIMEOUT) {
        Ok(Some((status, output))) if status.success() => output,
        Ok(Some((status, _))) => return Err(failed(status.to_string())),
        Ok(None) => return Err(failed("timed out".into())),
        Err(error) if error.kind() == ErrorKind::NotFound => Vec::new(),
        Err(error) => return Err(failed(error.to_string())),
    };
    for line in String::from_utf8_lossy(&output).lines() {
        let mark = parse(line).ok_or_else(|| failed(format!("unexpected output '{line}'")))?;
        // Skip signatures that are in `marks` already. Also skip a snapshot's COW header, as LVM2 does.
        let is_known = |known: &Mark| known.offset < mark.end() && mark.offset < known.end();
        if mark.name != "DM_snapshot_cow" && !marks.iter().any(is_known) {
            marks.push(mark);
        }
    }
    Ok(marks)
}

impl Mark {
    fn end(&self) -> u64 {
        self.offset.saturating_add(self.length as u64)
    }
}

fn parse(line: &str) -> Option<Mark> {
    let mut fields = line.splitn(3, ',');
    let offset = u64::from_str_radix(fields.next()?.strip_prefix("0x")?, 16).ok()?;
    let length = fields.next()?.parse::<u16>().ok()?.into();
    Some(Mark { name: fields.next()?.into(), offset, length })
}
