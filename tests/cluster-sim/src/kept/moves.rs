//! A simplified `xen-domctl migrate`, which moves domains while the keepers run. Another simulation tests the two state
//! machines of the real command.

use nines_proto::ctl::{ErrorKind, Outcome, Request, Value};
use nines_proto::records::copies::{Entry, Record};
use nines_proto::records::keys;

use super::calls::{lock, write};
use super::guests::Guest;
use super::mirror::Gate;
use super::{Next, What, name, raid};
use crate::clock::{MS, SECOND};
use crate::world::World;

/// How long the source waits for the destination before it takes the domain back.
const PATIENCE: u64 = 5 * SECOND;

/// The step that a migration has reached.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Move {
    /// The source has offered the lock to the host with this id, and waits for the number of the offer.
    Offer(u64),
    /// The guest's memory is being copied. The fields are the destination and the number of the offer.
    Copy(u64, u64),
    /// On the destination: the suspended guest has arrived from the host `from`, with these copies.
    Arrival(Sent),
    Acceptance(Sent),
    /// On the destination: the answer does not tell which host has the lock, so the destination asks again.
    Again(Sent),
    /// On the destination: the lock's new generation has to be written to the record of the copies.
    Adoption(u64),
    /// On the source: the destination has reported that the domain runs there now.
    Report,
    /// On the source: the destination has had enough time to accept the offer.
    Late(u64),
    Retraction(u64),
}

/// A guest that the host `from` has sent to the destination.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Sent {
    from: u64,
    offer: u64,
    copies: Vec<String>,
}

impl World {
    pub(super) fn move_domain(&mut self, id: u64, domain: String, to: u64) {
        if !self.guard(id, &domain) {
            return self.refuse_as_busy(id, &domain);
        }
        let request = Request::Offer { resource: lock(&domain), to: name(to) };
        self.ask_cluster(id, Next::Move(domain, Move::Offer(to)), request);
    }

    pub(super) fn move_goes_on(&mut self, id: u64, domain: String, stage: Move, outcome: Option<Outcome>) {
        let later = |stage| What::GoOn(Next::Move(domain.clone(), stage), None);
        match (stage, outcome) {
            (Move::Offer(to), Some(Outcome::Ok(Value::Offered { offer }))) => {
                let after = self.extra_random.between(SECOND, 3 * SECOND);
                self.kept_after(id, after, later(Move::Copy(to, offer)));
            }
            (Move::Offer(_), _) => self.stays(id, &domain),
            (Move::Copy(to, offer), _) => self.send_guest(id, domain, to, offer),
            (Move::Arrival(_), _) if !self.guard(id, &domain) => {}
            (Move::Arrival(sent) | Move::Again(sent), _) => {
                let request = Request::Accept { resource: lock(&domain), offer: sent.offer };
                self.ask_cluster(id, Next::Move(domain, Move::Acceptance(sent)), request);
            }
            (Move::Acceptance(sent), outcome) => {
                // The answer may be lost although the cluster has given this host the lock.
                let is_over = matches!(&outcome, Some(Outcome::Error(failure))
                    if matches!(failure.kind, ErrorKind::NotHeld | ErrorKind::Invalid));
                // As in xen-domctl, any other refusal proves nothing, because the daemon's lock table may be stale.
                let is_known = is_over || !matches!(outcome, Some(Outcome::Error(_)));
                let Some((generation, _)) = self.own_lock(id, &domain).filter(|_| is_known) else {
                    if is_over {
                        self.host(id).kept.guards.remove(&domain);
                    } else {
                        self.kept_after(id, SECOND, later(Move::Again(sent)));
                    }
                    return;
                };
                self.host(id).kept.guards.remove(&domain);
                self.counts.increment("domains moved");
                for copy in &sent.copies {
                    self.host(id).kept.gates.insert(copy.clone(), Gate::new());
                }
                self.guest_starts(id, &domain, &sent.copies);
                self.kept_after(sent.from, 10 * MS, later(Move::Report));
                let request = Request::Get { key: keys::copies(&domain), stale: false };
                self.ask_cluster(id, Next::Move(domain, Move::Adoption(generation)), request);
            }
            (Move::Adoption(generation), Some(Outcome::Ok(Value::Key { entry: Some(entry), .. }))) => {
                let Ok(entry) = Entry::read(&entry) else { return };
                let record = Record { generation, ..entry.record };
                let request = write(keys::copies(&domain), serde_json::to_string(&record).ok(), entry.revision);
                self.ask_cluster(id, Next::Nothing, request);
            }
            // If the record cannot be read now, vg-keeper writes the new generation later.
            (Move::Adoption(_), _) => {}
            (Move::Report, _) => self.has_left(id, &domain),
            (Move::Late(offer), _) => {
                if self.host(id).kept.guests.get(&domain).is_some_and(|guest| guest.suspended) {
                    let request = Request::Retract { resource: lock(&domain), offer };
                    self.ask_cluster(id, Next::Move(domain, Move::Retraction(offer)), request);
                }
            }
            (Move::Retraction(_), Some(Outcome::Ok(_))) => self.stays(id, &domain),
            (Move::Retraction(offer), outcome) => {
                let answered = matches!(&outcome, Some(Outcome::Error(failure))
                    if matches!(failure.kind, ErrorKind::NotHeld | ErrorKind::Invalid));
                match self.own_lock(id, &domain) {
                    Some((_, false)) if answered => self.stays(id, &domain),
                    None if answered => self.has_left(id, &domain),
                    _ => self.kept_after(id, SECOND, later(Move::Late(offer))),
                }
            }
        }
    }

