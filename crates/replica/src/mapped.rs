//! Remembers which disks a device-mapper device was created on. The table has only device numbers, and a replacement
//! disk at the same address gets the same numbers. vg-tool writes a note for each device with extents, and vg-keeper
//! for the devices of other programs. A note is a file named after the device's uuid. It has a line for each disk, with
//! the disk's name in sysfs and its identity.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io;
use std::path::{Path, PathBuf};

use lvm2_format::Identity;
use nines_sys::file::open_lock_directory;
use nix::fcntl::{Flock, FlockArg};

/// The folder of the notes. It is in memory, so a reboot removes the notes together with the devices.
pub const FOLDER: &str = "/run/lvm/mapped";
const HELD: &str = "held-";

/// The identities of disks, by their names in sysfs, such as `etherd!e0.1`.
pub type Disks = BTreeMap<String, Identity>;

/// Reads the disks of the device with this uuid from its note. Empty: the disks are not known.
#[must_use]
pub fn read(uuid: &str) -> Disks {
    parse(&fs::read_to_string(Path::new(FOLDER).join(uuid)).unwrap_or_default())
}

/// Replaces the note of a device. If `disks` is empty, removes the note.
///
/// # Errors
/// The folder cannot be written.
pub fn write(uuid: &str, disks: &Disks) -> io::Result<()> {
    let path = Path::new(FOLDER).join(uuid);
    if disks.is_empty() {
        return remove_if_there(&path);
    }
    // This runs for each volume that is activated, so it saves system calls: nothing in memory needs a flush.
    let new = Path::new(FOLDER).join(format!(".{uuid}.{}", std::process::id()));
    if fs::write(&new, text(disks)).is_err() {
        // This makes the folder.
        let _folder = open_lock_directory(Path::new(FOLDER))?;
        fs::write(&new, text(disks))?;
    }
    fs::rename(&new, path)
}

/// Takes a lock that blocks [`hold`] until the result is dropped. vg-keeper holds it while it replaces a table.
///
/// # Errors
/// The folder cannot be made.
pub fn lock() -> io::Result<Flock<File>> {
    Flock::lock(open_lock_directory(Path::new(FOLDER))?, FlockArg::LockExclusive).map_err(|(_, errno)| errno.into())
}

/// Marks a device that vg-tool suspends to change its extents. No other program may resume it or save its table.
///
/// # Errors
/// The folder cannot be written.
pub fn hold(uuid: &str) -> io::Result<()> {
    let _lock = lock()?;
    File::create(mark(uuid)).map(drop)
}

/// Removes the mark of [`hold`], if there is one.
///
/// # Errors
/// The folder cannot be written.
pub fn release(uuid: &str) -> io::Result<()> {
    remove_if_there(&mark(uuid))
}

fn remove_if_there(file: &Path) -> io::Result<()> {
    fs::remove_file(file).or_else(|error| if file.exists() { Err(error) } else { Ok(()) })
}

/// The uuids of the devices that have the mark of [`hold`].
#[must_use]
pub fn held() -> Vec<String> {
    let names = fs::read_dir(FOLDER).into_iter().flatten().flatten().map(|entry| entry.file_name());
    names.filter_map(|name| Some(name.to_str()?.strip_prefix(HELD)?.to_owned())).collect()
}

fn mark(uuid: &str) -> PathBuf {
    Path::new(FOLDER).join(format!("{HELD}{uuid}"))
}

fn text(disks: &Disks) -> String {
    disks.iter().map(|(name, identity)| format!("{name} {identity}\n")).collect()
}

fn parse(text: &str) -> Disks {
    let disk = |line: &str| {
        let (name, identity) = line.strip_suffix('\n')?.split_once(' ')?;
        Some((name.to_owned(), identity.parse().ok()?))
    };
    text.split_inclusive('\n').filter_map(disk).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_note_reads_back_and_a_cut_line_names_no_disk() {
        let note = "etherd!e0.1 fZWnQj-3giP-9JNe-xyTJ-iXgK-3sfI-eG5yoN+aB3dE5gH\n";
        assert_eq!(text(&parse(note)), note);
        assert!((0..note.len()).all(|end| parse(&note[..end]).is_empty()));
    }
}
