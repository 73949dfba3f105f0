//! This host's records of the domains that it runs, in `/run/xen-domctl`. They let separate commands and daemons work
//! together. The main files of a domain are:
//!
//! - its **note**, `NAME.cfg`: the configuration that it runs with;
//! - its **guard**, `NAME.lock`: a lock that lets only one command at a time work on the domain;
//! - **marks**, such as `NAME.paused`: small files that each record one state, see [`Mark`].

use std::fs::{self, DirBuilder, File, OpenOptions};
use std::io::{self, Read, Write};
use std::os::fd::{AsFd, BorrowedFd};
use std::os::unix::fs::{DirBuilderExt, OpenOptionsExt};
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::time::{Duration, SystemTime};

use anyhow::{Context, anyhow};
use nines_cli::No;
use nines_sys::file::replace;
use nines_sys::poll::Polling;
use nix::errno::Errno;
use nix::fcntl::{Flock, FlockArg};

use crate::domain::{Domain, check_name};
use crate::file::{self, MAX_FILE};

const RUN: &str = "/run/xen-domctl";
/// How long a command waits for a guard that is marked as brief: see [`Guard::mark_brief`].
const BRIEF_GUARD_TIMEOUT: Duration = Duration::from_secs(60);
const GUARD_POLL_INTERVAL: Duration = Duration::from_millis(100);

/// The folder of the notes. `$XEN_DOMCTL_RUN` replaces it.
#[derive(Debug, Clone)]
pub struct RunDir(PathBuf);

/// A lock on one domain of this host, or on all notes. Dropping this value frees the lock.
#[derive(Debug)]
pub struct Guard(Flock<File>);

impl Guard {
    /// Makes other commands for the domain wait for this guard instead of failing. This is used for work that vg-keeper
    /// starts at unpredictable times, and for the end of a migration. The mark is one byte in the lock file.
    pub fn mark_brief(&self) -> io::Result<()> {
        self.0.set_len(1)
    }

    /// The lock file, to be passed as a child's stdin. The lock then lasts until the child ends, even if we are killed.
    pub fn as_input(&self) -> io::Result<Stdio> {
        self.0.try_clone().map(Stdio::from)
    }
}

impl AsFd for Guard {
    fn as_fd(&self) -> BorrowedFd<'_> {
        self.0.as_fd()
    }
}

/// When the domain's note was written. Each start writes it before running xl. `None`: this host has no such note.
#[must_use]
pub fn noted_at(domain: &str) -> Option<SystemTime> {
    let run = RunDir::open().ok()?;
    let metadata = fs::metadata(run.config(domain)).ok()?;
    metadata.modified().ok()
}

/// The domains on which a command was interrupted: they have its mark, but no process holds their guard.
#[must_use]
pub fn interrupted() -> Vec<String> {
    let Ok(run) = RunDir::open() else { return Vec::new() };
    let mut names = [Mark::Work, Mark::Moving].map(|mark| run.with_mark(mark).unwrap_or_default()).concat();
    names.retain(|name| !run.is_guarded(name));
    names
}

impl RunDir {
    /// Opens the folder, and makes it if it is missing.
    pub fn open() -> anyhow::Result<Self> {
        Self::at(Self::from_env().0)
    }

    /// The folder of the notes. Unlike [`Self::open`], this does not create it.
    #[must_use]
    pub fn from_env() -> Self {
        Self(std::env::var_os("XEN_DOMCTL_RUN").map_or_else(|| RUN.into(), PathBuf::from))
    }

    /// As [`Self::open`], for the folder `path`.
    pub fn at(path: PathBuf) -> anyhow::Result<Self> {
        DirBuilder::new().recursive(true).mode(0o700).create(&path).with_context(|| path.display().to_string())?;
        Ok(Self(path))
    }

    /// The path of the domain's note.
    #[must_use]
    pub fn config(&self, domain: &str) -> PathBuf {
        self.0.join(format!("{domain}.cfg"))
    }