    /// Suspends the guest and sends it to the destination, if all its disks work on this host.
    fn send_guest(&mut self, id: u64, domain: String, to: u64, offer: u64) {
        let copies = self.used_copies(id, &domain);
        let gates = &self.host(id).kept.gates;
        let calm = copies.iter().all(|copy| !gates[copy].failed && gates[copy].holds);
        let there = self.hosts.iter().any(|host| host.id == to && host.on)
            && copies.iter().all(|copy| self.reaches(id, copy) && self.reaches(to, copy));
        let Some(guest) = self.host(id).kept.guests.get_mut(&domain).filter(|guest| !guest.paused) else {
            // The guest has ended in the meantime. The next start of the domain withdraws the offer.
            return self.stays(id, &domain);
        };
        guest.suspended = true;
        let is_mirrored = domain == raid::DOMAIN;
        if !calm || !there || is_mirrored && !self.park(id) {
            let request = Request::Retract { resource: lock(&domain), offer };
            return self.ask_cluster(id, Next::Move(domain, Move::Retraction(offer)), request);
        }
        self.trace.note(self.time, || format!("n{id} sends {domain} to n{to}"));
        let copies = if is_mirrored { Vec::new() } else { copies };
        let arrival = Next::Move(domain.clone(), Move::Arrival(Sent { from: id, offer, copies }));
        self.kept_after(to, 20 * MS, What::GoOn(arrival, None));
        self.kept_after(id, PATIENCE, What::GoOn(Next::Move(domain, Move::Late(offer)), None));
    }

    /// The migration has failed, and the domain goes on at the source.
    fn stays(&mut self, id: u64, domain: &str) {
        if let Some(Guest { suspended, .. }) = self.host(id).kept.guests.get_mut(domain)
            && std::mem::take(suspended)
        {
            self.check_alone(id, domain);
        }
        self.command_ends(id, domain, xen_plan::Outcome::Refused("the migration has failed".into()));
    }

    /// Removes the suspended guest from the source, because the domain now runs on the destination.
    fn has_left(&mut self, id: u64, domain: &str) {
        if self.host(id).kept.guests.get(domain).is_some_and(|guest| guest.suspended) {
            self.host(id).kept.guests.remove(domain);
            self.deactivate(id, domain);
            self.command_ends(id, domain, xen_plan::Outcome::Done);
        }
    }
}
