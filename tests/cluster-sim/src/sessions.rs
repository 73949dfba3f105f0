//! Simulated programs that take locks for named sessions, as `clvm-lock take` does. Such a lock survives the end of its
//! connection, and the end of the daemon. These programs use a separate random number generator, so the rest of a
//! history is the same with and without them.

use cluster_engine::engine::Event;
use nines_proto::ctl::{Answer, ErrorKind, Mode, Outcome, Request, Value};

use crate::check::{Held, must};
use crate::clients::both;
use crate::world::World;

/// How many calls about such locks a host can have under way at the same time.
const SESSION_CALLS: usize = 2;
/// There are few names and resources, so that programs often use the same lock.
const NAMES: [&str; 2] = ["s1", "s2"];
const RESOURCES: u64 = 3;

/// A session's name and a resource.
pub type Key = (String, String);

/// One call about a session's lock, over a connection of its own.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SessionCall {
    pub key: Key,
    state: SessionCallState,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum SessionCallState {
    Taking(Mode),
    /// The old mode, or `None` if it is not certain, and the new mode.
    Converting(Option<Mode>, Mode),
    Dropping,
    Done,
}

/// A program that runs on a host under a session's lock.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SessionLock {
    /// The program does only what this mode allows. During a conversion the lock can have the old mode or the new one.
    /// Then this mode allows only what both of them allow, and `certain` is false.
    mode: Mode,
    certain: bool,
    /// The program's number from `Storage::add_writer`.
    pub number: u64,
}

impl World {
    /// Lets a program on the host take, convert or drop a session's lock.
    pub(crate) fn session_acts(&mut self, id: u64) {
        if !self.extra_random.one_in(4) || self.host(id).daemon.is_none() || self.host(id).leaving {
            return;
        }
        let count = self.host(id).session_calls.len();
        if count > 0 && self.extra_random.one_in(6) {
            let at = self.extra_random.index(count);
            if let Some(connection) = self.host(id).session_calls.keys().nth(at).copied() {
                self.end_session_call(id, connection);
            }
        }
        let key = (
            self.extra_random.pick(&NAMES).to_owned(),
            format!("{}{}", self.plan.lock_prefix(), self.extra_random.below(RESOURCES)),
        );
        let host = self.host(id);
        if host.session_calls.len() >= SESSION_CALLS || host.session_calls.values().any(|call| call.key == key) {
            return;
        }
        let mode = host.session_locks.get(&key).map(|lock| lock.mode);
        match (mode, self.extra_random.below(3)) {
            (None, _) => {
                let mode = self.extra_random.pick(&[Mode::Ex, Mode::Ex, Mode::Pr, Mode::Pw, Mode::Cr, Mode::Nl]);
                self.take(id, key, mode);
            }
            (Some(mode), 0) => self.take(id, key, mode),
            (Some(_), 1) => self.convert_session(id, key),
            (Some(_), _) => self.drop_session(id, key),
        }
    }

    fn call_for_session(&mut self, id: u64, key: Key, state: SessionCallState, request: Request) {
        let host = self.host(id);
        // The daemon may have ended in the same moment. Then the call is skipped.
        if host.daemon.is_none() {
            return;
        }
        let connection = host.new_connection();
        host.session_calls.insert(connection, SessionCall { key, state });
        self.trace.note(self.time, || format!("n{id} session call {connection} asks: {request:?}"));
        self.send_call(id, connection, 1, request);
    }

    fn take(&mut self, id: u64, key: Key, mode: Mode) {
        let wait_ms = self.extra_random.pick(&[None, Some(0), Some(1500)]);
        let (session, resource) = key.clone();
        let session = Some(session);
        let note = String::new();
        let request = Request::Lock { resource, mode, wait_ms, sticky: true, session, note };
        self.call_for_session(id, key, SessionCallState::Taking(mode), request);
    }

    fn convert_session(&mut self, id: u64, key: Key) {
        let to = self.extra_random.pick(&Mode::ALL);
        let wait_ms = self.extra_random.pick(&[None, Some(0), Some(300)]);
        let Some(lock) = self.host(id).session_locks.get_mut(&key) else { return };
        let from = lock.certain.then_some(lock.mode);
        // The program stops doing what the new mode does not allow before it asks for that mode.
        lock.mode = both(lock.mode, to);
        lock.certain = false;
        let number = lock.number;
        let mode = lock.mode;
        self.check.storage.weaken(number, mode);
        let (session, resource) = key.clone();
        let session = Some(session);
        let request = Request::Convert { resource, mode: to, wait_ms, sticky: true, session, value: None };
        self.call_for_session(id, key, SessionCallState::Converting(from, to), request);
    }

