//! The lock table's main operations: acquires, converts (changes the mode of) and releases locks.
//!
//! Each of them appends to `decided` the calls that it has decided. These include other owners' waiting requests that
//! can now be granted. A value block is a small value that the holders of a resource pass on to each other.

use std::collections::BTreeSet;

use cluster_conf::NodeId;
use nines_proto::ctl::{ErrorKind, Mode, Value};

use super::{CallId, Decided, Grant, MAX_LOCKS, Owner, Refusal, Table, Wait};

/// A request for a lock, or for another mode of a lock.
#[derive(Debug, Clone, Copy)]
pub struct Asked<'a> {
    pub resource: &'a str,
    pub owner: &'a Owner,
    pub mode: Mode,
    /// Refuse the request if it would have to wait.
    pub now_or_never: bool,
    pub note: &'a str,
    /// The asking node's number for the call.
    pub seq: u64,
    /// Seconds since 1970 on the asking node's clock.
    pub time: u64,
    /// The new value block, if the holder writes one with a conversion.
    pub value: Option<&'a str>,
}

/// Why a lock is released.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum End {
    /// The holder released the lock, or never knew that it was granted.
    Given,
    /// The holder has died. It might have been about to write the value block.
    Died,
}

/// Whether a holder in this mode writes the value block.
fn may_write_value(mode: Mode) -> bool {
    mode >= Mode::Pw
}

impl Table {
    /// Grants a lock, queues the request, or refuses it.
    pub fn lock(&mut self, asked: Asked<'_>, decided: &mut Vec<Decided>) {
        let call = CallId { node: asked.owner.node, seq: asked.seq };
        if let Some(result) = self.try_lock(asked) {
            decided.push(Decided { call, result });
        }
    }

    /// The answer to a lock request, or `None` if the request was queued.
    fn try_lock(&mut self, asked: Asked<'_>) -> Option<Result<Value, Refusal>> {
        let Asked { resource: name, owner, mode, .. } = asked;
        let full = self.count >= MAX_LOCKS;
        let resource = self.resources.entry(name.to_owned()).or_default();
        if let Some(grant) = resource.granted_to(owner) {
            if let Some(offer) = grant.offer {
                // Refuse, or the caller would still use the offered lock after the other host has accepted it.
                let message = format!("{name}: offered to another host, as {}: retract that first", offer.number);
                let mut refusal = Refusal::new(ErrorKind::Busy, message);
                refusal.holders.push(grant.holder());
                return Some(Err(refusal));
            }
            if grant.mode == mode {
                // A second caller now relies on this lock. So withdrawing the first call must no longer free it.
                grant.seq = 0;
                grant.before = None;
                let generation = grant.generation;
                return Some(Ok(self.granted_answer(name, generation)));
            }
            let message = format!("{name}: held in {} already: convert it to {mode}", grant.mode);
            return Some(Err(Refusal::new(ErrorKind::Invalid, message)));
        }

        if let Some(wait) = resource.waiting.iter().find(|wait| wait.owner == *owner) {
            let mut refusal =
                Refusal::new(ErrorKind::Busy, format!("{name}: the same owner already waits for this lock"));
            refusal.holders.push(wait.holder());
            return Some(Err(refusal));
        }

        let free = resource.converting.is_empty() && resource.waiting.is_empty() && resource.admits(owner, mode);
        // A lock in mode NL conflicts with nothing, and does not wait in any queue.
        let grantable = free || mode == Mode::Nl;
        let refusal = if full {
            Some(Refusal::new(
                ErrorKind::Busy,
                format!("{name}: the cluster has reached its limit of {MAX_LOCKS} locks"),
            ))
        } else if !grantable && asked.now_or_never {
            let holders = resource.in_the_way(owner, mode);
            Some(Refusal { kind: ErrorKind::Busy, message: format!("{name}: in use"), holders })
        } else {
            None
        };

        if let Some(refusal) = refusal {
            self.drop_if_empty(name);
            return Some(Err(refusal));
        }
        if !grantable {
            resource.waiting.push_back(Wait {
                owner: owner.clone(),
                mode,
                since: asked.time,
                note: asked.note.into(),
                seq: asked.seq,
            });
            self.remember(owner, name);
            return None;
        }

        self.remember(owner, name);
        let generation = self.next_generation();
        let grant = Grant {
            owner: owner.clone(),
            mode,
            generation,
            since: asked.time,
            note: asked.note.into(),
            seq: asked.seq,
            before: None,
            offer: None,
            accepted: None,
        };
        self.resources.entry(name.to_owned()).or_default().granted.push(grant);
        Some(Ok(self.granted_answer(name, generation)))
    }

