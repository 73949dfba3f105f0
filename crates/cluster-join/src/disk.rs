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

/// Says that a disk is nearly full.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Shortage {
    /// The free space, as text for a message.
    what: String,
    /// The command that finds the largest users.
    du_command: &'static str,
}

/// What the daemon knows about the disk of its state directory.
#[derive(Debug)]
pub struct Disk {
    directory: PathBuf,
    /// The mount point of the disk, for the command that [`Self::notes`] suggests.
    root: PathBuf,
    shortage: Option<Shortage>,
    /// Set from a failed write until the next successful one.
    failure: Option<WriteFailure>,
    /// The last write failed because the file system is mounted read-only.
    read_only: bool,
}

#[derive(Debug)]
struct WriteFailure {
    error: String,
    /// The time from which the timeout of [`Disk::failed`] counts, in milliseconds.
    since: u64,
}

/// Whether the disk is short of space or of inodes: less than a tenth is free, and also less than `few`. `few` is an
/// amount that one faulty program can use up in minutes.
fn short_of(free: u64, all: u64, few: u64) -> bool {
    all > 0 && free < all / 10 && free < few
}

impl Shortage {
    /// Checks the free space on the disk of `directory`. `None`: there is enough, or the disk cannot be asked.
    pub fn of(directory: &Path) -> Option<Self> {
        let disk = statvfs(directory).ok()?;
        let unit = disk.fragment_size();
        let free = disk.blocks_available() * unit;
        let all = disk.blocks() * unit;
        if short_of(free, all, 1 << 30) {
            let what = format!("{} MiB of {} MiB are free", free >> 20, all >> 20);
            return Some(Self { what, du_command: "du -xah" });
        }
        let what = format!("it has room for only {} more files", disk.files_available());
        if short_of(disk.files_available(), disk.files(), 10_000) {
            Some(Self { what, du_command: "du -x --inodes" })
        } else {
            None
        }
    }
}

impl Disk {
    #[must_use]
    pub fn new(directory: &Path) -> Self {
        let directory = fs::canonicalize(directory).unwrap_or_else(|_| directory.into());
        let device = |path: &Path| fs::metadata(path).map(|metadata| metadata.dev()).ok();
        let own = device(&directory);
        let root = directory.ancestors().take_while(|path| device(path) == own).last().unwrap_or(&directory).into();
        Self { directory, root, shortage: None, failure: None, read_only: false }
    }

    pub fn set_shortage(&mut self, shortage: Option<Shortage>) {
        if self.shortage.is_none()
            && let Some(Shortage { what, .. }) = &shortage
        {
            log(format_args!("{}: this directory's disk is nearly full: {what}", self.directory.display()));
        }
        self.shortage = shortage;
    }

    /// Whether the last write was refused.
    #[must_use]
    pub fn is_failing(&self) -> bool {
        self.failure.is_some()
    }

    /// Notes that a write has succeeded.
    pub fn written(&mut self) {
        if self.failure.is_some() {
            self.failure = None;
            log(format_args!("{}: can be written again", self.directory.display()));
        }
    }

    /// Returns whether to retry a write that has failed. `is_bearable` says whether the cluster works on while this
    /// node cannot write. If that has been false for `timeout`, the daemon must exit, so that the others can fence the
    /// host.
    pub fn failed(&mut self, error: &anyhow::Error, now: u64, is_bearable: bool, timeout: Duration) -> bool {
        let code = error.chain().find_map(|cause| cause.downcast_ref::<io::Error>()).and_then(io::Error::raw_os_error);
        if !matches!(code, Some(ENOSPC | EDQUOT | EROFS)) {
            return false;
        }
        self.read_only = code == Some(EROFS);
        let text = format!("{error:#}");
        if self.failure.is_none() {
            log(format_args!("{text}: this node does not vote until its log can be written; its locks stay"));
        }
        let since = match &self.failure {
            Some(failure) if !is_bearable => failure.since,
            _ => now,
        };
        self.failure = Some(WriteFailure { error: text, since });
        now < since + ms(timeout)
    }

    /// What is wrong with the disk, and which command helps.
    pub fn notes(&self) -> Vec<Note> {
        let name = self.directory.display();
        let root = self.root.display();
        let (what, command) = match (&self.failure, &self.shortage) {
            (Some(WriteFailure { error, .. }), shortage) => {
                let du_command = shortage.as_ref().map_or("du -xah", |shortage| shortage.du_command);
                let command = if self.read_only {
                    // The kernel may have found damage, which further writes would spread.
                    format!("dmesg | tail    # only if that shows no damage: mount -o remount,rw {root}")
                } else {
                    format!("{du_command} {root} | sort -h | tail")
                };
                (format!("this node does not vote, because its log cannot be written: {error}"), command)
            }
            (None, Some(Shortage { what, du_command })) => (
                format!("the disk of {name} is nearly full: {what}; cluster-join itself has reserved space"),
                format!("{du_command} {root} | sort -h | tail"),
            ),
            (None, None) => return Vec::new(),
        };
        vec![Note::new(NoteKind::Disk, what).with(command)]
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn failed(code: i32) -> anyhow::Error {
        anyhow::Error::from(io::Error::from_raw_os_error(code)).context("log-1")
    }

    #[test]
    fn a_full_disk_is_waited_for_while_the_others_go_on_with_this_host() {
        let mut disk = Disk::new(Path::new("/tmp"));
        let timeout = Duration::from_secs(10);
        for (now, code) in [(0, ENOSPC), (1_000_000, EDQUOT), (2_000_000, EROFS)] {
            assert!(disk.failed(&failed(code), now, true, timeout));
        }
        assert!(disk.notes()[0].command.as_ref().unwrap().contains("remount,rw"));
        // From now on the cluster no longer counts this host as a member. The other nodes can fence it only after this
        // daemon has ended.
        assert!(disk.failed(&failed(ENOSPC), 2_009_999, false, timeout));
        assert!(!disk.failed(&failed(ENOSPC), 2_010_000, false, timeout));
        disk.written();
        assert_eq!(disk.notes(), []);
    }

    #[test]
    fn a_disk_that_fails_is_not_waited_for() {
        let mut disk = Disk::new(Path::new("/tmp"));
        assert!(!disk.failed(&failed(nix::libc::EIO), 0, true, Duration::from_secs(10)));
    }

    #[test]
    fn a_disk_is_short_of_space_when_little_is_left_of_it_and_little_at_all() {
        assert!(short_of(50, 1000, 100) && !short_of(500, 1000, 600) && !short_of(5000, 100_000, 100));
        assert!(!short_of(0, 0, 100), "a file system that does not count its files");
    }
}
