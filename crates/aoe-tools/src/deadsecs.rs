//! Lowers the aoe driver's parameter `aoe_deadsecs` for a moment, and restores it whatever happens. It is the time
//! after which the driver fails a device whose target is silent. `aoe-flush --dead` lowers it to fail a device at once.
//!
//! Normally this process restores the value. If this process is killed, a child process restores it. If both are
//! killed, the next run restores it from a file, called the note. This process and the child hold a lock on the note,
//! so that no other run mistakes the lowered value for the old value.

use std::fs::{self, File, OpenOptions};
use std::io::{Read, Seek, Write};
use std::os::unix::fs::OpenOptionsExt;
use std::os::unix::process::CommandExt;
use std::path::PathBuf;
use std::process::{Child, Command, Stdio};
use std::time::Instant;

use anyhow::Context;
use aoe_driver::{control, paths};
use nines_cli::log;
use nix::fcntl::{Flock, FlockArg, OFlag};

/// The temporary value of `aoe_deadsecs`. It is not 0, because with 0 the driver would never fail a device.
const LOWERED: i64 = 1;
/// The file in `/run` that keeps the old value of `aoe_deadsecs` while the value is lowered.
const NOTE: &str = "aoe-flush.deadsecs";
/// The child's script. It waits for the end of its stdin, which comes when this process ends. Then it restores the old
/// value, unless the note is empty. Its stdout is the note file, only so that the child holds the lock.
const RESTORE_SCRIPT: &str = r#"trap '' HUP INT QUIT TERM PIPE
cat >/dev/null
[ ! -s "$3" ] || { printf '%s\n' "$2" >"$1" && : >"$3"; }"#;

/// The locked file that keeps the old value of `aoe_deadsecs`.
#[derive(Debug)]
pub struct Note {
    file: Flock<File>,
    path: PathBuf,
}

/// A guard that exists while `aoe_deadsecs` is lowered. Dropping it restores the old value.
#[derive(Debug)]
pub struct Lowered {
    note: Note,
    old: i64,
    restorer: Child,
    is_restored: bool,
}

/// Reads the present value of `aoe_deadsecs`.
///
/// # Errors
/// There is no driver, or the value is not a number.
fn current() -> anyhow::Result<i64> {
    let path = paths::deadsecs();
    let text = fs::read_to_string(&path).map_err(|error| anyhow::anyhow!("{}: {error}", path.display()))?;
    text.trim().parse().with_context(|| format!("{}: `{}' is not a number", path.display(), text.trim()))
}

fn set(value: i64) -> anyhow::Result<()> {
    control::write(&paths::deadsecs(), format!("{value}\n").as_bytes())
}

impl Note {
    /// Locks the file that saves the old value. Returns `None` if another run holds the lock.
    ///
    /// # Errors
    /// The note cannot be opened or created.
    pub fn lock() -> anyhow::Result<Option<Self>> {
        let path = paths::run().join(NOTE);
        let mut options = OpenOptions::new();
        options.read(true).write(true).create(true).truncate(false).mode(0o600);
        options.custom_flags(OFlag::O_NOFOLLOW.bits());
        let file = options.open(&path).map_err(|error| anyhow::anyhow!("{}: {error}", path.display()))?;
        match Flock::lock(file, FlockArg::LockExclusiveNonblock) {
            Ok(file) => Ok(Some(Self { file, path })),
            Err((_, nix::errno::Errno::EAGAIN)) => Ok(None),
            Err((_, error)) => anyhow::bail!("{}: flock: {}", path.display(), error.desc()),
        }
    }

    /// Restores the value if an earlier run was killed together with its child.
    ///
    /// # Errors
    /// The note does not contain a number, or the driver refuses the value.
    pub fn restore_leftover(&mut self) -> anyhow::Result<()> {
        let mut text = String::new();
        let read = self.file.rewind().and_then(|()| (&mut *self.file).take(64).read_to_string(&mut text));
        read.map_err(|error| anyhow::anyhow!("{}: {error}", self.path.display()))?;
        if text.is_empty() {
            return Ok(());
        }
        let old: i64 = text.trim().parse().with_context(|| {
            format!(
                "{}: the saved value `{}' is not a number: set aoe_deadsecs yourself and remove the file",
                self.path.display(),
                text.trim()
            )
        })?;
        // If the value is not `LOWERED`, somebody has set it since the killed run. Leave it unchanged then.
        if current()? == LOWERED {
            set(old)?;
            log(format_args!("aoe_deadsecs: restored to {old}; an aoe-flush that was killed had left it changed"));
        }
        self.write("")
    }

