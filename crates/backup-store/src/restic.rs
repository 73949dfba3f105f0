//! Runs restic 0.14 or later as a child process, logs its messages, and ends it if it makes no progress or the work is
//! called off. Secrets reach restic only in its environment, never on its command line.

use std::cell::Cell;
use std::collections::BTreeMap;
use std::ffi::{OsStr, OsString};
use std::io::{self, Read};
use std::os::fd::AsFd;
use std::process::{ChildStderr, Command, Stdio};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::sync::mpsc::{self, Receiver};
use std::time::{Duration, Instant};

use anyhow::{Context, bail, ensure};
use nines_cli::{clean, each_line, log};
use nines_sys::group::Group;
use nines_sys::poll::{Polling, poll_until};
use nines_sys::proc::die_with_parent;
use nix::poll::{PollFd, PollFlags};
use nix::sys::signal::Signal;
use nix::sys::statvfs::statvfs;

pub use crate::failed::Failed;
use crate::settings::{FILE, Settings};
use crate::terminal::Terminal;
use crate::{WATCH_INTERVAL, Watch};

/// restic makes progress if it reads or writes this many bytes. Renewing its lock takes fewer.
const PROGRESS_BYTES: u64 = 1 << 20;
/// How long restic has to remove its lock.
const EXIT_TIMEOUT: Duration = Duration::from_secs(3);
/// Go collects its garbage early from here on. Domain 0 is small.
const MEMORY_LIMIT: &str = "600MiB";
/// Version 0.14 tries each read of such a file for a minute, so a salvage would take days.
const MISSING_FILE_ADVICE: &str =
    "the repository lacks a file: if that is gone for good, stop this, and first run: restic rebuild-index";

/// How to run restic for one repository.
pub struct Restic<'a> {
    pub environment: BTreeMap<OsString, OsString>,
    /// Reads only what a new machine would have. restic's cache hides damage in the repository's folders and indexes.
    /// And version 0.14 takes damage in its cache for the repository's.
    pub skips_cache: Cell<bool>,
    /// `restic` is a script that chooses the number of connections itself.
    pub(crate) has_own_connections: Cell<bool>,
    /// How long restic may make no progress: the setting STALL.
    stall: Duration,
    watch: Watch<'a>,
}

/// Leaves the secrets out.
impl std::fmt::Debug for Restic<'_> {
    fn fmt(&self, out: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        out.write_str("restic")
    }
}

impl<'a> Restic<'a> {
    /// # Errors
    /// The settings name no repository or no password.
    pub fn new(settings: &Settings, watch: Watch<'a>) -> anyhow::Result<Self> {
        ensure!(settings.has_repository(), "set RESTIC_REPOSITORY in {FILE}: see domu-backup(8)");
        let has_password =
            ["", "_FILE", "_COMMAND"].iter().any(|it| settings.get(&format!("RESTIC_PASSWORD{it}")).is_some());
        ensure!(has_password, "set RESTIC_PASSWORD_FILE beside RESTIC_REPOSITORY: see domu-backup(8)");
        let mut environment = settings.for_restic()?;
        environment.entry("GOMEMLIMIT".into()).or_insert(MEMORY_LIMIT.into());
        Ok(Self {
            environment,
            skips_cache: false.into(),
            has_own_connections: false.into(),
            stall: settings.stall()?,
            watch,
        })
    }

    /// The free bytes of a repository that is a folder of this host.
    #[must_use]
    pub fn room(&self) -> Option<u64> {
        let space = statvfs(self.environment.get(OsStr::new("RESTIC_REPOSITORY"))?.as_os_str()).ok()?;
        Some(space.blocks_free().saturating_mul(space.fragment_size()))
    }

    /// Pauses because the repository has been out of reach `since` then. Gives up after the time of a stall.
    pub(crate) fn await_next_try(&self, since: Instant, pause: Duration) -> anyhow::Result<()> {
        (self.watch)()?;
        let left = self.stall.checked_sub(since.elapsed()).context("the repository stays out of reach")?;
        log(format_args!("the repository is out of reach; waiting for it, for {} s more", left.as_secs()));
        let polling = Polling::new(pause, WATCH_INTERVAL);
        while polling.again() {
            (self.watch)()?;
        }
        Ok(())
    }

