//! Runs `restic mount`, which shows the files of a backup in a folder through FUSE. A restore reads single pieces from
//! there.

use std::fs::{self, File};
use std::io::{self, Read};
use std::os::fd::AsFd;
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::sync::mpsc;
use std::thread;
use std::time::Instant;

use anyhow::ensure;
use nines_cli::log;
use nines_sys::poll::poll_until;
use nix::fcntl::OFlag;
use nix::poll::{PollFd, PollFlags};

use crate::WATCH_INTERVAL;
use crate::catalog::Stored;
use crate::restic::{Failed, Job, Restic};
use crate::view::unmount;

/// How many pieces a restore fetches at once. restic needs at least three round trips for each.
pub(crate) const PARALLEL: usize = 24;
/// restic's back ends for other sites. Each has five connections by default.
const BACK_ENDS: [&str; 8] = ["azure", "b2", "gs", "rclone", "rest", "s3", "sftp", "swift"];

/// The first mount has failed.
#[derive(Debug, thiserror::Error)]
#[error("restic cannot mount the repository; that needs root, and: apt-get install fuse3")]
pub struct NoMount;

impl NoMount {
    /// Marks the error of that mount, unless restic has not come as far as mounting.
    pub(crate) fn explain(error: anyhow::Error) -> anyhow::Error {
        if error.downcast_ref().is_some_and(|failed: &Failed| failed.cannot_open) { error } else { error.context(Self) }
    }
}

/// A running `restic mount`. A read in it waits for restic, and notices no signal. So only other threads read there.
/// Dropping the value ends their reads.
pub(crate) struct Mount<'a> {
    pub job: Job<'a>,
    folder: &'a Path,
    /// The backup's own folder.
    pub top: PathBuf,
}

impl<'a> Mount<'a> {
    /// Mounts the repository at `folder`, for the backup `stored`. The name of `folder` must be unique, and have no
    /// blank.
    pub fn new(restic: &'a Restic<'a>, stored: &Stored, folder: &'a Path) -> anyhow::Result<Self> {
        let started = Self::start(restic, stored, folder);
        let has_option_twice =
            started.as_ref().err().and_then(Failed::of).is_some_and(|failed| failed.has_option_twice);
        if !has_option_twice || restic.has_own_connections.get() {
            return started;
        }
        restic.has_own_connections.set(true);
        log(format_args!(
            "restic refuses an option that is set twice; trying again with restic's own number of connections"
        ));
        Self::start(restic, stored, folder)
    }

    fn start(restic: &'a Restic<'a>, stored: &Stored, folder: &'a Path) -> anyhow::Result<Self> {
        fs::create_dir_all(folder)?;
        // The mount names backups by short ids, which may occur twice in a repository.
        let only = format!("--tag=serial={}", stored.serial());
        let mut command = restic.command(&["mount", "--quiet", "--no-lock", &only]);
        if !restic.has_own_connections.get() {
            command.args(BACK_ENDS.map(|name| format!("--option={name}.connections={PARALLEL}")));
        }
        let job = restic.start(command.arg(folder).stdout(Stdio::null()))?;
        let mut mount = Self { job, folder, top: folder.join(format!("ids/{:.8}", stored.id)) };

        // Wait until the table of mounts has the folder.
        let name = format!("/{} ", folder.file_name().unwrap_or_default().display());
        loop {
            let mut table = File::open("/proc/self/mounts")?;
            let mut text = Vec::new();
            table.read_to_end(&mut text)?;
            if String::from_utf8_lossy(&text).contains(&name) {
                return Ok(mount);
            }
            ensure!(!mount.job.is_done()?, "restic mount has ended unexpectedly");
            poll_until(&mut [PollFd::new(table.as_fd(), PollFlags::POLLPRI)], Some(Instant::now() + WATCH_INTERVAL))?;
        }
    }

    /// Runs `read` in a thread, with the backup's folder as its argument, and waits for the result.
    pub fn ask<T: Send + 'static>(&mut self, read: impl FnOnce(&Path) -> T + Send + 'static) -> anyhow::Result<T> {
        let top = self.top.clone();
        let (tell, result) = mpsc::channel();
        thread::Builder::new().spawn(move || {
            let answer = read(&top);
            let _ = tell.send(answer);
        })?;
        self.next(&result)
    }

    /// Waits for a thread that reads there.
    pub fn next<T>(&mut self, results: &mpsc::Receiver<T>) -> anyhow::Result<T> {
        loop {
            if self.job.has_lost_ssh() {
                // All reads fail then.
                self.job.stop();
            } else {
                ensure!(!self.job.is_done()?, "restic mount has ended unexpectedly");
            }
            if let Ok(result) = results.recv_timeout(WATCH_INTERVAL) {
                return Ok(result);
            }
        }
    }
}

impl Drop for Mount<'_> {
    fn drop(&mut self) {
        self.job.stop();
        unmount(self.folder);
    }
}

/// Opens a file without the page cache, so that a guest's data does not push the host's own out of it.
pub(crate) fn open(path: &Path) -> io::Result<File> {
    File::options().read(true).custom_flags(OFlag::O_DIRECT.bits()).open(path)
}