    /// Changes the mode of a lock that is held. The lock keeps its note.
    pub fn convert(&mut self, asked: Asked<'_>, decided: &mut Vec<Decided>) {
        let call = CallId { node: asked.owner.node, seq: asked.seq };
        if let Some(result) = self.try_convert(asked) {
            decided.push(Decided { call, result });
        }
        self.serve(asked.resource, asked.time, decided);
    }

    fn try_convert(&mut self, asked: Asked<'_>) -> Option<Result<Value, Refusal>> {
        let Asked { resource: name, owner, mode, .. } = asked;
        let not_held = || Some(Err(Refusal::new(ErrorKind::NotHeld, format!("{name}: not held by the caller"))));
        let Some(resource) = self.resources.get_mut(name) else { return not_held() };
        let Some(grant) = resource.granted_to(owner) else { return not_held() };
        let held = grant.mode;
        let note = grant.note.clone();
        let generation = grant.generation;
        if held == mode {
            grant.seq = 0;
            grant.before = None;
        }
        if resource.converting.iter().any(|wait| wait.owner == *owner) {
            return Some(Err(Refusal::new(
                ErrorKind::Busy,
                format!("{name}: the lock's mode is already being converted"),
            )));
        }

        let down = held.is_down_conversion_to(mode);
        if let Some(value) = asked.value {
            if !may_write_value(held) || !(held == mode || down) {
                let message = format!("{name}: a value block is written in PW or EX, not from {held} to {mode}");
                return Some(Err(Refusal::new(ErrorKind::Invalid, message)));
            }
            resource.value = Some((value.to_owned(), true));
        }

        if held == mode {
            return Some(Ok(self.granted_answer(name, generation)));
        }
        let free = resource.converting.is_empty() && resource.admits(owner, mode);
        if down || free {
            let generation = self.convert_grant(name, owner, mode, asked.seq);
            return Some(Ok(self.granted_answer(name, generation)));
        }
        let holders = resource.in_the_way(owner, mode);
        if asked.now_or_never {
            return Some(Err(Refusal { kind: ErrorKind::Busy, message: format!("{name}: in use"), holders }));
        }

        // An earlier conversion waits for this holder, and this conversion would queue behind it: a deadlock.
        if let Some(ahead) = resource.converting.iter().find(|wait| !wait.mode.compatible(held)) {
            let message = format!("{name}: another holder converts to {} and waits for this one", ahead.mode);
            return Some(Err(Refusal { kind: ErrorKind::Deadlock, message, holders: vec![ahead.holder()] }));
        }
        resource.converting.push_back(Wait { owner: owner.clone(), mode, since: asked.time, note, seq: asked.seq });
        None
    }

    fn convert_grant(&mut self, name: &str, owner: &Owner, mode: Mode, seq: u64) -> u64 {
        let generation = self.next_generation();
        if let Some(grant) = self.resources.get_mut(name).and_then(|resource| resource.granted_to(owner)) {
            grant.before = Some(grant.mode);
            grant.mode = mode;
            grant.generation = generation;
            grant.seq = seq;
        }
        generation
    }

