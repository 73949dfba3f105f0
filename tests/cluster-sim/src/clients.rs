//! Clients on the hosts: they take locks, convert them to other modes, and give them back.

use cluster_engine::engine::{Caller, Event};
use nines_proto::ctl::{Answer, Call, ErrorKind, Mode, Outcome, Request, Value};

use crate::check::{Fencing, Held};
use crate::clock::MS;
use crate::host::{Client, ClientState};
use crate::world::{Happening, World};

/// There are few resources, so that clients often want the same one.
const RESOURCES: u64 = 3;
/// How many clients a host can have at the same time.
const CLIENTS: usize = 6;

impl World {
    pub(crate) fn call(&mut self, id: u64, connection: u64, request: Request) {
        if self.host(id).daemon.is_none() {
            // The daemon has ended in the same moment, so the call gets no answer and the client goes away.
            if let Some(client) = self.host(id).clients.remove(&connection) {
                self.look_after_domain(id, &client);
            }
            return;
        }
        self.send_call(id, connection, 1, request);
    }

    /// Gives the host's daemon a request of root. `call` is its number on this connection.
    pub(crate) fn send_call(&mut self, id: u64, connection: u64, call: u64, request: Request) {
        let caller = Caller { connection, may_change_state: true, who: "uid 0".into() };
        self.step(id, Event::Call { caller, call: Call { id: call, request } });
    }

    /// Opens a new connection to the host's daemon, and returns its number.
    pub(crate) fn connect(&mut self, id: u64, client: Client) -> u64 {
        let host = self.host(id);
        let connection = host.new_connection();
        host.clients.insert(connection, client);
        connection
    }

    /// Lets a client on the host do something, such as ask for a lock or give it back.
    pub(crate) fn client_acts(&mut self, id: u64) {
        if self.host(id).daemon.is_none() || self.host(id).leaving {
            return;
        }
        if self.host(id).clients.len() < CLIENTS && self.random.one_in(2) {
            if self.random.one_in(8) {
                self.domain_acts(id);
            } else {
                self.ask(id);
            }
        }
        let count = self.host(id).clients.len();
        if count == 0 {
            return;
        }
        let at = self.random.index(count);
        let Some((connection, client)) = self.host(id).clients.iter().nth(at) else { return };
        let connection = *connection;
        let state = client.state;
        if self.plan.programs && self.extra_random.one_in(6) {
            match state {
                ClientState::Asking | ClientState::Converting(..) => return self.cancel(id, connection),
                ClientState::Cancelled => return self.ask_again(id, connection),
                _ => {}
            }
        }
        match (state, self.random.below(12)) {
            (_, 0) => self.hang_up(id, connection),
            (ClientState::Holding(number), 1..=3) => self.convert(id, connection, number),
            (ClientState::Holding(number), 4..) => self.give_back(id, connection, number),
            _ => {}
        }
    }

    fn ask(&mut self, id: u64) {
        let resource = format!("{}{}", self.plan.lock_prefix(), self.random.below(RESOURCES));
        let mode = self.random.pick(&[Mode::Ex, Mode::Ex, Mode::Pr, Mode::Pw, Mode::Cr, Mode::Cw, Mode::Nl]);
        let sticky = self.random.one_in(3);
        let wait_ms = self.random.pick(&[None, Some(0), Some(500), Some(5000)]);
        let host = self.host(id);
        // A sticky lock belongs to the whole host. So skip the request if the host already has or awaits this lock.
        if sticky
            && (host.domains.contains_key(&resource)
                || host.clients.values().any(|client| client.sticky && client.resource == resource))
        {
            return;
        }
        let client = Client { resource: resource.clone(), mode, sticky, state: ClientState::Asking };
        let connection = self.connect(id, client);
        self.trace.note(self.time, || {
            format!("n{id} client {connection} asks for {resource} in {mode}, sticky {sticky}, waits {wait_ms:?}")
        });
        let request = Request::Lock { resource, mode, wait_ms, sticky, session: None, note: String::new() };
        self.call(id, connection, request);
    }