    /// Runs `read` once more without restic's cache, if that may be why it has failed.
    ///
    /// # Errors
    /// Those of `read`.
    pub fn retry_uncached<T>(&self, mut read: impl FnMut() -> anyhow::Result<T>) -> anyhow::Result<T> {
        let error = match read() {
            Ok(value) => return Ok(value),
            Err(error) => error,
        };
        let has_opened = Failed::of(&error).is_some_and(|failed| !failed.cannot_open && !failed.has_wrong_password);
        if !has_opened || (self.watch)().is_err() || self.skips_cache.get() {
            return Err(error);
        }
        self.skips_cache.set(true);
        log(format_args!("trying again without restic's cache"));
        read()
    }

    pub fn command(&self, arguments: &[impl AsRef<OsStr>]) -> Command {
        let mut command = Command::new("restic");
        command.args(arguments);
        if self.skips_cache.get() {
            command.arg("--no-cache");
        }
        command.envs(&self.environment).stdin(Stdio::null()).stdout(Stdio::piped());
        command
    }

    /// # Errors
    /// restic is not installed.
    pub fn start(&'a self, command: &mut Command) -> anyhow::Result<Job<'a>> {
        let verb = command.get_args().next().unwrap_or_default().to_string_lossy().into_owned();
        // After SIGINT it could still save what it has of a backup.
        let signal = if verb == "backup" { Signal::SIGKILL } else { Signal::SIGINT };
        let terminal = Terminal::find();
        let started = Group::start(die_with_parent(command.stderr(Stdio::piped()), signal));
        let mut group = started.context("cannot run restic (apt-get install restic)")?;

        let messages = group.leader.stderr.take().context("restic")?;
        let (tell, causes) = mpsc::channel();
        let has_lost_ssh = Arc::new(AtomicBool::new(false));
        let lost = Arc::clone(&has_lost_ssh);
        std::thread::spawn(move || {
            let failed = follow_messages(messages, &lost);
            let _ = tell.send(failed);
        });

        let last_check = Instant::now();
        Ok(Job {
            restic: self,
            verb,
            group,
            terminal,
            causes,
            has_lost_ssh,
            traffic: 0,
            last_progress: last_check,
            last_check,
            unreadable: Vec::new(),
        })
    }

    /// Runs restic to its end, and returns what it has printed.
    ///
    /// # Errors
    /// [`Failed`], or it was ended.
    pub fn run(&self, arguments: &[impl AsRef<OsStr>]) -> anyhow::Result<Vec<u8>> {
        self.start(&mut self.command(arguments))?.output()
    }

    /// Reads a file of a snapshot, or a folder as a tar archive. The repository may be locked or read-only.
    ///
    /// # Errors
    /// As [`Self::start`].
    pub fn dump(&'a self, snapshot: &str, name: &str) -> anyhow::Result<Job<'a>> {
        self.start(&mut self.command(&["dump", "--quiet", "--no-lock", snapshot, &format!("/{name}")]))
    }
}

/// Logs restic's messages until they end, and returns what they say about a failure.
fn follow_messages(messages: ChildStderr, has_lost_ssh: &AtomicBool) -> Failed {
    let mut failed = Failed::default();
    let mut has_advised = false;
    each_line(messages, |line| {
        log(format_args!("restic: {}", clean(line)));
        let line = line.to_lowercase();
        if line.contains("connection lost") || line.contains("ssh command exited") {
            has_lost_ssh.store(true, Relaxed);
        }
        let is_missing = ["no such file", "does not exist", "no such object"].iter().any(|text| line.contains(text));
        if line.contains("load(<data/") && is_missing && !has_advised {
            has_advised = true;
            log(format_args!("{MISSING_FILE_ADVICE}"));
        }
        failed.note(&line);
    });
    failed
}

/// A restic that runs. Dropping the value ends it.
#[derive(Debug)]
pub struct Job<'a> {
    restic: &'a Restic<'a>,
    verb: String,
    group: Group,
    terminal: Option<Terminal>,
    causes: Receiver<Failed>,
    has_lost_ssh: Arc<AtomicBool>,
    /// How many bytes it had read and written at its last progress.
    traffic: u64,
    last_progress: Instant,
    last_check: Instant,
    /// The short ids of the snapshots that it has skipped, once it has ended well. Its exit status does not tell of them.
    pub(crate) unreadable: Vec<String>,
}

impl Job<'_> {
    #[must_use]
    pub fn id(&self) -> u32 {
        self.group.leader.id()
    }

    /// restic never starts its ssh again, but may go on trying for minutes.
    pub(crate) fn has_lost_ssh(&self) -> bool {
        self.has_lost_ssh.load(Relaxed)
    }

