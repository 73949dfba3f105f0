//! The thread that does all I/O on the disk of the state directory, in the order of its jobs. The main loop never waits
//! for it. So a slow disk does not stop the heartbeats, and this node stays a member.

use std::io;
use std::sync::Arc;
use std::sync::mpsc::{Receiver, RecvTimeoutError, Sender, channel};
use std::thread;
use std::time::{Duration, Instant};

use cluster_engine::engine::Reset;
use cluster_engine::log::{Identity, Write};
use nines_cli::log;

use crate::disk::Shortage;
use crate::files::Files;
use crate::net::Waker;

/// The pause between two checks of the free space.
const SPACE_CHECK_INTERVAL: Duration = Duration::from_secs(10);
/// How long an ending daemon waits for its last writes, such as the note about a reset.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(2);

/// Something to write.
#[derive(Debug)]
pub enum Job {
    Log(Write),
    Identity(Identity),
    /// Save the note about a coming reset by the watchdog, or remove it with `None`. The note is only for the
    /// administrator, so this job has no answer.
    Reset(Option<Reset>),
}

/// A message of the thread to the main loop.
#[derive(Debug)]
pub enum Done {
    /// The write is durable. With `room`, the log has nearly filled that many bytes, and must be compacted.
    Log {
        room: Option<u64>,
    },
    /// The write to the log has failed. It is handed back, so that it can be tried again.
    Failed(Write, anyhow::Error),
    Identity(anyhow::Result<()>),
    /// The disk has become nearly full, or has room again (`None`).
    Space(Option<Shortage>),
}

/// Gives the thread its jobs, and receives its results.
#[derive(Debug)]
pub struct Writer {
    /// `None` only while the writer is dropped.
    jobs: Option<Sender<Job>>,
    done: Receiver<Done>,
}

impl Writer {
    /// Starts the thread. It wakes the main loop through `waker` for each result.
    ///
    /// # Errors
    /// The thread cannot be made.
    pub fn start(files: Files, realtime: bool, waker: Arc<Waker>) -> io::Result<Self> {
        let (jobs, inbox) = channel();
        let (outbox, done) = channel();
        thread::Builder::new().name("disk".into()).spawn(move || {
            if realtime && let Err(error) = nines_sys::proc::run_realtime() {
                log(format_args!("the cluster's log is written without real-time scheduling: {error}"));
            }
            run(files, &inbox, |done| {
                // The send fails only if the daemon is exiting.
                let _ = outbox.send(done);
                waker.wake();
            });
        })?;
        Ok(Self { jobs: Some(jobs), done })
    }

    pub fn begin(&self, job: Job) {
        if let Some(jobs) = &self.jobs {
            // The send fails only after an error that ends the daemon.
            let _ = jobs.send(job);
        }
    }

    pub fn next_result(&self) -> Option<Done> {
        self.done.try_recv().ok()
    }
}

impl Drop for Writer {
    fn drop(&mut self) {
        self.jobs = None;
        let deadline = Instant::now() + DRAIN_TIMEOUT;
        while self.done.recv_timeout(deadline.saturating_duration_since(Instant::now())).is_ok() {}
    }
}

fn run(mut files: Files, inbox: &Receiver<Job>, tell: impl Fn(Done)) {
    let mut next_check = Instant::now();
    let mut shortage = None;
    loop {
        if Instant::now() >= next_check {
            next_check = Instant::now() + SPACE_CHECK_INTERVAL;
            let found = Shortage::of(files.directory());
            if found != shortage {
                shortage.clone_from(&found);
                tell(Done::Space(found));
            }
        }
        match inbox.recv_timeout(next_check.saturating_duration_since(Instant::now())) {
            Ok(Job::Log(write)) => match files.write(&write) {
                Ok(()) => tell(Done::Log { room: files.room_if_nearly_full() }),
                Err(error) => tell(Done::Failed(write, error)),
            },
            Ok(Job::Identity(identity)) => {
                let result = files.save_identity(&identity);
                let has_failed = result.is_err();
                tell(Done::Identity(result));
                // The later writes rely on this one.
                if has_failed {
                    return;
                }
            }
            Ok(Job::Reset(reset)) => {
                if let Err(error) = files.save_reset(reset.as_ref()) {
                    log(format_args!("{error:#}"));
                }
            }
            Err(RecvTimeoutError::Timeout) => {}
            Err(RecvTimeoutError::Disconnected) => return,
        }
    }
}
