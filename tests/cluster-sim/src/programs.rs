//! Simulated programs that store values in keys, and watch the keys of other programs. They use a separate random
//! number generator, so the rest of a history is the same with and without them.

use cluster_engine::engine::Event;
use nines_proto::ctl::{Answer, ErrorKind, KeyOwner, Outcome, Request, Value};

use crate::check::must;
use crate::world::World;

/// How many programs a host can have at the same time.
const PROGRAMS: usize = 2;
/// There are few keys, so that programs often use the same one.
const KEYS: [&str; 4] = ["a/1", "a/2", "b/1", "b/2"];
/// The prefixes of the keys that are watched. The number of the host selects one of them.
const WATCHED: [&str; 3] = ["", "a/", "b/"];

/// A program with one connection. It makes one call at a time, and can watch keys at the same time.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Program {
    calls: u64,
    asked: Option<Asked>,
    /// The number of the call that watches keys, and the revision after which it reports all changes.
    watches: Option<(u64, u64)>,
}

/// The call whose answer the program waits for.
#[derive(Debug, Clone, PartialEq, Eq)]
struct Asked {
    call: u64,
    request: Request,
    /// The highest revision that any client had heard of when this call was made.
    since: u64,
}

impl World {
    /// Lets a program on the host do something, such as change or read a key.
    pub(crate) fn program_acts(&mut self, id: u64) {
        if !self.extra_random.one_in(4) || self.host(id).daemon.is_none() || self.host(id).leaving {
            return;
        }
        if self.host(id).programs.len() < PROGRAMS && self.extra_random.one_in(2) {
            let host = self.host(id);
            let connection = host.new_connection();
            host.programs.insert(connection, Program::default());
        }
        let count = self.host(id).programs.len();
        if count == 0 {
            return;
        }
        let at = self.extra_random.index(count);
        let Some((connection, program)) = self.host(id).programs.iter().nth(at) else { return };
        let connection = *connection;
        let idle = program.asked.is_none();
        let watches = program.watches.is_some();
        if self.extra_random.one_in(12) {
            return self.program_ends(id, connection);
        }
        if !watches && self.extra_random.one_in(2) {
            let prefix = Self::watched_prefix(id);
            let after = self.host(id).watched_revision;
            let Some(call) = self.next_call(id, connection) else { return };
            if let Some(program) = self.host(id).programs.get_mut(&connection) {
                program.watches = Some((call, after));
            }
            self.program_calls(id, connection, call, Request::Watch { prefix: prefix.into(), after });
        } else if idle {
            self.asks(id, connection);
        }
    }

