//! Simulated domains, which run under sticky locks. A domain keeps running without the daemon and without the client
//! that started it. It ends only when it is stopped, has moved to another host, or its host is off.

use nines_proto::ctl::{ErrorKind, Mode, Outcome, Request, Value};

use crate::check::Held;
use crate::clock::{MS, SECOND};
use crate::host::{Client, ClientState, Domain};
use crate::world::{Happening, World};

impl World {
    /// The host was granted a sticky lock, so the domain of that lock starts there.
    pub(crate) fn domain_runs(&mut self, id: u64, resource: String, mode: Mode, generation: u64) {
        let known = self.host(id).domains.get(&resource);
        if known.is_some_and(|domain| (domain.mode, domain.generation) == (mode, generation)) {
            return;
        }
        let held = Held { node: id, resource: resource.clone(), mode, generation };
        let number = self.note_grant(held, true);
        self.host(id).domains.insert(resource, Domain { mode, generation, number, offer: None });
    }

    /// Stops one of the host's domains, or offers it to another host.
    pub(crate) fn domain_acts(&mut self, id: u64) {
        let count = self.host(id).domains.len();
        if count == 0 {
            return;
        }
        let at = self.random.index(count);
        let Some((resource, domain)) = self.host(id).domains.iter().nth(at) else { return };
        let resource = resource.clone();
        let running = domain.number.is_some();
        if !running {
            return;
        }
        let others: Vec<u64> = self.ids().filter(|other| *other != id).collect();
        if self.random.one_in(2) && !others.is_empty() {
            let to = self.random.pick(&others);
            self.offer(id, resource, to);
        } else {
            self.stop_domain(id, resource);
        }
    }

    pub(crate) fn stop_domain(&mut self, id: u64, resource: String) {
        if let Some(number) = self.host(id).domains.remove(&resource).and_then(|domain| domain.number) {
            self.check.storage.remove_writer(number);
        }
        self.trace.note(self.time, || format!("n{id} stops the domain of {resource}"));
        let client = Client { resource: resource.clone(), mode: Mode::Nl, sticky: true, state: ClientState::Returning };
        let connection = self.connect(id, client);
        self.call(id, connection, Request::Unlock { resource, sticky: true, session: None, value: None });
    }

    fn offer(&mut self, id: u64, resource: String, to: u64) {
        if let Some(number) = self.pause_domain(id, &resource) {
            self.check.storage.remove_writer(number);
        }
        self.trace.note(self.time, || format!("n{id} offers {resource} to n{to}"));
        let client =
            Client { resource: resource.clone(), mode: Mode::Nl, sticky: true, state: ClientState::Offering(to) };
        let connection = self.connect(id, client);
        let boot = self.host(id).boot;
        let after = self.random.between(100 * MS, 3 * SECOND);
        self.after(after, Happening::GiveUpMoving { host: id, boot, resource: resource.clone() });
        self.call(id, connection, Request::Offer { resource, to: format!("n{to}") });
    }

    fn pause_domain(&mut self, id: u64, resource: &str) -> Option<u64> {
        self.host(id).domains.get_mut(resource)?.number.take()
    }

    pub(crate) fn accept(&mut self, id: u64, resource: String, offer: u64, mode: Mode) {
        let host = self.host(id);
        if host.daemon.is_none() || host.leaving || host.domains.contains_key(&resource) {
            return;
        }
        let client = Client { resource: resource.clone(), mode, sticky: true, state: ClientState::Accepting };
        let connection = self.connect(id, client);
        self.call(id, connection, Request::Accept { resource, offer });
    }

