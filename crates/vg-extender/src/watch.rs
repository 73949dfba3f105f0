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

use crate::decide::{Fill, History, Job, Loss, Trouble};
use crate::holds::{Hold, Holds};
use crate::spaces::{Kind, Space, State};

/// The poll intervals for a space that needs nothing, and for a space whose devices are being created.
const IDLE_POLL_INTERVAL: Duration = Duration::from_secs(1);
const CHANGING_POLL_INTERVAL: Duration = Duration::from_millis(10);
/// How long the command that began a merge gets to finish it. Then this daemon tries, once every `MERGE_RETRY_DELAY`.
const MERGE_DELAY: Duration = Duration::from_secs(2);
const MERGE_RETRY_DELAY: Duration = Duration::from_secs(60);

/// What is wrong with a space.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Problem {
    Lost,
    Filling(Trouble),
}

impl Problem {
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

/// The state of the thread that watches one space.
pub struct Watch {
    space: Space,
    control: Control,
    holds: Arc<Holds>,
    max_hold: Duration,
    began: Instant,
    history: History,
    /// The thread that runs vg-tool. Its result says whether vg-tool has succeeded.
    job: Option<JoinHandle<bool>>,
    /// The devices that are suspended for this space.
    held: Vec<Arc<Hold>>,
    held_since: Option<Instant>,
    /// When to run vg-tool to finish the merge of this snapshot.
    merge_at: Option<Instant>,
    loss: Loss,
    /// What was last logged, if it still holds.
    problem: Option<Problem>,
}

impl Watch {
    /// Starts the thread that watches `space`. It drops `starting` after it has acted on its first check.
    pub fn start(
        space: Space,
        holds: Arc<Holds>,
        max_hold: Duration,
        starting: Sender<()>,
    ) -> io::Result<JoinHandle<()>> {
        let watch = Self {
            space,
            control: Control::open()?,
            holds,
            max_hold,
            began: Instant::now(),
            history: History::default(),
            job: None,
            held: Vec::new(),
            held_since: None,
            merge_at: None,
            loss: Loss::default(),
            problem: None,
        };
        thread::Builder::new().name("watch".into()).spawn(move || watch.run(Some(starting)))
    }

    fn run(mut self, mut starting: Option<Sender<()>>) {
        // Use real-time priority, so that busy writers cannot starve this thread. The main thread logs a failure.
        let _ = run_realtime();
        let mut changing_since = None;
        while let Ok(Some(name)) = self.space.name(&self.control) {
            let began = Instant::now();
            // The query fails if a device of the space does not exist yet, or was removed.
            let state = self.space.state(&self.control).unwrap_or(State::Changing);
            if !matches!(state, State::Filling(_)) {
                self.release(&name);
            }
            let since = changing_since.take().unwrap_or_else(Instant::now);
            let pause = match state {
                State::Filling(fill) => self.filling(&name, fill),
                State::Merging => self.merging(&name),
                State::Lost => {
                    self.report(&name, Problem::Lost);
                    if self.space.kind == Kind::Snapshot {
                        self.record_loss(&name);
                    }
                    IDLE_POLL_INTERVAL
                }
                State::Changing => {
                    changing_since = Some(since);
                    (since.elapsed() / 16).clamp(CHANGING_POLL_INTERVAL, IDLE_POLL_INTERVAL)
                }
            };
            drop(starting.take());

            // This thread has real-time priority. On a slow host it must leave CPU time for vg-tool.
            let rest = (began.elapsed() * 9).min(IDLE_POLL_INTERVAL / 4);
            // An event of device-mapper ends the pause.
            thread::park_timeout(pause.max(rest));
        }
    }

    /// Extends the space and suspends or resumes its writers, as needed. Returns the time until the next check.
    fn filling(&mut self, name: &str, mut fill: Fill) -> Duration {
        let job = self.job();
        if job == Job::Succeeded
            && let Ok(State::Filling(later)) = self.space.state(&self.control)
        {
            // vg-tool may have finished after `fill` was read, so use the newer state.
            fill = later;
        }

        let decision = self.history.decide(self.began.elapsed(), fill, job, self.max_hold);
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
                    [fill.used, fill.total, self.history.rate, size].map(|bytes| bytes.div_ceil(1 << 20));
                let of = if is_metadata { " of metadata" } else { "" };
                log(format_args!("{name}: {used} of {total} MiB{of} used, {rate} MiB/s: extending to {size} MiB"));
            }
            self.vg_tool(&["lvextend", "--or-less", option, &format!("{size}b"), name]);
        }
        match decision.trouble {
            Some(trouble) => self.report(name, Problem::Filling(trouble)),
            None => self.problem = None,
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

    /// Has vg-tool finish a merge that takes long. Returns the time until the next check.
    fn merging(&mut self, name: &str) -> Duration {
        let now = Instant::now();
        if self.job() == Job::Running {
            return IDLE_POLL_INTERVAL;
        }
        let merge_at = *self.merge_at.get_or_insert(now + MERGE_DELAY);
        if now >= merge_at {
            self.merge_at = Some(now + MERGE_RETRY_DELAY);
            log(format_args!("{name}: this snapshot is being merged, and will be removed afterwards"));
            self.vg_tool(&["lvconvert", "--merge", name]);
        }
        IDLE_POLL_INTERVAL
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
        let had_any = !self.held.is_empty();
        self.held.clear();
        let held_since = self.held_since.take();
        if had_any && let Some(since) = held_since {
            log(format_args!("{name}: its writers have waited {} ms for more space", since.elapsed().as_millis()));
        }
    }

    /// The state of the last run of vg-tool. Its result is returned only once.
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
        command.args(arguments).stdin(Stdio::null()).stdout(Stdio::null());
        if arguments[0] == "lvextend" {
            // Do not wait for udev, which may itself be blocked on a suspended device.
            command.arg("--noudevsync");
        }
        unblock_signals(&mut command);

        let run = move || {
            let status = command.status().inspect_err(|error| log(format_args!("{}: {error}", program.display())));
            status.is_ok_and(|status| status.success())
        };
        self.job = thread::Builder::new().spawn(run).inspect_err(|error| log(format_args!("thread: {error}"))).ok();
    }

    fn report(&mut self, name: &str, problem: Problem) {
        if self.problem != Some(problem) {
            self.problem = Some(problem);
            log(format_args!("{name}: {}", problem.text()));
        }
    }
}