    /// Lets a waiting client withdraw its request.
    fn cancel(&mut self, id: u64, connection: u64) {
        self.counts.increment("cancelled requests");
        self.trace.note(self.time, || format!("n{id} client {connection} cancels"));
        self.send_call(id, connection, 2, Request::Cancel { call: 1 });
    }

    /// Lets a client that has withdrawn its request ask again.
    fn ask_again(&mut self, id: u64, connection: u64) {
        self.set_client_state(id, connection, ClientState::Asking);
        let Some(Client { resource, mode, .. }) = self.host(id).clients.get(&connection).cloned() else { return };
        self.trace.note(self.time, || format!("n{id} client {connection} asks for {resource} in {mode} once more"));
        let sticky = false;
        let session = None;
        let note = String::new();
        self.call(id, connection, Request::Lock { resource, mode, wait_ms: None, sticky, session, note });
    }

    /// Returns a new value for the lock's value block, or at random `None`. Only modes PW and EX may write a value.
    fn value(&mut self, from: Mode) -> Option<String> {
        let writes = self.plan.programs && from >= Mode::Pw && self.extra_random.one_in(2);
        writes.then(|| format!("{:064x}", self.number()))
    }

    fn convert(&mut self, id: u64, connection: u64, number: u64) {
        let to = self.random.pick(&Mode::ALL);
        let wait_ms = self.random.pick(&[None, Some(0), Some(300)]);
        let Some(client) = self.host(id).clients.get_mut(&connection) else { return };
        if client.mode == to {
            return;
        }
        client.state = ClientState::Converting(number, to);
        let resource = client.resource.clone();
        let from = client.mode;
        // The client stops doing what the new mode does not allow before it asks for that mode.
        self.check.storage.weaken(number, both(from, to));
        self.trace.note(self.time, || format!("n{id} client {connection} converts {resource} from {from} to {to}"));
        let value = if from.is_down_conversion_to(to) { self.value(from) } else { None };
        let request = Request::Convert { resource, mode: to, wait_ms, sticky: false, session: None, value };
        self.call(id, connection, request);
    }

    pub(crate) fn give_back(&mut self, id: u64, connection: u64, number: u64) {
        self.check.storage.remove_writer(number);
        let Some(client) = self.host(id).clients.get_mut(&connection) else { return };
        client.state = ClientState::Returning;
        let resource = client.resource.clone();
        let mode = client.mode;
        let value = self.value(mode);
        self.trace.note(self.time, || format!("n{id} client {connection} gives {resource} back"));
        self.call(id, connection, Request::Unlock { resource, sticky: false, session: None, value });
    }

    pub(crate) fn hang_up(&mut self, id: u64, connection: u64) {
        let Some(client) = self.host(id).clients.remove(&connection) else {
            return self.end_session_call(id, connection);
        };
        if let ClientState::Holding(number) | ClientState::Converting(number, _) = client.state {
            self.check.storage.remove_writer(number);
        }
        self.trace.note(self.time, || format!("n{id} client {connection} hangs up"));
        self.look_after_domain(id, &client);
        self.step(id, Event::Closed { connection });
    }

    /// Lets the client disconnect as soon as the daemon has finished its present step.
    pub(crate) fn hang_up_soon(&mut self, host: u64, connection: u64) {
        self.after(MS / 10, Happening::HangUp { host, connection });
    }

