//! How keepers and commands on a host talk to its cluster-join.

use cluster_engine::engine::Event;
use nines_proto::ctl::{Answer, KeyEntry, KeyOwner, LockState, Outcome, Request, Status, Value};
use nines_proto::records::keys;

use super::{Next, What};
use crate::clock::{MS, SECOND};
use crate::world::World;

/// How long programs wait for an answer.
const PATIENCE: u64 = 10 * SECOND;

/// The name of a domain's lock.
pub fn lock(domain: &str) -> String {
    format!("D_{domain}")
}

/// A request that changes a key only if the key still has this revision. Without a value, it deletes the key.
pub fn write(key: String, value: Option<String>, revision: u64) -> Request {
    let if_revision = Some(revision);
    match value {
        Some(value) => Request::Put { key, value, if_revision, owner: KeyOwner::Cluster },
        None => Request::Delete { key, if_revision },
    }
}

impl World {
    /// Sends a request to the host's cluster-join. `next` says what the calling program does with the answer.
    pub(super) fn ask_cluster(&mut self, id: u64, next: Next, request: Request) {
        let host = self.host(id);
        if host.daemon.is_none() {
            return self.kept_after(id, MS, What::GoOn(next, None));
        }
        let connection = host.new_connection();
        host.kept.calls.insert(connection, next);
        self.trace.note(self.time, || format!("n{id} keeper {connection} asks: {request:?}"));
        self.kept_after(id, PATIENCE, What::TooLate { connection });
        self.send_call(id, connection, 1, request);
    }

    /// Makes a call that cluster-join answers without other nodes. `None`: cluster-join does not run, or is stopped.
    pub(super) fn read(&mut self, id: u64, request: Request) -> Option<Value> {
        let host = self.host(id);
        host.daemon.as_ref().filter(|daemon| !daemon.stopped)?;
        let connection = host.new_connection();
        host.kept.calls.insert(connection, Next::Read);
        self.send_call(id, connection, 1, request);
        self.host(id).kept.calls.remove(&connection);
        match self.host(id).kept.answer.take() {
            Some(Outcome::Ok(value)) => Some(value),
            _ => None,
        }
    }

    pub(super) fn status(&mut self, id: u64) -> Option<Status> {
        match self.read(id, Request::Status)? {
            Value::Status(status) => Some(*status),
            _ => None,
        }
    }

    pub(super) fn lock_states(&mut self, id: u64) -> Option<Vec<LockState>> {
        match self.read(id, Request::Locks)? {
            Value::Locks(locks) => Some(locks),
            _ => None,
        }
    }

    /// The keys of the keepers, as this host's daemon knows them.
    pub(super) fn known_keys(&mut self, id: u64) -> Option<Vec<KeyEntry>> {
        match self.read(id, Request::Keys { prefix: keys::XEN.into(), stale: true })? {
            Value::Keys { entries, .. } => Some(entries),
            _ => None,
        }
    }

    /// The generation of the domain's lock, and whether the lock is offered to another host. `None` if this host does
    /// not have the lock.
    pub(super) fn own_lock(&mut self, id: u64, domain: &str) -> Option<(u64, bool)> {
        let locks = self.lock_states(id)?;
        let lock = locks.into_iter().find(|state| state.resource == lock(domain))?;
        let holder = lock.granted.into_iter().find(|holder| holder.node == super::name(id))?;
        Some((holder.generation, holder.offered_to.is_some()))
    }

    pub(crate) fn keeper_answered(&mut self, id: u64, connection: u64, answer: Answer) {
        let Some(next) = self.host(id).kept.calls.remove(&connection) else { return };
        if next == Next::Read {
            self.host(id).kept.answer = Some(answer.outcome);
            return;
        }
        self.trace.note(self.time, || format!("n{id} keeper {connection} is told {:?}", answer.outcome));
        // cluster-join has not finished the step that gave this answer. So the program goes on a moment later.
        self.kept_after(id, MS / 10, What::GoOn(next, Some(answer.outcome)));
    }

    pub(super) fn stop_waiting(&mut self, id: u64, connection: u64) {
        if let Some(next) = self.host(id).kept.calls.remove(&connection) {
            self.trace.note(self.time, || format!("n{id} keeper {connection} does not wait any more"));
            self.step(id, Event::Closed { connection });
            self.go_on(id, next, None);
        }
    }

    /// Ends all pending calls without an answer, because the host's daemon has ended and closed their connections.
    pub(crate) fn keepers_lose_daemon(&mut self, id: u64) {
        self.host(id).kept.last_read = None;
        for next in std::mem::take(&mut self.host(id).kept.calls).into_values() {
            self.kept_after(id, MS, What::GoOn(next, None));
        }
    }
}
