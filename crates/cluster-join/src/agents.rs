//! Runs fence agents, the programs that switch another host off, when the engine asks for that. An agent can take a
//! minute, so each job has a thread of its own, which reports the result to the main loop.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::mpsc::{Receiver, Sender, channel};
use std::thread;

use cluster_conf::Conf;
use fence::{Action, End, Job};

use crate::net::Waker;

/// Starts jobs, and receives their results.
#[derive(Debug)]
pub struct Agents {
    /// The two ends of the channel for results. Each result comes with the number of its job.
    ends: Sender<(u64, End)>,
    arrivals: Receiver<(u64, End)>,
    waker: Arc<Waker>,
    /// The fence agents of this host, with a cache of their metadata.
    programs: fence::Agents,
}

impl Agents {
    /// The jobs wake the main loop through `waker` when they end.
    #[must_use]
    pub fn new(waker: Arc<Waker>) -> Self {
        let (ends, arrivals) = channel();
        Self { ends, arrivals, waker, programs: fence::Agents::from_env() }
    }

    /// Reads the metadata of the agents in `conf`, so that no fencing has to wait for it.
    pub fn learn(&self, conf: &Conf) {
        let devices = conf.nodes.iter().flat_map(|node| &node.methods).flat_map(|method| &method.devices);
        let names: BTreeSet<String> = devices.map(|device| device.agent.clone()).collect();
        let programs = self.programs.clone();
        // If the thread cannot start, the metadata is read at the first fencing instead.
        let _ = thread::Builder::new().name("agents".into()).spawn(move || {
            for name in names {
                let _ = programs.describe(&name);
            }
        });
    }

    /// Starts a job. If it cannot be started, that is reported as its result.
    pub fn start(&self, job: Job) {
        let ends = self.ends.clone();
        let waker = Arc::clone(&self.waker);
        let number = job.number;
        let node = job.node.clone();
        let programs = self.programs.clone();
        let what = match job.action {
            Action::Fence(_) => "fence",
            Action::Test(..) => "test",
            Action::Unfence(_) => "unfence",
        };
        let run = move || {
            let report = |end| {
                // The send fails only if the daemon is exiting.
                let _ = ends.send((job.number, end));
                waker.wake();
            };
            if matches!(job.action, Action::Fence(_)) {
                // Report success as soon as the node is off: the cluster waits for that. Power it on afterwards.
                let (end, rest) = programs.begin(&job);
                report(end);
                for complaint in rest.finish() {
                    nines_cli::log(format_args!("node {}: {complaint}", job.node));
                }
            } else {
                report(programs.run(&job));
            }
        };

        // A thread's name is at most 15 bytes long.
        let name: String = format!("{what} {node}").chars().filter(char::is_ascii).take(15).collect();
        if let Err(error) = thread::Builder::new().name(name).spawn(run) {
            let what = format!("cannot start a thread for the fence agents: {error}");
            let _ = self.ends.send((number, End::Failed { what }));
            self.waker.wake();
        }
    }

    /// The results that have arrived since the last call, each with the number of its job.
    pub fn ended(&self) -> Vec<(u64, End)> {
        self.arrivals.try_iter().collect()
    }
}
