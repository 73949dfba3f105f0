//! Marks the disks that take long to fail a read of their label, as a dying hard disk does. Every vg-tool command reads
//! all labels, so without the mark all commands would wait for that disk.
//!
//! The program that meets such a read creates a file for the disk, called its note. While the note is fresh, other
//! programs treat the disk as unreadable without reading it. Only vg-keeper keeps trying the disk, without holding a
//! lock. It renews the note until a read succeeds or fails at once.

use std::fs;
use std::os::unix::ffi::OsStrExt;
use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime};

use crate::KeeperLock;
use crate::slow::{NOTE_LIFETIME, name};

const FOLDER: &str = "/run/lvm/dying";
/// A failure that takes this long is worth avoiding.
pub const SLOW_FAILURE_THRESHOLD: Duration = Duration::from_secs(1);

/// The path of the note for this device node.
fn file(device: &Path) -> Option<PathBuf> {
    Some(Path::new(FOLDER).join(name(&nines_sys::blk::sysfs_of(device)?)?))
}

/// Notes that a read of the label of `device` has failed after the time `took`. Without the note, commands only take longer.
pub fn note_failure(device: &Path, took: Duration) {
    if took < SLOW_FAILURE_THRESHOLD || !KeeperLock::is_running() || fs::create_dir_all(FOLDER).is_err() {
        return;
    }
    if let Some(file) = file(device) {
        let _ = fs::write(file, device.as_os_str().as_bytes());
    }
}

/// Whether the device has a fresh note, and so should not be read.
#[must_use]
pub fn is_noted(device: &Path) -> bool {
    let age = || fs::metadata(file(device)?).ok()?.modified().ok()?.elapsed().ok();
    Path::new(FOLDER).exists() && age().is_some_and(|age| age < NOTE_LIFETIME)
}

/// Keeps all notes fresh, and returns their devices. The note of a disk that is gone is removed.
#[must_use]
pub fn renew() -> Vec<PathBuf> {
    fs::read_dir(FOLDER).into_iter().flatten().flatten().filter_map(|entry| renew_note(&entry.path())).collect()
}

fn renew_note(note: &Path) -> Option<PathBuf> {
    let text = fs::read_to_string(note).ok()?;
    if text.is_empty() {
        return None;
    }
    let device = PathBuf::from(text);
    if file(&device).as_deref() != Some(note) {
        let _ = fs::remove_file(note);
        return None;
    }
    fs::File::open(note).and_then(|file| file.set_modified(SystemTime::now())).ok()?;
    Some(device)
}

/// Removes the device's note.
pub fn forget(device: &Path) {
    if let Some(file) = file(device) {
        // A note that stays is tried again.
        let _ = fs::remove_file(file);
    }
}
