//! Shows the disk inside an image as a plain file, through FUSE, so that grub-fstest can read it. Only this process and
//! its children see that file.

use std::os::fd::AsRawFd;

use fuse_view::{Attributes, Read, View};
use nix::mount::MsFlags;
use nix::sched::{CloneFlags, unshare};

use crate::nbd::Reader;

/// The path at which the disk appears. The mount covers /dev/fuse, because every user can reach that path, and the
/// device is open already.
pub const PATH: &str = fuse_view::DEVICE;

struct DiskFile {
    reader: Reader,
}

/// The view ends with the process, which must have no other thread yet.
pub fn mount(reader: Reader) -> anyhow::Result<()> {
    let device = fuse_view::device()?;
    unshare(CloneFlags::CLONE_NEWNS)?;
    nix::mount::mount(None::<&str>, "/dev", None::<&str>, MsFlags::MS_REC | MsFlags::MS_PRIVATE, None::<&str>)?;
    let options = format!("fd={},rootmode=100000,user_id=0,group_id=0,allow_other", device.as_raw_fd());
    nix::mount::mount(Some("image"), PATH, Some("fuse"), MsFlags::MS_RDONLY, Some(options.as_str()))?;
    fuse_view::serve(DiskFile { reader }, device.into())?;
    Ok(())
}

impl View for DiskFile {
    const IS_CACHED: bool = true;

    fn attributes(&self, _: u64) -> Option<Attributes> {
        Some(Attributes::file(self.reader.size, 0o444))
    }

    fn read(&self, _: u64, read: Read) {
        match self.reader.read(read.offset, read.length) {
            Ok(bytes) => read.answer(&bytes),
            Err(_) => read.fail(),
        }
    }
}