    fn watched_prefix(id: u64) -> &'static str {
        WATCHED[usize::try_from(id).unwrap_or_default() % WATCHED.len()]
    }

    fn next_call(&mut self, id: u64, connection: u64) -> Option<u64> {
        let program = self.host(id).programs.get_mut(&connection)?;
        program.calls += 1;
        Some(program.calls)
    }

    fn asks(&mut self, id: u64, connection: u64) {
        let key = self.extra_random.pick(&KEYS).to_owned();
        let known = self.check.keys.revision_of(&key);
        let if_revision = match self.extra_random.below(4) {
            0 => Some(known),
            1 => Some(self.extra_random.below(known + 1)),
            _ => None,
        };
        let request = match self.extra_random.below(8) {
            0..=3 => {
                let owner = self.extra_random.pick(&[
                    KeyOwner::Cluster,
                    KeyOwner::Cluster,
                    KeyOwner::Connection,
                    KeyOwner::Host,
                ]);
                let value = format!("v{}", self.number());
                Request::Put { key, value, if_revision, owner }
            }
            4 => Request::Delete { key, if_revision },
            5 => Request::Keys { prefix: Self::watched_prefix(self.time).into(), stale: self.extra_random.one_in(2) },
            _ => Request::Get { key, stale: self.extra_random.one_in(4) },
        };
        let since = self.check.keys.heard();
        let Some(call) = self.next_call(id, connection) else { return };
        if let Some(program) = self.host(id).programs.get_mut(&connection) {
            program.asked = Some(Asked { call, request: request.clone(), since });
        }
        self.counts.increment("calls about keys");
        self.program_calls(id, connection, call, request);
    }

    fn program_calls(&mut self, id: u64, connection: u64, call: u64, request: Request) {
        self.trace.note(self.time, || format!("n{id} program {connection} asks: {request:?}"));
        self.send_call(id, connection, call, request);
    }

    pub(crate) fn program_ends(&mut self, id: u64, connection: u64) {
        if self.host(id).programs.remove(&connection).is_some() {
            self.trace.note(self.time, || format!("n{id} program {connection} ends"));
            self.step(id, Event::Closed { connection });
        }
    }

    pub(crate) fn program_answered(&mut self, id: u64, connection: u64, answer: Answer) {
        self.trace.note(self.time, || format!("n{id} program {connection} is told {:?}", answer.outcome));
        let Some(program) = self.host(id).programs.get_mut(&connection) else { return };
        if let Some((_, after)) = program.watches.take_if(|(call, _)| *call == answer.id) {
            if let Outcome::Ok(Value::Events { revision, events }) = answer.outcome {
                let verdict = self.check.keys.c4_watched(Self::watched_prefix(id), after, revision, &events);
                self.check.record(verdict);
                self.counts.add("changes watched", events.len() as u64);
                let watched = &mut self.host(id).watched_revision;
                *watched = revision.max(*watched);
            }
            return;
        }
        let Some(Asked { request, since, .. }) = program.asked.take_if(|asked| asked.call == answer.id) else {
            let what = || format!("n{id} program {connection} was told {answer:?}, which it did not ask");
            return self.check.record(must("l5_answers_fit", false, what));
        };
        let keys = &mut self.check.keys;
        let verdict = match (&request, answer.outcome) {
            (Request::Put { key, value, .. }, Outcome::Ok(Value::Revision { revision })) => {
                keys.c4_changed(key, Some(value), revision, since)
            }
            (Request::Delete { key, .. }, Outcome::Ok(Value::Revision { revision })) => {
                keys.c4_changed(key, None, revision, since)
            }
            (Request::Get { key, stale }, Outcome::Ok(Value::Key { revision, entry })) => {
                keys.c4_read(key, entry.as_ref(), revision, (!stale).then_some(since))
            }
            (Request::Keys { prefix, stale }, Outcome::Ok(Value::Keys { revision, entries })) => {
                keys.c4_listed(prefix, &entries, revision, (!stale).then_some(since))
            }
            // A daemon that is ending, or was out of the cluster for too long, does not know whether the change was
            // made.
            (_, Outcome::Error(failure)) if matches!(failure.kind, ErrorKind::Stopping | ErrorKind::Gone) => Ok(()),
            (Request::Put { value, .. }, Outcome::Error(_)) => keys.c4_refused(value),
            (_, Outcome::Error(_)) => Ok(()),
            (request, outcome) => must("l5_answers_fit", false, || format!("{request:?} was answered {outcome:?}")),
        };
        self.check.record(verdict);
    }

    /// After the last fault, ends each program that has its answer. Returns true when no programs are left, and no keys
    /// that belong to their connections.
    pub(crate) fn end_programs(&mut self) -> bool {
        for id in self.ids() {
            let over = |(connection, program): (&u64, &Program)| program.asked.is_none().then_some(*connection);
            for connection in self.host(id).programs.iter().filter_map(over).collect::<Vec<_>>() {
                self.program_ends(id, connection);
            }
        }
        let verdict = self.check.keys.c4_refused_stay_out();
        self.check.record(verdict);
        let gone = self.hosts.iter().all(|host| host.programs.is_empty());
        gone && self.engines().all(|(_, engine)| {
            engine.state().keys.list("").all(|(_, entry)| entry.owner.is_none_or(|owner| owner.connection.is_none()))
        })
    }
}
