//! Watches one snapshot or pool while it is active, extends it, and suspends its writers if necessary. Each space has
//! its own thread, because a status query or a suspend can block on a disk that is gone.

use std::io;
use std::process::{Command, Stdio};
use std::sync::Arc;
use std::sync::mpsc::Sender;
use std::thread::{self, JoinHandle};
use std::time::{Duration, Instant};

use nines_cli::log;
use nines_sys::dm::Control;
use nines_sys::proc::{run_realtime, unblock_signals};

use crate::decide::{History, Job, Look, Loss, Trouble};
use crate::holds::{Hold, Holds};
use crate::spaces::{Kind, Space, State};

/// The poll intervals for a space that needs nothing, and for a space whose devices are being created.
const SLOW: Duration = Duration::from_secs(1);
const SOON: Duration = Duration::from_millis(10);
/// How long the command that began a merge gets to finish it. Then this daemon tries, once every `AGAIN`.
const MERGE: Duration = Duration::from_secs(2);
const AGAIN: Duration = Duration::from_secs(60);

/// What is wrong with a space.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Complaint {
    Lost,
    Filling(Trouble),
}

impl Complaint {
    fn text(self) -> &'static str {
        match self {
            Self::Lost => "is lost: it ran full, or a disk has failed",
            Self::Filling(Trouble::NoSpace) => "cannot be extended, and may run full: its group has no free space",
            Self::Filling(Trouble::HeldTooLong) => {
                "was not extended in time, and may run full: writes to it are no longer held back"
            }
        }
    }
}

pub struct Watch {
    space: Space,
    control: Control,
    holds: Arc<Holds>,
    patience: Duration,
    began: Instant,
    history: History,
    /// The thread that runs vg-tool. Its result says whether vg-tool has succeeded.
    job: Option<JoinHandle<bool>>,
    held: Vec<Arc<Hold>>,
    held_since: Option<Instant>,
    merge_at: Option<Instant>,
    loss: Loss,
    /// What was last logged, if it still holds.
    complaint: Option<Complaint>,
}

impl Watch {
    /// Starts the thread that watches `space`. It drops `starting` after it has acted on its first check.
    pub fn start(
        space: Space,
        holds: Arc<Holds>,
        patience: Duration,
        starting: Sender<()>,
    ) -> io::Result<JoinHandle<()>> {
        let watch = Self {
            space,
            control: Control::open()?,
            holds,
            patience,
            began: Instant::now(),
            history: History::default(),
            job: None,
            held: Vec::new(),
            held_since: None,
            merge_at: None,
            loss: Loss::default(),
            complaint: None,
        };
        thread::Builder::new().name("watch".into()).spawn(move || watch.run(Some(starting)))
    }

    fn run(mut self, mut starting: Option<Sender<()>>) {
        // Use real-time priority, so that busy writers cannot starve this thread. The main thread logs a failure.
        let _ = run_realtime();
        let mut changing_since = None;
        while let Ok(Some(name)) = self.space.name(&self.control) {
            let looked = Instant::now();
            // The query fails if a device of the space does not exist yet, or was removed.
            let state = self.space.state(&self.control).unwrap_or(State::Changing);
            if !matches!(state, State::Filling(_)) {
                self.release(&name);
            }
            let since = changing_since.take().unwrap_or_else(Instant::now);
            let pause = match state {
                State::Filling(look) => self.filling(&name, look),
                State::Merging => self.merging(&name),
                State::Lost => {
                    self.report(&name, Complaint::Lost);
                    if self.space.kind == Kind::Snapshot {
                        self.record_loss(&name);
                    }
                    SLOW
                }
                State::Changing => (changing_since.insert(since).elapsed() / 16).clamp(SOON, SLOW),
            };
            drop(starting.take());
            // This thread has real-time priority. On a slow host it must leave processor time for vg-tool.
            let rest = (looked.elapsed() * 9).min(SLOW / 4);
            // An event of device-mapper ends the pause.
            thread::park_timeout(pause.max(rest));
        }
    }