    pub(crate) fn answered(&mut self, id: u64, connection: u64, answer: Answer) {
        if self.host(id).programs.contains_key(&connection) {
            return self.program_answered(id, connection, answer);
        }
        if self.plan.kept && !self.host(id).clients.contains_key(&connection) {
            return self.keeper_answered(id, connection, answer);
        }
        if self.host(id).session_calls.contains_key(&connection) {
            return self.session_call_answered(id, connection, answer);
        }
        let Some(client) = self.host(id).clients.get(&connection).cloned() else { return };
        self.trace.note(self.time, || format!("n{id} client {connection} is told {:?}", answer.outcome));
        // Call 1 is the request, and call 2 cancels it. Ignore the answer to call 2, because the answer to call 1 shows
        // whether the request was cancelled.
        if answer.id != 1 {
            return;
        }
        let Client { resource, mode, sticky, state } = client;
        if let Outcome::Ok(Value::Granted { generation, value }) = &answer.outcome {
            let verdict = self.check.values.l4_told(*generation, &resource, value.as_ref());
            self.check.record(verdict);
        }
        match (state, answer.outcome) {
            (ClientState::Asking, Outcome::Ok(Value::Granted { generation, .. })) if sticky => {
                self.domain_runs(id, resource, mode, generation);
                self.hang_up_soon(id, connection);
            }
            (ClientState::Asking, Outcome::Ok(Value::Granted { generation, .. })) => {
                let Some(number) = self.note_grant(Held { node: id, resource, mode, generation }, false) else {
                    return;
                };
                self.set_client_state(id, connection, ClientState::Holding(number));
            }
            (ClientState::Converting(number, to), Outcome::Ok(Value::Granted { generation, .. })) => {
                self.counts.increment("conversions");
                let verdict = self.check.storage.convert_writer(number, to, generation);
                self.check.record(verdict);
                self.set_client_state(id, connection, ClientState::Holding(number));
                if let Some(client) = self.host(id).clients.get_mut(&connection) {
                    client.mode = to;
                }
            }
            (ClientState::Converting(number, to), Outcome::Error(_)) => {
                self.set_client_state(id, connection, ClientState::Holding(number));
                // The client asked for a weaker mode and was refused. It has already stopped using its old rights, so
                // it gives up the lock.
                if mode.is_down_conversion_to(to) {
                    self.hang_up_soon(id, connection);
                } else {
                    let verdict = self.check.storage.restore_mode(number, mode);
                    self.check.record(verdict);
                }
            }
            (ClientState::Offering(_) | ClientState::Accepting | ClientState::Retracting(_), outcome) => {
                self.moving_answered(id, connection, (&resource, mode), state, outcome);
            }
            (ClientState::Leaving, outcome) => {
                let left = matches!(outcome, Outcome::Ok(_));
                self.counts.increment(if left { "leaves" } else { "leaves refused" });
                self.host(id).leaving = left;
                self.hang_up_soon(id, connection);
            }
            (ClientState::Asking, Outcome::Error(failure)) if failure.kind == ErrorKind::Cancelled && !sticky => {
                self.set_client_state(id, connection, ClientState::Cancelled);
            }
            (ClientState::Asking, Outcome::Error(_)) | (ClientState::Returning, _) => self.hang_up_soon(id, connection),
            (state, outcome) => {
                let what = || format!("n{id} client {connection} was told {outcome:?} while {state:?}");
                self.check.record(crate::check::must("l5_answers_fit", false, what));
            }
        }
    }

    pub(crate) fn set_client_state(&mut self, id: u64, connection: u64, state: ClientState) {
        if let Some(client) = self.host(id).clients.get_mut(&connection) {
            client.state = state;
        }
    }

    /// Notes that a holder was told of its grant, and may write from now on. Returns its number from
    /// `Storage::add_writer`.
    pub(crate) fn note_grant(&mut self, held: Held, again: bool) -> Option<u64> {
        self.counts.increment("grants");
        let open = self.host(held.node).had_access;
        self.check.record(Fencing::f9_access_before_grants(&held, open));
        match self.check.storage.add_writer(held, again) {
            Ok(number) => Some(number),
            Err(violation) => {
                self.check.record(Err(violation));
                None
            }
        }
    }
}

/// A mode that allows only what both `one` and `other` allow.
pub(crate) fn both(one: Mode, other: Mode) -> Mode {
    if one == other || one.is_down_conversion_to(other) {
        other
    } else if other.is_down_conversion_to(one) {
        one
    } else {
        Mode::Cr
    }
}