    /// The source of a migration has waited long enough for the destination. It takes the domain back, unless the
    /// destination has accepted it.
    pub(crate) fn give_up_moving(&mut self, id: u64, boot: u64, resource: String) {
        let host = self.host(id);
        if host.boot != boot || !host.on {
            return;
        }
        let Some(domain) = host.domains.get(&resource).filter(|domain| domain.number.is_none()).cloned() else {
            return;
        };
        let Some(offer) = domain.offer else {
            // The number of the offer is not known, so no host can accept it. But a client may still wait for the
            // answer with the number.
            let offering =
                |client: &Client| client.resource == resource && matches!(client.state, ClientState::Offering(_));
            let asking = host.clients.values().any(offering);
            if asking && host.daemon.is_some() {
                return self.after(SECOND, Happening::GiveUpMoving { host: id, boot, resource });
            }
            return self.domain_goes_on(id, &resource, &domain);
        };
        if self.host(id).daemon.is_none() {
            return self.after(SECOND, Happening::GiveUpMoving { host: id, boot, resource });
        }
        let client =
            Client { resource: resource.clone(), mode: Mode::Nl, sticky: true, state: ClientState::Retracting(offer) };
        let connection = self.connect(id, client);
        self.call(id, connection, Request::Retract { resource, offer });
    }

    /// A client has ended. If it was moving a domain, another program finishes or undoes the move a little later.
    pub(crate) fn look_after_domain(&mut self, host: u64, client: &Client) {
        if matches!(client.state, ClientState::Offering(_) | ClientState::Retracting(_)) {
            let boot = self.host(host).boot;
            let resource = client.resource.clone();
            self.after(SECOND, Happening::GiveUpMoving { host, boot, resource });
        }
    }

    /// The domain that is paused for a migration, if its lock still has this offer.
    fn offered(&mut self, id: u64, resource: &str, offer: u64) -> Option<Domain> {
        let domain = self.host(id).domains.get(resource)?;
        (domain.number.is_none() && domain.offer == Some(offer)).then(|| domain.clone())
    }

    fn domain_goes_on(&mut self, id: u64, resource: &str, domain: &Domain) {
        let Domain { mode, generation, .. } = *domain;
        let held = Held { node: id, resource: resource.to_owned(), mode, generation };
        let number = match self.check.storage.resume_writer(held) {
            Ok(number) => Some(number),
            Err(violation) => return self.check.record(Err(violation)),
        };
        if let Some(domain) = self.host(id).domains.get_mut(resource) {
            domain.number = number;
            domain.offer = None;
        }
    }

    pub(crate) fn moving_answered(
        &mut self,
        id: u64,
        connection: u64,
        (resource, mode): (&str, Mode),
        state: ClientState,
        outcome: Outcome,
    ) {
        self.hang_up_soon(id, connection);
        match (state, outcome) {
            (ClientState::Offering(to), Outcome::Ok(Value::Offered { offer })) => {
                if let Some(domain) = self.host(id).domains.get_mut(resource) {
                    domain.offer = Some(offer);
                    let mode = domain.mode;
                    let after = self.random.between(MS, 2 * SECOND);
                    let what = Happening::Accept { host: to, resource: resource.to_owned(), offer, mode };
                    self.after(after, what);
                }
            }
            (ClientState::Accepting, Outcome::Ok(Value::Granted { generation, .. })) => {
                self.counts.increment("migrations");
                self.domain_runs(id, resource.to_owned(), mode, generation);
            }
            (ClientState::Retracting(offer), Outcome::Ok(_)) => {
                if let Some(domain) = self.offered(id, resource, offer) {
                    self.domain_goes_on(id, resource, &domain);
                }
            }
            // The destination has accepted the offer. So the domain runs there, and is removed from this host.
            (ClientState::Retracting(offer), Outcome::Error(failure)) if failure.kind == ErrorKind::NotHeld => {
                if self.offered(id, resource, offer).is_some() {
                    self.host(id).domains.remove(resource);
                }
            }
            // `look_after_domain` retries when the client hangs up. A second retry here would double the clients.
            (ClientState::Offering(_) | ClientState::Accepting | ClientState::Retracting(_), Outcome::Error(_)) => {}
            (state, outcome) => {
                let what = || format!("n{id} client {connection} was told {outcome:?} while {state:?}");
                self.check.record(crate::check::must("l5_answers_fit", false, what));
            }
        }
    }
}
