//! Reserves disk space for the log before the log needs it, so that a full disk does not stop the daemon.
//!
//! Every file has a spare file beside it. The next content is written into the blocks of the spare file. Then the spare
//! file gets the name of the file, and the old file becomes the next spare file. So no block is freed that another
//! program could take. The log and the snapshot are at least one slot long: zeros follow the last batch of a log, and a
//! snapshot is padded.

use std::fs::{self, File, OpenOptions};
use std::io;
use std::os::unix::fs::{FileExt, OpenOptionsExt};
use std::path::Path;

use nix::errno::Errno;
use nix::fcntl::{FallocateFlags, fallocate};
use nix::sys::statvfs::statvfs;

/// The length of a slot, in bytes. A slot is the disk space that is reserved for one file: the log, the snapshot, or
/// one of their spare files. The log is compacted before it fills its slot.
const SLOT: u64 = 4 << 20;
/// The minimum length of a slot, used when the disk has little free space.
const MIN_SLOT: u64 = 64 << 10;
/// The length that is reserved for a small file: one block.
pub const BLOCK: u64 = 4096;

/// Returns the length of a slot on the disk of `directory`. The log, the snapshot and their spare files now use
/// `already` bytes together, and never shrink. They may grow to half of the space that would be free without them.
pub fn slot(directory: &Path, already: u64) -> u64 {
    let free = statvfs(directory).map_or(0, |disk| disk.blocks_available().saturating_mul(disk.fragment_size()));
    let mut slot = SLOT;
    while slot > MIN_SLOT && 4 * slot > already.max((free + already) / 2) {
        slot /= 2;
    }
    slot
}

/// Makes the file at least `length` bytes long. The new part reads as zeros, and its blocks are reserved on the disk.
pub fn extend(file: &File, length: u64) -> io::Result<()> {
    let has = file.metadata()?.len();
    if has >= length {
        return Ok(());
    }
    let from = i64::try_from(has).map_err(io::Error::other)?;
    let more = i64::try_from(length - has).map_err(io::Error::other)?;
    match fallocate(file, FallocateFlags::empty(), from, more) {
        Ok(()) => Ok(()),
        // Not every file system can reserve blocks. Writing zeros reserves them too.
        Err(Errno::EOPNOTSUPP | Errno::ENOSYS) => file.write_all_at(&vec![0; usize::try_from(more).unwrap_or(0)], has),
        Err(error) => Err(error.into()),
    }
}

/// Opens a file for writing without truncating it. A new file gets mode 0600.
pub fn open(path: &Path) -> io::Result<File> {
    OpenOptions::new().create(true).truncate(false).write(true).mode(0o600).open(path)
}

/// Makes sure that there is a spare file of at least `length` bytes.
pub fn keep(path: &Path, length: u64) -> io::Result<()> {
    extend(&open(path)?, length)
}

/// Replaces or makes the whole file `path`. The content is written into the blocks of `spare`, a file in the same
/// directory. The old file then becomes the spare file.
pub fn replace(path: &Path, spare: &str, bytes: &[u8]) -> io::Result<()> {
    let former = path.with_file_name(format!("{spare}.former"));
    let spare = path.with_file_name(spare);
    // After a crash, `former` may be a hard link to `path`. Remove it: the current file must never become the spare.
    nines_sys::file::remove(&former)?;
    let file = open(&spare)?;
    file.write_all_at(bytes, 0)?;
    file.set_len(bytes.len() as u64)?;
    file.sync_all()?;
    // The hard link keeps the blocks of the old file allocated. Without it they would be freed, and on a full disk the
    // next write could fail.
    let kept = fs::hard_link(path, &former).is_ok();
    fs::rename(&spare, path)?;
    File::open(path.parent().unwrap_or(Path::new(".")))?.sync_all()?;
    if kept {
        let _ = fs::rename(&former, &spare);
    }
    Ok(())
}

/// Turns a file that is no longer needed into the spare file, or removes it if there is a spare file already.
pub fn retire(path: &Path, spare: &str) {
    let spare = path.with_file_name(spare);
    // If this fails, the next start tries it again.
    let _ = if spare.exists() { fs::remove_file(path) } else { fs::rename(path, spare) };
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::os::unix::fs::MetadataExt;

    #[test]
    fn a_file_and_its_spare_change_places_and_no_block_is_given_back() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("file");
        fs::write(&path, b"one").unwrap();
        keep(&path.with_file_name("spare"), BLOCK).unwrap();
        let inode = |name: &str| fs::metadata(directory.path().join(name)).unwrap().ino();
        let both = [inode("file"), inode("spare")];
        replace(&path, "spare", b"three").unwrap();
        assert_eq!([inode("spare"), inode("file")], both);
        assert_eq!(fs::read(&path).unwrap(), b"three");
        // This is the state after a crash, if the old file had not become the spare file yet.
        fs::rename(directory.path().join("spare"), directory.path().join("x")).unwrap();
        fs::hard_link(&path, directory.path().join("spare.former")).unwrap();
        replace(&path, "spare", b"four").unwrap();
        assert_eq!(
            (fs::read(&path).unwrap(), fs::read(path.with_file_name("spare")).unwrap()),
            (b"four".into(), b"three".into())
        );
    }

    #[test]
    fn reserved_space_has_blocks_and_keeps_what_was_there() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("log");
        fs::write(&path, b"batch").unwrap();
        keep(&path, 1 << 20).unwrap();
        let metadata = fs::metadata(&path).unwrap();
        assert_eq!(metadata.len(), 1 << 20);
        assert!(metadata.blocks() * 512 >= 1 << 20, "{} blocks", metadata.blocks());
        let bytes = fs::read(&path).unwrap();
        assert!(bytes.starts_with(b"batch\0") && bytes[5..].iter().all(|byte| *byte == 0));
    }

    #[test]
    fn a_small_disk_has_small_slots() {
        let directory = tempfile::tempdir().unwrap();
        let usual = slot(directory.path(), 0);
        assert!((MIN_SLOT..=SLOT).contains(&usual));
        // Nothing is known about this disk, so no free space is counted. The slots keep the space that the files have
        // already.
        assert_eq!(slot(Path::new("/nonexistent"), 4 * SLOT), SLOT);
        assert_eq!(slot(Path::new("/nonexistent"), 0), MIN_SLOT);
    }
}
