//! Watches the disk of the state directory. Warns people long before it is full, and decides whether the daemon tries a
//! failed write again.

use std::fs;
use std::io;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::time::Duration;

use cluster_engine::ms;
use nines_cli::log;
use nines_proto::ctl::{Note, NoteKind};
use nix::libc::{EDQUOT, ENOSPC, EROFS};
use nix::sys::statvfs::statvfs;

/// The pause between two checks of the free space.
const LOOK_MS: u64 = 10_000;

#[derive(Debug)]
pub struct Disk {
    directory: PathBuf,
    next_look: u64,
    /// If the disk is nearly full: a text about the shortage, and the command that finds the largest users.
    short: Option<(String, &'static str)>,
    /// After a failed write: the error, and when the cluster last counted this host as a member. The daemon ends when
    /// that time is too long ago.
    stuck: Option<(String, u64)>,
    read_only: bool,
}

/// Whether the disk is short of space or of inodes: less than a tenth is free, and also less than `few`. `few` is an
/// amount that one faulty program can use up in minutes.
fn short_of(free: u64, all: u64, few: u64) -> bool {
    all > 0 && free < all / 10 && free < few
}

impl Disk {
    #[must_use]
    pub fn new(directory: &Path) -> Self {
        let directory = fs::canonicalize(directory).unwrap_or_else(|_| directory.into());
        Self { directory, next_look: 0, short: None, stuck: None, read_only: false }
    }

    /// Checks the free space from time to time. The main loop calls this in every turn.
    pub fn look(&mut self, now: u64) {
        if now < self.next_look {
            return;
        }
        self.next_look = now + LOOK_MS;
        let Ok(disk) = statvfs(&self.directory) else { return };
        let unit = disk.fragment_size();
        let (free, all) = (disk.blocks_available() * unit, disk.blocks() * unit);
        let what = if short_of(free, all, 1 << 30) {
            Some((format!("{} MiB of {} MiB are free", free >> 20, all >> 20), "du -xah"))
        } else if short_of(disk.files_available(), disk.files(), 10_000) {
            Some((format!("it has room for only {} more files", disk.files_available()), "du -x --inodes"))
        } else {
            None
        };
        if let Some((what, _)) = what.as_ref().filter(|_| self.short.is_none()) {
            log(format_args!("{}: its disk is nearly full: {what}", self.directory.display()));
        }
        self.short = what;
    }

    /// Takes the result of a write, and returns whether to retry it. `carried` says whether the cluster still counts
    /// this host as a member. If it has not done so for the time `stall`, the daemon must exit, so that the other nodes
    /// can fence the host.
    pub fn written(&mut self, result: &anyhow::Result<()>, now: u64, carried: bool, stall: Duration) -> bool {
        let Err(error) = result else {
            if self.stuck.take().is_some() {
                log(format_args!("{}: can be written again", self.directory.display()));
            }
            return false;
        };
        let code = error.chain().find_map(|cause| cause.downcast_ref::<io::Error>()).and_then(io::Error::raw_os_error);
        if !matches!(code, Some(ENOSPC | EDQUOT | EROFS)) {
            return false;
        }
        self.read_only = code == Some(EROFS);
        let text = format!("{error:#}");
        if self.stuck.is_none() {
            log(format_args!("{text}: this node does not vote until its log can be written; its locks stay"));
        }
        let since = self.stuck.as_ref().map_or(now, |(_, since)| *since);
        let since = if carried { now } else { since };
        self.stuck = Some((text, since));
        now < since + ms(stall)
    }

    /// The mount point of the disk, for the command that [`Self::notes`] suggests.
    fn root(&self) -> &Path {
        let device = |path: &Path| fs::metadata(path).map(|metadata| metadata.dev()).ok();
        let own = device(&self.directory);
        self.directory.ancestors().take_while(|path| device(path) == own).last().unwrap_or(&self.directory)
    }

    /// What is wrong with the disk, and which command helps.
    pub fn notes(&self) -> Vec<Note> {
        let (name, root) = (self.directory.display(), self.root().display());
        let (what, command) = match (&self.stuck, &self.short) {
            (Some((why, _)), short) => {
                let finds = short.as_ref().map_or("du -xah", |(_, finds)| finds);
                let command = if self.read_only {
                    format!("dmesg | tail; mount -o remount,rw {root}")
                } else {
                    format!("{finds} {root} | sort -h | tail")
                };
                (format!("this node does not vote, because its log cannot be written: {why}"), command)
            }
            (None, Some((what, finds))) => (
                format!("the disk of {name} is nearly full: {what}; cluster-join itself has reserved space"),
                format!("{finds} {root} | sort -h | tail"),
            ),
            (None, None) => return Vec::new(),
        };
        vec![Note::new(NoteKind::Disk, what).with(command)]
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn failed(code: i32) -> anyhow::Result<()> {
        Err(anyhow::Error::from(io::Error::from_raw_os_error(code)).context("log-1"))
    }

    #[test]
    fn a_full_disk_is_waited_for_while_the_others_go_on_with_this_host() {
        let mut disk = Disk::new(Path::new("/tmp"));
        let stall = Duration::from_secs(10);
        for (now, code) in [(0, ENOSPC), (1_000_000, EDQUOT), (2_000_000, EROFS)] {
            assert!(disk.written(&failed(code), now, true, stall));
        }
        assert!(disk.notes()[0].command.as_ref().unwrap().contains("remount,rw"));
        // From now on the cluster no longer counts this host as a member. The other nodes can fence it only after this
        // daemon has ended.
        assert!(disk.written(&failed(ENOSPC), 2_009_999, false, stall));
        assert!(!disk.written(&failed(ENOSPC), 2_010_000, false, stall));
        assert!(!disk.written(&Ok(()), 2_010_001, false, stall));
    }

    #[test]
    fn a_disk_that_fails_is_not_waited_for() {
        let mut disk = Disk::new(Path::new("/tmp"));
        assert!(!disk.written(&failed(nix::libc::EIO), 0, true, Duration::from_secs(10)));
    }

    #[test]
    fn a_disk_is_short_of_space_when_little_is_left_of_it_and_little_at_all() {
        assert!(short_of(50, 1000, 100) && !short_of(500, 1000, 600) && !short_of(5000, 100_000, 100));
        assert!(!short_of(0, 0, 100), "a file system that does not count its files");
    }
}