    fn drop_session(&mut self, id: u64, key: Key) {
        if let Some(lock) = self.host(id).session_locks.remove(&key) {
            self.check.storage.remove_writer(lock.number);
        }
        let (session, resource) = key.clone();
        let request = Request::Unlock { resource, sticky: true, session: Some(session), value: None };
        self.call_for_session(id, key, SessionCallState::Dropping, request);
    }

    pub(crate) fn end_session_call(&mut self, id: u64, connection: u64) {
        if self.host(id).session_calls.remove(&connection).is_some() {
            self.trace.note(self.time, || format!("n{id} session call {connection} ends"));
            self.step(id, Event::Closed { connection });
        }
    }

    pub(crate) fn session_call_answered(&mut self, id: u64, connection: u64, answer: Answer) {
        self.trace.note(self.time, || format!("n{id} session call {connection} is told {:?}", answer.outcome));
        let Some(call) = self.host(id).session_calls.get_mut(&connection) else { return };
        let state = std::mem::replace(&mut call.state, SessionCallState::Done);
        let key = call.key.clone();
        let lock = self.host(id).session_locks.get(&key).cloned();
        match (state, answer.outcome, lock) {
            (SessionCallState::Taking(mode), Outcome::Ok(Value::Granted { generation, .. }), None) => {
                self.counts.increment("session grants");
                let held = Held { node: id, resource: key.1.clone(), mode, generation };
                if let Some(number) = self.note_grant(held, true) {
                    self.host(id).session_locks.insert(key, SessionLock { mode, certain: true, number });
                }
            }
            (
                SessionCallState::Taking(mode) | SessionCallState::Converting(_, mode),
                Outcome::Ok(Value::Granted { generation, .. }),
                Some(SessionLock { number, .. }),
            ) => {
                let verdict = self.check.storage.convert_writer(number, mode, generation);
                self.check.record(verdict);
                self.host(id).session_locks.insert(key, SessionLock { mode, certain: true, number });
            }
            (
                SessionCallState::Converting(Some(from), to),
                Outcome::Error(failure),
                Some(SessionLock { number, .. }),
            ) if !from.is_down_conversion_to(to) && !matches!(failure.kind, ErrorKind::Stopping | ErrorKind::Gone) => {
                let verdict = self.check.storage.restore_mode(number, from);
                self.check.record(verdict);
                self.host(id).session_locks.insert(key, SessionLock { mode: from, certain: true, number });
            }
            (SessionCallState::Taking(_) | SessionCallState::Converting(..), Outcome::Error(_), _)
            | (SessionCallState::Dropping, _, _) => {}
            (state, outcome, lock) => {
                let what = || format!("n{id} session call {connection} was told {outcome:?} while {state:?}, {lock:?}");
                self.check.record(must("l5_answers_fit", false, what));
            }
        }
        self.hang_up_soon(id, connection);
    }

    /// After the last fault, gives back the locks of all sessions, even those that no program knows of.
    pub(crate) fn drop_session_locks(&mut self) {
        let in_log = |world: &Self| -> Vec<(u64, Key)> {
            let Some((_, engine)) = world.newest() else { return Vec::new() };
            let granted = engine.state().locks.list().flat_map(|(resource, granted, _)| {
                let resource = resource.to_owned();
                granted
                    .into_iter()
                    .filter_map(move |holder| Some((holder.owner.node.0, (holder.owner.session?, resource.clone()))))
            });
            granted.collect()
        };
        let mut over = in_log(self);
        for host in &self.hosts {
            over.extend(host.session_locks.keys().map(|key| (host.id, key.clone())));
        }
        over.sort_unstable();
        over.dedup();
        for (id, key) in over {
            let host = self.host(id);
            if host.daemon.is_some() && !host.session_calls.values().any(|call| call.key == key) {
                self.drop_session(id, key);
            }
        }
    }
}