    /// Releases a lock. A holder in PW or EX can write a new value block at the same time.
    ///
    /// # Errors
    /// The lock is not held by `owner`, or not in a mode that writes the value block.
    pub fn unlock(
        &mut self,
        name: &str,
        owner: &Owner,
        value: Option<&str>,
        time: u64,
        decided: &mut Vec<Decided>,
    ) -> Result<Value, Refusal> {
        let Some(held) = self.held(name, owner) else {
            return Err(Refusal::new(ErrorKind::NotHeld, format!("{name}: not held by the caller")));
        };
        if let Some(value) = value {
            if !may_write_value(held) {
                let message = format!("{name}: a value block is written in PW or EX, and this is held in {held}");
                return Err(Refusal::new(ErrorKind::Invalid, message));
            }
            if let Some(resource) = self.resources.get_mut(name) {
                resource.value = Some((value.to_owned(), true));
            }
        }
        self.release(name, owner, End::Given, decided);
        self.serve(name, time, decided);
        Ok(Value::Done {})
    }

    /// Undoes the call `call`, whether it still waits or was granted. The exception is a conversion that gave up
    /// rights: it cannot be undone safely, so it stays in effect.
    pub fn withdraw(&mut self, name: &str, call: CallId, time: u64, decided: &mut Vec<Decided>) {
        let Some(resource) = self.resources.get_mut(name) else { return };
        let made = |wait: &Wait| wait.owner.node == call.node && wait.seq == call.seq;
        resource.converting.retain(|wait| !made(wait));
        if let Some(at) = resource.waiting.iter().position(made) {
            if let Some(wait) = resource.waiting.remove(at) {
                self.forget(&wait.owner, name);
            }
        } else if let Some(grant) =
            resource.granted.iter_mut().find(|grant| grant.owner.node == call.node && grant.seq == call.seq)
        {
            let owner = grant.owner.clone();
            match grant.before {
                None => self.release(name, &owner, End::Given, decided),
                Some(before) if grant.mode.is_down_conversion_to(before) => {
                    self.convert_grant(name, &owner, before, 0);
                }
                Some(_) => {}
            }
        }
        self.serve(name, time, decided);
    }

    /// Frees everything that a closed connection held, and removes it from the queues.
    pub fn close(&mut self, owner: &Owner, time: u64, decided: &mut Vec<Decided>) {
        for name in self.owned.get(owner).cloned().unwrap_or_default() {
            self.release(&name, owner, End::Died, decided);
            self.serve(&name, time, decided);
        }
    }

    /// Handles the return of a node. Frees the locks of its former connections, and withdraws their requests. If the
    /// node has `rebooted`, frees its sticky locks too.
    pub fn returned(&mut self, node: NodeId, rebooted: bool, time: u64, decided: &mut Vec<Decided>) {
        // All these locks are freed before any waiter is granted. Otherwise a new holder could get a value block marked
        // as valid, although one of the dead holders might have been about to change it.
        let mut touched = self.leave_queues(node, decided);
        let has_ended = |owner: &&Owner| owner.connection.is_some() || rebooted;
        let owners: Vec<Owner> = self.owners(node).map(|(owner, _)| owner).filter(has_ended).cloned().collect();
        for owner in owners {
            for name in self.owned.get(&owner).cloned().unwrap_or_default() {
                self.release(&name, &owner, End::Died, decided);
                touched.insert(name);
            }
        }
        for name in touched {
            self.serve(&name, time, decided);
        }
        // The new run numbers its calls from 1 again, so the old numbers mean nothing.
        for grant in self.resources.values_mut().flat_map(|resource| &mut resource.granted) {
            if grant.owner.node == node {
                grant.seq = 0;
            }
        }
    }

    /// Removes a node from every queue, because an absent node must not be granted a lock. It keeps the locks it holds.
    pub fn stop_waiting(&mut self, node: NodeId, time: u64, decided: &mut Vec<Decided>) {
        for name in self.leave_queues(node, decided) {
            self.serve(&name, time, decided);
        }
    }

