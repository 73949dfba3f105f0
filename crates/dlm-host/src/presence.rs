//! Shows other programs whether cluster-dlm runs, and whether it is ready. The daemon locks one byte of a file for each
//! of the two stages. These are fcntl(2) locks, because a program can ask for their holder without taking them.

use std::fs::{self, File};
use std::io;
use std::os::unix::fs::OpenOptionsExt;

use anyhow::Context;
use nix::errno::Errno;
use nix::fcntl::{FcntlArg, fcntl};
use nix::libc;
use nix::unistd::Pid;

/// The directory of all files that survive a restart of the daemon, but not a reboot.
pub const DIRECTORY: &str = "/run/cluster-dlm";
const FILE: &str = "/run/cluster-dlm/lock";

/// How far the daemon has started. The number is the byte that it locks in the file.
#[derive(Debug, Clone, Copy)]
pub enum Stage {
    Runs = 0,
    /// File systems can be mounted.
    Ready = 1,
}

/// A write lock on the byte of this stage.
fn byte(stage: Stage) -> libc::flock {
    let short = |number| libc::c_short::try_from(number).unwrap_or_default();
    let l_type = short(libc::F_WRLCK);
    let l_whence = short(libc::SEEK_SET);
    libc::flock { l_type, l_whence, l_start: stage as libc::off_t, l_len: 1, l_pid: 0 }
}

/// Returns the process id of cluster-dlm, if the daemon has reached this stage.
///
/// # Errors
/// The file cannot be read.
pub fn daemon(stage: Stage) -> anyhow::Result<Option<Pid>> {
    let file = match File::open(FILE) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
        other => other.context(FILE)?,
    };
    let mut lock = byte(stage);
    fcntl(&file, FcntlArg::F_GETLK(&mut lock)).context(FILE)?;
    Ok(if lock.l_pid > 0 { Some(Pid::from_raw(lock.l_pid)) } else { None })
}

/// The daemon's open lock file. The locks end when it is dropped, or when the daemon dies.
#[derive(Debug)]
pub struct Presence(File);

impl Presence {
    /// Takes the lock that shows that the daemon runs. `None`: another daemon runs.
    pub fn take() -> anyhow::Result<Option<Self>> {
        fs::create_dir_all(DIRECTORY).context(DIRECTORY)?;
        let file = File::options().create(true).append(true).mode(0o600).open(FILE).context(FILE)?;
        match fcntl(&file, FcntlArg::F_SETLK(&byte(Stage::Runs))) {
            Err(Errno::EAGAIN | Errno::EACCES) => Ok(None),
            Err(error) => Err(error).context(FILE),
            Ok(_) => Ok(Some(Self(file))),
        }
    }

    pub fn show_ready(&self) -> anyhow::Result<()> {
        fcntl(&self.0, FcntlArg::F_SETLK(&byte(Stage::Ready))).context(FILE)?;
        Ok(())
    }
}
