//! Reads one file or directory from a guest's disks, for `domu-restore --extract`.
//!
//! A guest may have forged its disks, so all of this runs without privileges. The answer is what the guest's kernel
//! would read after a crash, or it comes with an error.
//!
//! ```text
//! device   a disk, or a part of disks, as a range of bytes
//! layout   finds the partitions, md mirrors and logical volumes, and what each of them holds
//! view     shows each device as a file, because the file systems' tools need one
//! reader   looks a path up in one file system: ext2 to ext4, XFS, or any other that GRUB knows
//! answer   weighs what all file systems say
//! tool     runs those tools
//! output   parses what they print
//! ```
#![forbid(unsafe_code)]

mod answer;
mod device;
mod layout;
pub mod output;
mod reader;
mod tool;
mod view;

use std::io::Write;
use std::os::fd::OwnedFd;
use std::path::{Path, PathBuf};

use anyhow::ensure;
use nines_cli::No;

pub use crate::answer::Request;
use crate::device::Device;
use crate::view::View;

/// Writes the file at `path` to `out`, or lists the directory if `path` ends with a slash. `path` may begin with the
/// name of a file system in parentheses. Journals are replayed onto `disks`, so these must be disposable.
///
/// `fuse` is the connection of a FUSE mount on `mount_point`, which this function serves.
///
/// # Errors
/// [`No`] if there is no single such file, or if what was written may be wrong.
pub fn extract(
    path: &[u8],
    disks: &[PathBuf],
    fuse: OwnedFd,
    mount_point: &Path,
    out: &mut dyn Write,
) -> anyhow::Result<()> {
    let request = Request::parse(path)?;
    let view = View::serve(fuse, mount_point)?;
    let disks = disks.iter().map(|disk| Device::open(disk)).collect::<anyhow::Result<Vec<_>>>()?;
    let places = layout::scan(&disks, &view)?;
    answer::give(&request, &places, out)?;
    // GRUB, partx and e2fsck treat an unreadable block as empty, and go on.
    let has_failed = disks.iter().any(|disk| disk.has_failed());
    ensure!(!has_failed, No(format!("{}: may be outdated, or from another file system", request.label())));
    Ok(())
}
