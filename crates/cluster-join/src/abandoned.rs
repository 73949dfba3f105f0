//! Connections whose client was killed before it released its locks and keys.
//!
//! Programs that the client had started may still write to shared disks. So the client's locks stay held until all
//! these programs have ended, or were killed by [`crate::survivors`].

use std::sync::Arc;
use std::sync::mpsc::Receiver;

use cluster_engine::engine::Survivor;
use nines_cli::log;

use crate::holders::Holder;
use crate::net::Waker;
use crate::survivors;

/// The connections of dead clients, whose locks are not released yet.
#[derive(Debug)]
pub struct Abandoned {
    waker: Arc<Waker>,
    connections: Vec<Connection>,
}

#[derive(Debug)]
struct Connection {
    holder: Holder,
    /// Receives the list of the programs that still run, each time it changes. `None` until a thread looks for them.
    programs: Option<Receiver<Vec<Survivor>>>,
}

impl Abandoned {
    /// `waker` wakes the main loop when the list of programs that a dead client left running changes.
    #[must_use]
    pub fn new(waker: Arc<Waker>) -> Self {
        Self { waker, connections: Vec::new() }
    }

    pub fn add(&mut self, holder: Holder) {
        self.connections.push(Connection { holder, programs: None });
    }

    /// The connections whose programs have all ended. Each is returned once.
    pub fn take_ended(&mut self) -> Vec<u64> {
        let ended = self.connections.extract_if(.., |connection| connection.poll_ended(&self.waker));
        ended.map(|connection| connection.holder.connection).collect()
    }
}

impl Connection {
    /// Whether all programs of the connection have ended. The first call starts the search for them.
    fn poll_ended(&mut self, waker: &Arc<Waker>) -> bool {
        // The kernel did not report the inode number of the client's socket. Without that number, the programs that the
        // client has started cannot be found, so the daemon does not wait for them.
        if self.holder.socket == 0 {
            return true;
        }
        let Some(programs) = &self.programs else {
            // If no thread can be started, the next turn of the main loop tries again.
            self.programs = survivors::watch(vec![self.holder.clone()], Arc::clone(waker)).ok();
            return false;
        };
        let Some(still_running) = programs.try_iter().last() else { return false };
        if !still_running.is_empty() {
            let pid = self.holder.pid;
            log(format_args!(
                "pid {pid} has ended without releasing its locks; they stay held until these programs have ended too: \
                 {}",
                Survivor::list(&still_running)
            ));
        }
        still_running.is_empty()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::net::wake_pair;
    use nix::poll::{PollFd, PollFlags, PollTimeout, poll};
    use std::os::fd::AsFd;
    use std::process::Command;

    #[test]
    fn a_connection_has_ended_when_what_was_started_under_its_locks_has() {
        let (waker, wakeup) = wake_pair().unwrap();
        let mut abandoned = Abandoned::new(Arc::new(waker));
        let number = 3_141_592_653;
        let mut child =
            Command::new("sleep").arg("1000").env("CLUSTER_LOCK_CONNECTION", number.to_string()).spawn().unwrap();
        abandoned.add(Holder { connection: 1, pid: 1, start: 1, socket: number });
        abandoned.add(Holder { connection: 2, pid: 1, start: 1, socket: number + 1 });
        let mut next = || loop {
            let ended = abandoned.take_ended();
            if !ended.is_empty() {
                return ended;
            }
            poll(&mut [PollFd::new(wakeup.as_fd(), PollFlags::POLLIN)], PollTimeout::from(20u8)).unwrap();
            wakeup.clear();
        };
        assert_eq!(next(), [2]);
        child.kill().unwrap();
        child.wait().unwrap();
        assert_eq!(next(), [1]);
    }
}