    /// The names of all domains that this host has a note of.
    pub fn domains(&self) -> anyhow::Result<Vec<String>> {
        self.names(".cfg")
    }

    /// The names that have a file for their guard.
    pub fn with_guard(&self) -> anyhow::Result<Vec<String>> {
        self.names(".lock")
    }

    fn names(&self, ending: &str) -> anyhow::Result<Vec<String>> {
        let mut names = Vec::new();
        for entry in fs::read_dir(&self.0).with_context(|| self.0.display().to_string())? {
            let name = entry?.file_name();
            let name = name.to_str().and_then(|name| name.strip_suffix(ending));
            if let Some(name) = name
                && check_name(name).is_ok()
            {
                names.push(name.to_owned());
            }
        }
        names.sort();
        Ok(names)
    }

    /// The socket through which `xen-domctl migrate` gets the stream of `xl migrate`.
    #[must_use]
    pub fn transport(&self, domain: &str) -> PathBuf {
        self.0.join(format!("{domain}.migrate"))
    }

    /// Locks the domain against other `xen-domctl` processes on this host. Waits only for a brief command, see
    /// [`Guard::mark_brief`], and for xen-standby to give the domain's twin up.
    pub fn guard(&self, domain: &str) -> anyhow::Result<Guard> {
        let path = self.0.join(format!("{domain}.lock"));
        let named = || path.display().to_string();
        let file = OpenOptions::new().read(true).write(true).create(true).truncate(false).mode(0o600).open(&path);
        // flock(2) cannot wait with a time limit.
        let mut file = file.with_context(named)?;
        let polling = Polling::new(BRIEF_GUARD_TIMEOUT, GUARD_POLL_INTERVAL);
        // Give up only after seeing the lock without the brief mark twice in a row. The first time, the holder may not
        // have set its mark yet, or `is_guarded` may hold the lock for a moment.
        let mut was_unmarked = false;
        loop {
            file = match Flock::lock(file, FlockArg::LockExclusiveNonblock) {
                Ok(lock) => {
                    lock.set_len(0).with_context(named)?;
                    crate::standby::await_end(self, domain)?;
                    return Ok(Guard(lock));
                }
                Err((file, Errno::EWOULDBLOCK)) => file,
                Err((_, errno)) => return Err(anyhow!(errno).context(named())),
            };
            let is_unmarked = file.metadata().with_context(named)?.len() == 0;
            if (was_unmarked && is_unmarked) || !polling.again() {
                return Err(No(format!("{domain}: another xen-domctl on this host is at work on this domain")).into());
            }
            was_unmarked = is_unmarked;
        }
    }

    /// Whether a process has the domain's guard.
    #[must_use]
    pub fn is_guarded(&self, domain: &str) -> bool {
        let file = File::open(self.0.join(format!("{domain}.lock")));
        file.is_ok_and(|file| Flock::lock(file, FlockArg::LockSharedNonblock).is_err())
    }

    /// Locks the notes of all domains, so that no domain can start to use a volume meanwhile. Waits until the lock is
    /// free.
    pub fn lock_notes(&self) -> anyhow::Result<Guard> {
        self.lock_hidden("notes.lock")
    }

    /// Takes the lock `name`, which belongs to no domain. Waits until it is free.
    pub(crate) fn lock_hidden(&self, name: &str) -> anyhow::Result<Guard> {
        let path = self.hidden(name);
        let open = || -> io::Result<Guard> {
            let file = OpenOptions::new().write(true).create(true).truncate(false).mode(0o600).open(&path)?;
            let lock = Flock::lock(file, FlockArg::LockExclusive).map_err(|(_, errno)| errno)?;
            Ok(Guard(lock))
        };
        open().with_context(|| path.display().to_string())
    }