    /// Removes a node from every queue, but grants nothing to the waiters behind it yet. Returns the resources whose
    /// queues have changed.
    fn leave_queues(&mut self, node: NodeId, decided: &mut Vec<Decided>) -> BTreeSet<String> {
        let names: BTreeSet<String> = self
            .resources
            .iter()
            .filter(|(_, resource)| {
                resource.converting.iter().chain(&resource.waiting).any(|wait| wait.owner.node == node)
            })
            .map(|(name, _)| name.clone())
            .collect();
        for name in &names {
            let Some(resource) = self.resources.get_mut(name) else { continue };
            let queued = resource.converting.iter().chain(&resource.waiting);
            let gone: Vec<u64> = queued.filter(|wait| wait.owner.node == node).map(|wait| wait.seq).collect();
            resource.converting.retain(|wait| wait.owner.node != node);
            let left: Vec<Owner> =
                resource.waiting.iter().map(|wait| &wait.owner).filter(|owner| owner.node == node).cloned().collect();
            resource.waiting.retain(|wait| wait.owner.node != node);
            for owner in left {
                self.forget(&owner, name);
            }
            for seq in gone {
                let message = format!("{name}: this host dropped out of the cluster while it waited for the lock");
                let result = Err(Refusal::new(ErrorKind::Inquorate, message));
                decided.push(Decided { call: CallId { node, seq }, result });
            }
        }
        names
    }

    /// Removes `owner` from the resource: its lock, its conversion, its place in the queue.
    pub(super) fn release(&mut self, name: &str, owner: &Owner, end: End, decided: &mut Vec<Decided>) {
        let Some(resource) = self.resources.get_mut(name) else { return };
        if end == End::Died
            && resource.granted_to(owner).is_some_and(|grant| may_write_value(grant.mode))
            && let Some((_, valid)) = &mut resource.value
        {
            *valid = false;
        }

        let mut refused = Vec::new();
        let before = resource.granted.len() + resource.waiting.len();
        resource.granted.retain(|grant| grant.owner != *owner);
        for queue in [&mut resource.converting, &mut resource.waiting] {
            refused.extend(queue.iter().filter(|wait| wait.owner == *owner).map(|wait| wait.seq));
            queue.retain(|wait| wait.owner != *owner);
        }
        if before > resource.granted.len() + resource.waiting.len() {
            self.forget(owner, name);
        }
        for seq in refused {
            let refusal =
                Refusal::new(ErrorKind::NotHeld, format!("{name}: the lock was released while this request waited"));
            decided.push(Decided { call: CallId { node: owner.node, seq }, result: Err(refusal) });
        }
    }

    /// Grants the queued requests that are no longer blocked, and removes the resource if it has no holder or waiter.
    pub(super) fn serve(&mut self, name: &str, time: u64, decided: &mut Vec<Decided>) {
        while let Some(resource) = self.resources.get_mut(name) {
            let (call, generation) = if let Some(next) = resource.converting.front() {
                if !resource.admits(&next.owner, next.mode) {
                    break;
                }
                let Some(next) = resource.converting.pop_front() else { break };
                let generation = self.convert_grant(name, &next.owner, next.mode, next.seq);
                (CallId { node: next.owner.node, seq: next.seq }, generation)
            } else {
                let Some(next) = resource.waiting.front() else { break };
                if !resource.admits(&next.owner, next.mode) {
                    break;
                }
                let Some(next) = resource.waiting.pop_front() else { break };
                let call = CallId { node: next.owner.node, seq: next.seq };
                self.generation += 1;
                resource.granted.push(Grant {
                    owner: next.owner,
                    mode: next.mode,
                    generation: self.generation,
                    since: time,
                    note: next.note,
                    seq: next.seq,
                    before: None,
                    offer: None,
                    accepted: None,
                });
                (call, self.generation)
            };
            decided.push(Decided { call, result: Ok(self.granted_answer(name, generation)) });
        }
        self.drop_if_empty(name);
    }

    fn drop_if_empty(&mut self, name: &str) {
        let empty = |resource: &super::Resource| {
            resource.granted.is_empty() && resource.converting.is_empty() && resource.waiting.is_empty()
        };
        if self.resources.get(name).is_some_and(empty) {
            self.resources.remove(name);
        }
    }
}
