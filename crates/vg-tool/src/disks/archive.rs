//! The archive: text files with a group's metadata before each change, for `vgcfgrestore`.

use std::fs;
use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime};

use lvm2_format::Vg;
use lvm2_format::vg::to_file;
use nix::sys::statvfs::statvfs;

use crate::args::conf::Conf;
use crate::args::host::Host;
use crate::args::say::error;
use crate::args::stop::Result;
use crate::disks::backup::write_file;

/// The most bytes that a clustered group has in the archive. Each file has the whole group, and the more guests there are,
/// the more often it changes.
const MAX_ARCHIVE_BYTES: u64 = 64 << 20;

/// Saves the metadata of a group in the archive, before the group is changed.
///
/// # Errors
/// The archive file cannot be written, so the group must not be changed. A full disk does not stop a clustered group,
/// whose lost copies must be rebuilt all the same.
pub fn archive(conf: &Conf, host: &Host, vg: &Vg) -> Result<()> {
    if !conf.flag("backup", "archive", true) {
        return Ok(());
    }
    let dir = conf.archive_dir();
    let mut kept = files(&dir, &vg.name);
    let index = kept.last().map_or(0, |(index, _)| index + 1);
    // The file's name ends with a random number of 31 bits.
    let random = Host::new_id()?;
    let unique = u32::from_le_bytes(random.as_bytes()[..4].try_into().unwrap_or_default()) & 0x7fff_ffff;
    let description = format!("Created *before* executing '{}'", host.command);
    let text = to_file(vg, &host.origin(&description));
    // Old files go first, because they may have filled the disk.
    let room = if vg.is_clustered() { MAX_ARCHIVE_BYTES.saturating_sub(text.len() as u64) } else { u64::MAX };
    expire(conf, &mut kept, room);
    let written = write_file(&dir, &format!("{}_{index:05}-{unique}.vg", vg.name), &text);
    let is_full =
        || statvfs(&dir).is_ok_and(|disk| disk.blocks_available() * disk.fragment_size() <= text.len() as u64);
    match written {
        Err(stop) if vg.is_clustered() && is_full() => {
            error(format_args!("WARNING: The former metadata is NOT archived: {}", stop.message));
            Ok(())
        }
        written => written,
    }
}

/// The group's archive files, oldest first, with their numbers.
#[must_use]
pub fn files(dir: &Path, vg: &str) -> Vec<(u64, PathBuf)> {
    let Ok(entries) = fs::read_dir(dir) else { return Vec::new() };
    let mut found: Vec<(u64, PathBuf)> = entries
        .filter_map(|entry| {
            let name = entry.ok()?.file_name().into_string().ok()?;
            let rest = name.strip_prefix(vg)?.strip_prefix('_')?.strip_suffix(".vg")?;
            let (index, unique) = rest.split_once('-')?;
            if !unique.bytes().all(|byte| byte.is_ascii_digit()) {
                return None;
            }
            Some((index.parse().ok()?, dir.join(&name)))
        })
        .collect();
    found.sort();
    found
}

/// Removes files that are older than `backup/retain_days`, and the oldest ones beyond `room` bytes. But keeps the newest
/// `backup/retain_min`.
fn expire(conf: &Conf, kept: &mut Vec<(u64, PathBuf)>, room: u64) {
    let min = conf.number("backup", "retain_min").and_then(|min| usize::try_from(min).ok()).unwrap_or(10);
    let days = conf.number("backup", "retain_days").and_then(|days| u64::try_from(days).ok()).unwrap_or(30);
    let limit = SystemTime::now().checked_sub(Duration::from_secs(days.saturating_mul(86_400)));
    let mut bytes = 0;
    // The file that is about to be written is the newest.
    for (newer_files, (_, path)) in (1..).zip(kept.drain(..).rev()) {
        let Ok(file) = fs::metadata(&path) else { continue };
        bytes += file.len();
        let is_expired = match (file.modified(), limit) {
            (Ok(modified), Some(limit)) => modified < limit,
            _ => false,
        };
        if newer_files >= min && (bytes > room || is_expired) {
            let _ = fs::remove_file(&path);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn archive_files_are_those_of_the_group_alone() {
        let dir = tempfile::tempdir().unwrap();
        for name in ["v_00000-1.vg", "v_00002-7.vg", "v_00001-9.vg", "v_w_00009-1.vg", "v_x.vg", ".v_00003-1.vg"] {
            fs::write(dir.path().join(name), "").unwrap();
        }
        let found: Vec<u64> = files(dir.path(), "v").into_iter().map(|(index, _)| index).collect();
        assert_eq!(found, [0, 1, 2]);
    }

    #[test]
    fn only_old_files_beyond_the_minimum_expire() {
        let dir = tempfile::tempdir().unwrap();
        for index in 0..5 {
            fs::write(dir.path().join(format!("v_{index:05}-1.vg")), "x").unwrap();
        }
        let young = Conf::from_text("backup { retain_min = 2 retain_days = 1 }");
        expire(&young, &mut files(dir.path(), "v"), u64::MAX);
        assert_eq!(files(dir.path(), "v").len(), 5);
        expire(&young, &mut files(dir.path(), "v"), 3);
        assert_eq!(files(dir.path(), "v").len(), 3);
        let old = Conf::from_text("backup { retain_min = 2 retain_days = 0 }");
        expire(&old, &mut files(dir.path(), "v"), u64::MAX);
        let left: Vec<u64> = files(dir.path(), "v").into_iter().map(|(index, _)| index).collect();
        assert_eq!(left, [4], "with the next one that makes two");
    }
}
