//! Reads the first sectors of an export, where LVM2 has its label. [`crate::labels`] recognises a disk by that label.

use std::fs::File;
use std::io;
use std::os::unix::fs::FileExt;

use lvm2_format::Identity;
use lvm2_format::identity::START;
use nines_sys::blk::Aligned;

use super::Store;

/// Reads the label of an export. Another thread can do that while the export is served.
#[derive(Debug)]
pub struct Head {
    file: File,
    /// Where the export begins in the file, in bytes.
    start: u64,
}

impl Store {
    /// Makes a reader for the label, with a descriptor of its own.
    ///
    /// # Errors
    /// The process has no descriptor left.
    pub fn head(&self) -> io::Result<Head> {
        Ok(Head { file: self.file.try_clone()?, start: self.start })
    }
}

impl Head {
    /// Reads which LVM physical volume the export is. `None`: it has no LVM label.
    ///
    /// # Errors
    /// The disk cannot be read.
    pub fn identity(&self) -> io::Result<Option<Identity>> {
        let mut start = Aligned::new(0, usize::try_from(START).map_err(io::Error::other)?);
        let length = self.file.read_at(&mut start, self.start)?;
        Ok(Identity::find(&start[..length]))
    }
}
