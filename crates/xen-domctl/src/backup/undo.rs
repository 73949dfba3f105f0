//! Cleans up after a backup or a restore: removes its snapshots, unpauses its guest, and so on. Each cleanup [`Step`]
//! is registered before the action that needs it.
//!
//! The steps are also sent to a second process, the guardian. If this process is killed, the guardian runs them.

use std::cell::{OnceCell, RefCell};
use std::ffi::OsString;
use std::io::{self, PipeWriter, Write};
use std::os::fd::{BorrowedFd, OwnedFd};
use std::os::unix::net::UnixStream;
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::{Child, Command};

use nines_cli::{Exit, log};
use nines_proto::records::{Use, Volume};
use nines_sys::proc::in_new_session;
use nix::sys::signal::{Signal, killpg};
use nix::unistd::Pid;
use serde::{Deserialize, Serialize};
use xen_host::identity::Identity;
use xen_host::notes::RunDir;

use crate::context::Context;
use crate::making::{Making, remove_when_closed};
use crate::pause;
use crate::volume::{Active, CLOSE_TIMEOUT};

/// The name under which this program is the guardian.
pub const GUARDIAN: &str = "domu-undo";

/// One cleanup action. Each must also work if what it undoes has never happened.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Step {
    /// Unpause the domain of this name.
    Unpause(String),
    Deactivate(Volume),
    /// Remove the volumes that have this tag.
    RemoveTagged(String),
    RemoveFile(OsString),
    RemoveFolder(PathBuf),
    /// Remove the volumes and the file of a new domain.
    Unmake(Making),
    Unmount(PathBuf),
    /// Kill the process group with this id.
    KillGroup(u32),
    /// Run the administrator's hook with the argument `after`. The fields are the hook and the domain's name.
    HookAfter(String, String),
}

impl Step {
    fn run(&self, context: &Context) -> anyhow::Result<()> {
        match self {
            Self::Unpause(name) => {
                let run = RunDir::open()?;
                pause::resume(context, &run, &Identity::of(&run, name)?)?;
            }
            Self::Deactivate(volume) => {
                context.vg_tool.set_all(&[Use::alone(volume.clone())], Active::No, CLOSE_TIMEOUT)?;
            }
            Self::RemoveTagged(tag) => remove_when_closed(context, tag)?,
            Self::RemoveFile(path) => nines_sys::file::remove(Path::new(path))?,
            Self::RemoveFolder(path) if path.exists() => std::fs::remove_dir_all(path)?,
            Self::RemoveFolder(_) => {}
            Self::Unmake(making) => making.undo(context)?,
            Self::Unmount(folder) => backup_store::view::unmount(folder),
            Self::KillGroup(leader) => drop(killpg(Pid::from_raw(leader.cast_signed()), Signal::SIGKILL)),
            Self::HookAfter(hook, name) => super::frozen::run_hook(hook, "after", name, None)?,
        }
        Ok(())
    }
}

/// The process that runs the steps if this process is killed.
struct Guardian {
    process: Child,
    /// The guardian's standard input. Each line has all pending steps, as JSON.
    steps: PipeWriter,
    /// The guardian never reads this socket, so the descriptors in it stay open until the guardian ends.
    held: UnixStream,
}

impl Drop for Guardian {
    fn drop(&mut self) {
        if self.process.kill().is_ok() {
            let _ = self.process.wait();
        }
    }
}

/// The pending cleanup steps of one backup or restore.
pub struct Undo<'a> {
    context: &'a Context,
    steps: RefCell<Vec<Step>>,
    guardian: OnceCell<Guardian>,
}

impl<'a> Undo<'a> {
    pub fn new(context: &'a Context) -> Self {
        Self { context, steps: RefCell::default(), guardian: OnceCell::new() }
    }

    /// Notes a step for the end of the work.
    pub fn later(&self, step: Step) -> io::Result<()> {
        self.guardian()?;
        self.steps.borrow_mut().push(step);
        self.tell_guardian();
        Ok(())
    }

    /// Runs `action`, which `step` undoes. Its programs inherit the guardian's pipe, so the guardian waits for them too.
    pub fn after<T>(&self, step: Step, action: impl FnOnce() -> anyhow::Result<T>) -> anyhow::Result<T> {
        self.later(step)?;
        let _inherited = nix::unistd::dup(&self.guardian()?.steps)?;
        action()
    }

    /// Keeps these files, and so their locks, until all is undone.
    pub fn hold(&self, files: &[BorrowedFd<'_>]) -> io::Result<()> {
        nines_sys::fds::send(&self.guardian()?.held, files)
    }

    /// Drops the steps for which `is_kept` holds, without running them. So what they would undo stays.
    pub fn keep(&self, is_kept: impl Fn(&Step) -> bool) {
        self.steps.borrow_mut().retain(|step| !is_kept(step));
        self.tell_guardian();
    }

    /// Runs a step now, and not again.
    pub fn now(&self, step: &Step) -> anyhow::Result<()> {
        let done = step.run(self.context);
        self.keep(|it| it == step);
        done
    }

    /// Runs all steps, the last one first. Returns whether all have worked.
    pub fn all(&self) -> bool {
        let steps = self.steps.borrow().clone();
        let mut have_all_worked = true;
        for step in steps.iter().rev() {
            if let Err(error) = self.now(step) {
                log(format_args!("the cleanup is incomplete: a step could not be undone: {error:#}"));
                have_all_worked = false;
            }
        }
        have_all_worked
    }

    /// If the guardian was killed, this process still undoes its steps.
    fn tell_guardian(&self) {
        let Some(guardian) = self.guardian.get() else { return };
        if let Ok(line) = serde_json::to_string(&*self.steps.borrow()) {
            let _ = (&guardian.steps).write_all((line + "\n").as_bytes());
        }
    }

    fn guardian(&self) -> io::Result<&Guardian> {
        if let Some(guardian) = self.guardian.get() {
            return Ok(guardian);
        }
        let (input, steps) = io::pipe()?;
        let (held, theirs) = UnixStream::pair()?;
        let mut command = Command::new("/proc/self/exe");
        command.arg0(GUARDIAN);
        if let Some(socket) = &self.context.socket {
            command.env("CLUSTER_SOCKET", socket);
        }
        let process = in_new_session(command.stdin(input).stdout(OwnedFd::from(theirs))).spawn()?;
        Ok(self.guardian.get_or_init(|| Guardian { process, steps, held }))
    }
}

/// The guardian's program.
///
/// # Errors
/// It cannot block signals.
pub fn guardian() -> anyhow::Result<Exit> {
    let context = super::context()?;
    let undo = Undo::new(&context);
    for steps in io::stdin().lines().map_while(|line| serde_json::from_str(&line.ok()?).ok()) {
        undo.steps.replace(steps);
    }
    Ok(if undo.all() { Exit::Ok } else { Exit::Error })
}