    /// Writes a domain's note. A power cut leaves either the old note or the new one. Only root can read it, because it
    /// may hold a VNC password.
    pub fn write(&self, domain: &str, text: &str) -> anyhow::Result<PathBuf> {
        let path = self.config(domain);
        let _lock = self.lock_notes()?;
        replace(&path, 0o600, |file| file.write_all(text.as_bytes())).with_context(|| path.display().to_string())?;
        Ok(path)
    }

    /// Reads the configuration that the domain was started with. `None`: this host has no note of it.
    pub fn read(&self, domain: &str) -> anyhow::Result<Option<Domain>> {
        let path = self.config(domain);
        match read_bounded(&path) {
            Ok(bytes) => parse_note(&bytes, &path).map(Some),
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
            Err(error) => Err(error).with_context(|| path.display().to_string()),
        }
    }

    /// As [`Self::read`], for a domain that must have a note.
    pub fn require(&self, domain: &str) -> anyhow::Result<Domain> {
        self.read(domain)?.ok_or_else(|| {
            anyhow!("this host's record of the running domain, {}, is missing", self.config(domain).display())
        })
    }

    /// Removes the domain's note, and the marks that are valid only while the domain runs.
    pub fn forget(&self, domain: &str) -> anyhow::Result<()> {
        self.unmark(domain, Mark::Paused)?;
        self.unmark(domain, Mark::FormerName)?;
        self.unmark(domain, Mark::Hung)?;
        self.unmark(domain, Mark::Slowed)?;
        self.unmark(domain, Mark::Resumed)?;
        remove(&crate::vnc::link(self, domain))?;
        remove(&self.config(domain))
    }

    #[must_use]
    pub fn path_of(&self, domain: &str, mark: Mark) -> PathBuf {
        self.0.join(format!("{domain}{}", mark.ending()))
    }

    pub fn mark(&self, domain: &str, mark: Mark, text: &str) -> anyhow::Result<()> {
        let path = self.path_of(domain, mark);
        replace(&path, 0o600, |file| file.write_all(text.as_bytes())).with_context(|| path.display().to_string())
    }

    /// The text of a mark, if the domain has it.
    #[must_use]
    pub fn marked(&self, domain: &str, mark: Mark) -> Option<String> {
        fs::read_to_string(self.path_of(domain, mark)).ok()
    }

    pub fn unmark(&self, domain: &str, mark: Mark) -> anyhow::Result<()> {
        remove(&self.path_of(domain, mark))
    }

    /// Notes that the guest of the domain `id` goes on from a copy of its memory. A failure is only logged, because the guest
    /// matters more than the record of its downtime.
    pub fn mark_resumed(&self, domain: &str, id: u32) {
        if let Err(error) = self.mark(domain, Mark::Resumed, &id.to_string()) {
            nines_cli::log(format_args!("{error:#}"));
        }
    }

    /// See [`Self::mark_resumed`]. After a reboot the domain has another id.
    #[must_use]
    pub fn resumed_id(&self, domain: &str) -> Option<u32> {
        self.marked(domain, Mark::Resumed)?.parse().ok()
    }

    /// The names of all domains that have this mark.
    pub fn with_mark(&self, mark: Mark) -> anyhow::Result<Vec<String>> {
        self.names(mark.ending())
    }

    /// The path of a file that belongs to no domain. Its name begins with a dot, which no domain name does.
    #[must_use]
    pub fn hidden(&self, name: &str) -> PathBuf {
        self.0.join(format!(".{name}"))
    }
}

/// A mark is a small file beside a domain's note that records some state of the domain.
#[derive(Debug, Clone, Copy)]
pub enum Mark {
    /// A person or a command has paused the domain. vg-keeper reads this mark, and leaves the domain paused.
    Paused,
    /// Work that a command has begun, and that must be finished or undone.
    Work,
    /// The name before a rename. xl gives the domain this name again when it reboots.
    FormerName,
    /// The progress of a migration.
    Moving,
    /// The memory that is reserved for the domain while it migrates to this host.
    Arriving,
    /// A migration has slowed the guest. The mark has the guest's own cap.
    Slowed,
    /// The guest has not booted in the domain with this id, so xen-keeper expects no write of it.
    Resumed,
    /// The domain was destroyed because it hung. In xl's log that looks like a person's `xl destroy`.
    Hung,
    /// The domain runs here, and xen-standby may be holding its output.
    Standby,
    /// The domain's paused twin is here. The text is the note from the guest's host.
    Twin,
}

