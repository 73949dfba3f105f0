//! The filters that close by themselves. `cluster-engine/src/engine/lease/deadline.rs` decides about them.
//!
//! The main loop only writes the deadline into a variable of the kernel, which never waits. A thread does all else, in the
//! order in which the engine has asked for it. The filters and their variable outlive the daemon. Each run has a variable
//! of its own, so it replaces or removes the filters of the run before.

mod inspector;
mod nics;
mod trial;
mod ways_out;

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::mpsc::{Receiver, Sender, channel};
use std::thread;

use anyhow::Context;
use cluster_engine::engine::{Deadline, FilterFault, Inspection};
use nines_cli::log;
use nines_sys::bpf::Variable;

use crate::clock::Clock;
use crate::net::Waker;
use inspector::Inspector;

#[derive(Debug)]
enum Job {
    Inspect(Inspection),
    Remove,
}

#[derive(Debug)]
pub struct Filters {
    /// The deadline in nanoseconds of `CLOCK_BOOTTIME`, or why this host can have none.
    deadline: Arc<io::Result<Variable>>,
    jobs: Sender<Job>,
    results: Receiver<Result<(), FilterFault>>,
}

impl Filters {
    /// `hook` is the program that seals this host. An inspection wakes the main loop through `waker` when it ends.
    pub fn start(hook: PathBuf, socket: &Path, realtime: bool, waker: Arc<Waker>) -> anyhow::Result<Self> {
        let deadline = Arc::new(Variable::new());
        let mut inspector = Inspector::new(hook, socket, Arc::clone(&deadline));
        let (jobs, queue) = channel();
        let (reports, results) = channel();
        let work = move || {
            // After a kill, the guests of a busy host wait for this thread. Without the priority it is only slower.
            if realtime {
                let _ = nines_sys::proc::run_realtime();
            }
            for job in queue {
                match job {
                    Job::Inspect(inspection) => {
                        // The send fails only if the daemon is exiting.
                        let _ = reports.send(inspector.inspect(&inspection));
                        waker.wake();
                    }
                    Job::Remove => {
                        if let Err(error) = inspector.remove() {
                            log(format_args!("the filters with a deadline cannot be removed: {error:#}"));
                        }
                    }
                }
            }
        };
        thread::Builder::new().name("filters".into()).spawn(work).context("cannot start the thread for the filters")?;
        Ok(Self { deadline, jobs, results })
    }

    /// # Errors
    /// The deadline cannot be written, so the other nodes must not go on relying on this run.
    pub fn carry_out(&self, order: Deadline, clock: Clock) -> anyhow::Result<()> {
        let job = match order {
            Deadline::Set { until_ms } => return self.set(clock.boot_time(until_ms)),
            Deadline::Open => {
                self.set(u64::MAX)?;
                Job::Remove
            }
            Deadline::Inspect(inspection) => Job::Inspect(inspection),
        };
        // If the thread has died, the engine finds that its inspection hangs.
        let _ = self.jobs.send(job);
        Ok(())
    }

    fn set(&self, boot_time: u64) -> anyhow::Result<()> {
        // Without the variable, each inspection fails.
        let Ok(deadline) = &*self.deadline else { return Ok(()) };
        deadline.set(boot_time).context("cannot write the deadline of the filters")
    }

    /// The result of the inspection, once it has ended.
    pub fn inspected(&self) -> Option<Result<(), FilterFault>> {
        self.results.try_recv().ok()
    }
}
