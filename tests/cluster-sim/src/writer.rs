//! The daemon's thread for the disk. It does one write after the other, and any of them may take long.

use cluster_conf::NodeId;
use cluster_engine::engine::Event;
use cluster_engine::log::{Identity, Write};

use crate::clock::{MS, SECOND};
use crate::host::Daemon;
use crate::world::{Happening, World, at};

#[derive(Debug)]
pub enum Job {
    Log(Write),
    Identity(Identity),
}

impl Job {
    pub(crate) fn identity(&self) -> Option<&Identity> {
        match self {
            Self::Log(_) => None,
            Self::Identity(identity) => Some(identity),
        }
    }
}

impl Daemon {
    pub(crate) fn writes_identity(&self) -> bool {
        self.writing.iter().any(|job| job.identity().is_some())
    }
}

impl World {
    /// Does the next write. Returns false if there is none, or if it takes time.
    pub(crate) fn write_next(&mut self, id: u64) -> bool {
        let is_due = |daemon: &&Daemon| !daemon.is_waiting && !daemon.writing.is_empty();
        let Some(run) = self.host(id).daemon.as_ref().filter(is_due).map(|daemon| daemon.run) else { return false };
        let Some(span) = self.write_time(id) else {
            self.finish_write(id);
            return true;
        };
        self.trace.note(self.time, || format!("n{id}'s disk takes {} ms", span / MS));
        self.stalls_end = self.stalls_end.max(self.time + span);
        self.host(id).daemon.iter_mut().for_each(|daemon| daemon.is_waiting = true);
        self.after(span, Happening::Written { host: id, run });
        false
    }

    fn write_time(&mut self, id: u64) -> Option<u64> {
        if let Some(left) = self.hosts[at(id)].stalled_until.checked_sub(self.time).filter(|left| *left > 0) {
            return Some(left);
        }
        if !self.faults.slow_disk || !self.random.one_in(60) {
            return None;
        }
        let span = self.random.pick(&[5 * MS, 50 * MS, 500 * MS, 1500 * MS, 4 * SECOND]);
        if !self.extra_random.one_in(40) {
            return Some(span);
        }
        self.counts.increment("long stalls");
        Some(self.extra_random.between(4 * SECOND, 80 * SECOND))
    }

    /// A slow write has ended.
    pub(crate) fn written(&mut self, id: u64, run: u64) {
        let Some(daemon) = self.host(id).daemon.as_mut().filter(|daemon| daemon.run == run) else { return };
        if daemon.stopped {
            return self.after(50 * MS, Happening::Written { host: id, run });
        }
        daemon.is_waiting = false;
        let was_silent = daemon.engine.is_silent();
        self.counts.add("silent nodes whose disk returned", u64::from(was_silent));
        let time = self.time;
        let host = self.host(id);
        let clock = host.clock;
        host.daemon.iter_mut().for_each(|daemon| daemon.read_at = clock.read(daemon.started, time));
        self.finish_write(id);
        self.step(id, Event::Tick);
    }

    fn finish_write(&mut self, id: u64) {
        let Some(job) = self.host(id).daemon.as_mut().and_then(|daemon| daemon.writing.pop_front()) else { return };
        let is_identity = matches!(job, Job::Identity(_));
        self.store(id, job);
        let Some(daemon) = self.host(id).daemon.as_mut() else { return };
        let mut result = Ok(());
        if is_identity {
            daemon.engine.identity_written(daemon.read_at);
        } else {
            result = daemon.engine.written(daemon.read_at);
        }
        let actions = daemon.engine.take_actions();
        self.engine_works(id, result);
        self.perform(id, actions);
    }

    fn store(&mut self, id: u64, job: Job) {
        let identity = match job {
            Job::Log(write) => return self.host(id).disk.write(write),
            Job::Identity(identity) => identity,
        };
        let boot = self.host(id).boot;
        self.check.fencing.note_run(NodeId(id), identity.incarnation, boot);
        let known = self.host(id).disk.identity.forced.epoch;
        let forced = &identity.forced;
        // If `peer` is not set, the node has not just decided to continue alone. It has lost its log, and has learned its
        // earlier decision from the other nodes.
        if forced.node == NodeId(id) && forced.peer != NodeId::NONE && forced.epoch > known {
            self.check_going_alone(id, forced);
        }
        self.host(id).disk.identity = identity;
    }

    /// Leaves the disk as the end of a daemon with these unfinished writes may leave it.
    pub(crate) fn interrupt(&mut self, id: u64, jobs: impl IntoIterator<Item = Job>) {
        for job in jobs {
            match job {
                Job::Log(write) if self.faults.torn_writes => {
                    return self.hosts[at(id)].disk.tear(&write, &mut self.random);
                }
                Job::Identity(_) if self.extra_random.one_in(2) => self.store(id, job),
                _ => return,
            }
        }
    }
}