impl Mark {
    fn ending(self) -> &'static str {
        match self {
            Self::Paused => ".paused",
            Self::Work => ".work",
            Self::FormerName => ".was",
            Self::Moving => ".moving",
            Self::Arriving => ".arriving",
            Self::Slowed => ".slowed",
            Self::Resumed => ".resumed",
            Self::Hung => ".hung",
            Self::Standby => ".standby",
            Self::Twin => ".twin",
        }
    }
}

/// Removes a file, if it is there.
pub fn remove(path: &Path) -> anyhow::Result<()> {
    nines_sys::file::remove(path).with_context(|| path.display().to_string())
}

/// Reads a file, but at most one byte more than a domain file may have. [`parse`] refuses a file with that many bytes.
pub fn read_bounded(path: &Path) -> io::Result<Vec<u8>> {
    let mut bytes = Vec::new();
    File::open(path)?.take(MAX_FILE as u64 + 1).read_to_end(&mut bytes)?;
    Ok(bytes)
}

/// Reads a domain file. Errors have the form `FILE:LINE:COL: cause`.
pub fn parse(bytes: &[u8], path: &Path, exists: impl Fn(&Path) -> bool) -> anyhow::Result<Domain> {
    let parsed = file::parse(bytes).and_then(|file| Domain::resolve(&file, exists));
    parsed.map_err(|error| anyhow!("{}:{error}", path.display()))
}

/// Parses a note, which may come from this host, from the source of a migration, or from a saved domain's file.
pub fn parse_note(bytes: &[u8], path: &Path) -> anyhow::Result<Domain> {
    let parsed = file::parse(bytes).and_then(|file| Domain::resolved(&file));
    parsed.map_err(|error| anyhow!("{}:{error}", path.display()))
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::os::unix::fs::PermissionsExt;

    #[test]
    fn a_configuration_is_kept_for_root_alone_and_forgotten() {
        let directory = tempfile::tempdir().unwrap();
        let run = RunDir::at(directory.path().join("run")).unwrap();
        let path = run.write("g", "name = \"g\"\nkernel = \"/k\"\n").unwrap();
        assert_eq!(fs::metadata(&path).unwrap().permissions().mode() & 0o777, 0o600);
        assert_eq!(run.read("g").unwrap().unwrap().name, "g");
        assert_eq!(run.domains().unwrap(), ["g"]);
        run.forget("g").unwrap();
        run.forget("g").unwrap();
        assert!(run.read("g").unwrap().is_none());
    }

    #[test]
    fn a_brief_worker_is_waited_for_and_its_mark_goes_with_it() {
        let directory = tempfile::tempdir().unwrap();
        let run = RunDir::at(directory.path().into()).unwrap();
        let brief = run.guard("g").unwrap();
        brief.mark_brief().unwrap();
        let (sender, result) = std::sync::mpsc::channel();
        std::thread::spawn(move || sender.send(run.guard("g")).unwrap());
        assert!(result.recv_timeout(Duration::from_millis(200)).is_err());
        drop(brief);
        assert_eq!(result.recv().unwrap().unwrap().0.metadata().unwrap().len(), 0);
    }

    #[test]
    fn a_second_worker_on_a_domain_is_refused() {
        let directory = tempfile::tempdir().unwrap();
        let run = RunDir::at(directory.path().into()).unwrap();
        let first = run.guard("g").unwrap();
        let error = run.guard("g").unwrap_err();
        assert!(error.downcast_ref::<No>().is_some(), "{error}");
        run.guard("other").unwrap();
        drop(first);
        run.guard("g").unwrap();
    }
}