    fn write(&mut self, text: &str) -> anyhow::Result<()> {
        let named = |error: std::io::Error| anyhow::anyhow!("{}: {error}", self.path.display());
        self.file.set_len(0).map_err(named)?;
        self.file.rewind().map_err(named)?;
        self.file.write_all(text.as_bytes()).map_err(named)
    }

    /// Writes the old value to the note, and lowers the parameter.
    ///
    /// # Errors
    /// The note cannot be written, the child cannot be started, or the driver refuses. The parameter is unchanged then.
    pub fn lower(mut self) -> anyhow::Result<Lowered> {
        let old = current()?;
        self.write(&format!("{old}\n"))?;
        let restorer = match self.start_restorer(old) {
            Ok(restorer) => restorer,
            Err(error) => {
                self.write("")?;
                return Err(error);
            }
        };
        let lowered = Lowered { note: self, old, restorer, is_restored: false };
        // If this fails, dropping `lowered` restores the value.
        set(LOWERED)?;
        Ok(lowered)
    }

    /// Starts the child that restores the value if this process is killed.
    fn start_restorer(&self, old: i64) -> anyhow::Result<Child> {
        let lock = self.file.try_clone().map_err(|error| anyhow::anyhow!("{}: {error}", self.path.display()))?;
        let mut restorer = Command::new("sh");
        restorer.args(["-c", RESTORE_SCRIPT, "sh"]).arg(paths::deadsecs()).arg(old.to_string()).arg(&self.path);
        // The child gets its own process group, so that it survives if our whole group is killed.
        restorer.process_group(0).stdin(Stdio::piped()).stdout(lock);
        restorer.spawn().map_err(|error| anyhow::anyhow!("sh: {error}"))
    }
}

impl Lowered {
    /// Restores the old value.
    ///
    /// # Errors
    /// The driver refuses. The note stays for the next run.
    pub fn put_back(mut self) -> anyhow::Result<()> {
        self.try_put_back()
    }

    fn try_put_back(&mut self) -> anyhow::Result<()> {
        set(self.old)?;
        self.note.write("")?;
        self.is_restored = true;
        // The child ends when its stdin closes, which releases the lock.
        drop(self.restorer.stdin.take());
        let _ = self.restorer.wait();
        Ok(())
    }
}

impl Drop for Lowered {
    fn drop(&mut self) {
        if !self.is_restored
            && let Err(error) = self.try_put_back()
        {
            log(format_args!("aoe_deadsecs: cannot restore the value {}: {error:#}", self.old));
        }
    }
}

/// Locks the note. While another run holds the lock, calls `interrupted` repeatedly; that function should sleep
/// briefly. Returns `None` as soon as `interrupted` returns true.
///
/// # Errors
/// The other run has not ended at `until`, or the value that it left cannot be restored.
pub fn lock_by(until: Instant, mut interrupted: impl FnMut() -> bool) -> anyhow::Result<Option<Note>> {
    loop {
        if let Some(mut note) = Note::lock()? {
            note.restore_leftover()?;
            return Ok(Some(note));
        }
        anyhow::ensure!(
            Instant::now() < until,
            "{}: locked by another aoe-flush --dead",
            paths::run().join(NOTE).display()
        );
        if interrupted() {
            return Ok(None);
        }
    }
}

/// Restores `aoe_deadsecs` if a killed run has left it lowered. Does nothing while another run holds the lock.
pub fn restore_leftover() {
    // Return early if no old value is saved, so that a missing driver causes no error message.
    if !fs::metadata(paths::run().join(NOTE)).is_ok_and(|note| note.len() > 0) {
        return;
    }
    let done = match Note::lock() {
        Ok(Some(mut note)) => note.restore_leftover(),
        Ok(None) => Ok(()),
        Err(error) => Err(error),
    };
    if let Err(error) = done {
        log(format_args!("{error:#}"));
    }
}