    fn filling(&mut self, name: &str, mut look: Look) -> Duration {
        let job = self.job();
        if job == Job::Succeeded
            && let Ok(State::Filling(later)) = self.space.state(&self.control)
        {
            // vg-tool may have finished after `look` was read, so use the newer state.
            look = later;
        }
        let decision = self.history.decide(self.began.elapsed(), look, job, self.patience);
        if !decision.hold {
            self.release(name);
        } else if let Err(error) = self.hold() {
            log(format_args!("{name}: cannot make its writers wait for more space: {error}"));
        }
        if let Some(size) = decision.extend {
            let is_metadata = self.space.kind == Kind::PoolMetadata;
            let option = if is_metadata { "--poolmetadatasize" } else { "--size" };
            if decision.trouble.is_none() {
                let [used, total, rate, size] =
                    [look.used, look.total, self.history.rate, size].map(|bytes| bytes.div_ceil(1 << 20));
                let of = if is_metadata { " of metadata" } else { "" };
                log(format_args!("{name}: {used} of {total} MiB{of} used, {rate} MiB/s: extending to {size} MiB"));
            }
            self.vg_tool(&["lvextend", "--or-less", option, &format!("{size}b"), name]);
        }
        match decision.trouble {
            Some(trouble) => self.report(name, Complaint::Filling(trouble)),
            None => self.complaint = None,
        }
        decision.pause
    }

    fn record_loss(&mut self, name: &str) {
        let job = self.job();
        let (loss, must_refresh) = self.loss.next(self.began.elapsed(), job);
        self.loss = loss;
        if must_refresh {
            self.vg_tool(&["lvchange", "--refresh", name]);
        }
    }

    fn merging(&mut self, name: &str) -> Duration {
        let now = Instant::now();
        if self.job() != Job::Running && now >= *self.merge_at.get_or_insert(now + MERGE) {
            self.merge_at = Some(now + AGAIN);
            log(format_args!("{name}: this snapshot is being merged, and will be removed afterwards"));
            self.vg_tool(&["lvconvert", "--merge", name]);
        }
        SLOW
    }

    fn hold(&mut self) -> io::Result<()> {
        self.held_since.get_or_insert_with(Instant::now);
        let mut held = Vec::new();
        for uuid in self.space.writers(&self.control)? {
            held.extend(self.holds.hold(&uuid)?);
        }
        self.held = held;
        Ok(())
    }

    fn release(&mut self, name: &str) {
        let had_any = !std::mem::take(&mut self.held).is_empty();
        if let Some(since) = self.held_since.take().filter(|_| had_any) {
            log(format_args!("{name}: its writers have waited {} ms for more space", since.elapsed().as_millis()));
        }
    }

    fn job(&mut self) -> Job {
        match self.job.take_if(|job| job.is_finished()).map(JoinHandle::join) {
            Some(Ok(true)) => Job::Succeeded,
            Some(_) => Job::Failed,
            None if self.job.is_some() => Job::Running,
            None => Job::None,
        }
    }

    /// Starts vg-tool, or the program that `$VG_TOOL` names. The program survives a kill of this daemon, and writes its
    /// messages to this daemon's stderr.
    fn vg_tool(&mut self, arguments: &[&str]) {
        let program = std::env::var_os("VG_TOOL").unwrap_or_else(|| "vg-tool".into());
        let mut command = Command::new(&program);
        // Do not wait for udev, which may itself be blocked on a suspended device.
        let udev = (arguments[0] == "lvextend").then_some("--noudevsync");
        unblock_signals(command.args(arguments).args(udev).stdin(Stdio::null()).stdout(Stdio::null()));
        let run = move || {
            let status = command.status().inspect_err(|error| log(format_args!("{}: {error}", program.display())));
            status.is_ok_and(|status| status.success())
        };
        self.job = thread::Builder::new().spawn(run).inspect_err(|error| log(format_args!("thread: {error}"))).ok();
    }

    fn report(&mut self, name: &str, complaint: Complaint) {
        if self.complaint != Some(complaint) {
            self.complaint = Some(complaint);
            log(format_args!("{name}: {}", complaint.text()));
        }
    }
}