    /// Whether restic has ended successfully. Does not wait.
    ///
    /// # Errors
    /// [`Failed`], or it makes no progress, or the watch has ended the work.
    pub fn is_done(&mut self) -> anyhow::Result<bool> {
        let Some(status) = self.group.leader.try_wait()? else {
            self.check()?;
            return Ok(false);
        };
        let failed = self.causes.recv_timeout(EXIT_TIMEOUT).unwrap_or_default();
        if status.success() && !failed.cannot_list {
            self.unreadable.extend(failed.unreadable);
            return Ok(true);
        }
        bail!(Failed { verb: self.verb.clone(), is_partial: status.code() == Some(3), ..failed })
    }

    /// Waits until restic has ended.
    ///
    /// # Errors
    /// As [`Self::is_done`].
    pub fn finish(&mut self) -> anyhow::Result<()> {
        while !self.is_done()? {
            is_readable(&self.group, WATCH_INTERVAL)?;
        }
        Ok(())
    }

    /// All that it prints until its end.
    pub(crate) fn output(&mut self) -> anyhow::Result<Vec<u8>> {
        let mut output = Vec::new();
        self.read_to_end(&mut output)
            .map_err(|error| error.downcast::<Failed>().map_or_else(anyhow::Error::from, Into::into))?;
        Ok(output)
    }

    /// Ends restic. After this it does nothing any more, even if it still waits for a file.
    pub fn stop(&mut self) {
        if !matches!(self.group.leader.try_wait(), Ok(None)) {
            return;
        }
        // Only SIGINT makes version 0.14 remove its lock, and it needs its ssh for that. A reader has no lock.
        if !["dump", "mount"].contains(&self.verb.as_str()) {
            let _ = nix::sys::signal::kill(nix::unistd::Pid::from_raw(self.id().cast_signed()), Signal::SIGINT);
            let _ = is_readable(&self.group, EXIT_TIMEOUT);
        }
        self.group.signal(Signal::SIGKILL);
    }

    fn check(&mut self) -> anyhow::Result<()> {
        (self.restic.watch)()?;
        if self.last_check.elapsed() < WATCH_INTERVAL {
            return Ok(());
        }
        self.last_check = Instant::now();
        self.take_terminal();

        let moved = traffic(&self.id().to_string());
        if moved.is_none_or(|moved| moved.abs_diff(self.traffic) >= PROGRESS_BYTES) {
            self.traffic = moved.unwrap_or(0);
            self.last_progress = self.last_check;
        }
        let stall = self.restic.stall;
        ensure!(
            self.last_progress.elapsed() < stall,
            "restic {} has made no progress for {} s",
            self.verb,
            stall.as_secs()
        );
        Ok(())
    }

    fn take_terminal(&self) {
        if let Some(terminal) = &self.terminal {
            terminal.take_from(self.id());
        }
    }

    fn next_output(&mut self, buffer: &mut [u8]) -> anyhow::Result<usize> {
        loop {
            let output = self.group.leader.stdout.as_mut().context("restic")?;
            if is_readable(output, WATCH_INTERVAL)? {
                let length = output.read(buffer)?;
                self.last_progress = Instant::now();
                self.take_terminal();
                if length == 0 && !buffer.is_empty() {
                    self.finish()?;
                }
                return Ok(length);
            }
            self.check()?;
        }
    }
}

/// Its standard output. That ends with an error if restic fails, so that nobody takes the backup for damaged.
impl Read for Job<'_> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        self.next_output(buffer)
            .map_err(|error| error.downcast::<Failed>().map_or_else(io::Error::other, io::Error::other))
    }
}

impl Drop for Job<'_> {
    fn drop(&mut self) {
        self.stop();
        // It may wait in the kernel for a dead NFS server.
        if is_readable(&self.group, EXIT_TIMEOUT).is_ok() {
            let _ = self.group.leader.try_wait();
        }
        self.take_terminal();
    }
}

/// The bytes that a process and its children have read and written: `restic` may be a script around the real one.
fn traffic(process: &str) -> Option<u64> {
    let counters = std::fs::read_to_string(format!("/proc/{process}/io")).ok()?;
    let children = std::fs::read_to_string(format!("/proc/{process}/task/{process}/children")).unwrap_or_default();
    let own = counters.lines().filter_map(|line| {
        let (_, count) = line.split_once("char: ")?;
        count.parse::<u64>().ok()
    });
    Some(own.chain(children.split_whitespace().filter_map(traffic)).sum())
}

/// Waits up to `limit` until `file` is readable, and returns whether it is.
///
/// # Errors
/// As poll(2).
pub fn is_readable(file: &impl AsFd, limit: Duration) -> io::Result<bool> {
    poll_until(&mut [PollFd::new(file.as_fd(), PollFlags::POLLIN)], Some(Instant::now() + limit))
}
