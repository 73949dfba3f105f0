//! The model of one lock: which owners may hold it at the same time.
//!
//! Generations give the order of the grants, so the search only has to place the other events between them.
//!
//! The model assumes that a refused call has no effect. In fact the daemon may have granted the lock for a moment, and
//! other clients may have been refused because of that. So a refusal is not checked if such a call may explain it
//! ([`Limbo`]).

use std::collections::BTreeMap;

use nines_proto::ctl::{ErrorKind, Mode};

use crate::record::{Answered, Asked, History, Operation};
use crate::search::{Model, Op};

/// The number of a client's session. No other session in the history has it.
pub type Owner = u32;

/// An event of one lock.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum LockEvent {
    Grant {
        owner: Owner,
        mode: Mode,
        generation: u64,
    },
    Convert {
        owner: Owner,
        mode: Mode,
        generation: u64,
    },
    /// The owner asked for a weaker mode, and got no answer.
    Weaken {
        owner: Owner,
        mode: Mode,
    },
    Release {
        owner: Owner,
    },
    /// The owner was refused because it does not hold the lock.
    HoldsNothing {
        owner: Owner,
    },
    /// The owner was refused because of other holders.
    Busy {
        owner: Owner,
        mode: Mode,
    },
}

#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct LockState {
    /// Sessions that are not in `holders` may hold the lock too.
    unknown_holders: bool,
    generation: u64,
    holders: BTreeMap<Owner, (Mode, u64)>,
}

impl LockState {
    /// The holders with their modes and generations, for a report.
    pub fn holders(&self) -> impl Iterator<Item = (Owner, Mode, u64)> {
        self.holders.iter().map(|(owner, (mode, generation))| (*owner, *mode, *generation))
    }

    fn admits(&self, owner: Owner, mode: Mode) -> bool {
        self.holders.iter().all(|(holder, (held, _))| *holder == owner || held.compatible(mode))
    }
}

/// The model of a lock.
#[derive(Debug)]
pub struct Locks;

impl Model for Locks {
    type Event = LockEvent;
    type State = LockState;

    fn start() -> LockState {
        LockState { unknown_holders: false, generation: 0, holders: BTreeMap::new() }
    }

    fn unknown() -> LockState {
        LockState { unknown_holders: true, ..Self::start() }
    }

    fn apply(state: &LockState, event: &LockEvent) -> Option<LockState> {
        let mut next = state.clone();
        match *event {
            LockEvent::Grant { owner, mode, generation } => {
                if state.holders.contains_key(&owner) || !state.admits(owner, mode) || generation <= state.generation {
                    return None;
                }
                next.generation = generation;
                next.holders.insert(owner, (mode, generation));
            }
            LockEvent::Convert { owner, mode, generation } => {
                let held = state.holders.get(&owner);
                let known = held.is_some() || state.unknown_holders;
                if !known || !state.admits(owner, mode) || generation <= state.generation {
                    return None;
                }
                next.generation = generation;
                next.holders.insert(owner, (mode, generation));
            }
            LockEvent::Weaken { owner, mode } => {
                if let Some((held, _)) = next.holders.get_mut(&owner)
                    && held.is_down_conversion_to(mode)
                {
                    *held = mode;
                }
            }
            LockEvent::Release { owner } => {
                next.holders.remove(&owner);
            }
            LockEvent::HoldsNothing { owner } => {
                if state.holders.contains_key(&owner) {
                    return None;
                }
            }
            LockEvent::Busy { owner, mode } => {
                if state.admits(owner, mode) && !state.unknown_holders {
                    return None;
                }
            }
        }
        Some(next)
    }

    fn rank(event: &LockEvent) -> Option<u64> {
        match event {
            LockEvent::Grant { generation, .. } | LockEvent::Convert { generation, .. } => Some(*generation),
            _ => None,
        }
    }
}

/// A period in which a session may have blocked others although the history does not show it: it was waiting, its grant
/// was being taken back, or the daemon had not noticed its end yet.
#[derive(Debug, Clone, Copy)]
struct Limbo {
    owner: Owner,
    from: u64,
    until: u64,
}

/// The operations on each lock, prepared for the search.
#[must_use]
pub fn by_resource(history: &History) -> BTreeMap<String, Vec<Op<LockEvent>>> {
    let mut resources: BTreeMap<String, (Vec<Op<LockEvent>>, Vec<Limbo>)> = BTreeMap::new();
    let sessions = history.operations.chunk_by(|a, b| (a.client, a.session) == (b.client, b.session));
    let mut begin = 0;
    for (owner, operations) in (0..).zip(sessions) {
        add_session(operations, begin, owner, &mut resources);
        begin += operations.len();
    }
    resources
        .into_iter()
        .map(|(name, (mut ops, limbos))| {
            ops.retain(|op| needs_a_holder(op, &limbos));
            mark_eager(&mut ops);
            (name, ops)
        })
        .collect()
}

/// For each [`Owner`], the client and the client's number of the session.
#[must_use]
pub fn owners(history: &History) -> Vec<(usize, u64)> {
    let mut owners: Vec<(usize, u64)> =
        history.operations.iter().map(|operation| (operation.client, operation.session)).collect();
    owners.dedup();
    owners
}

/// Whether a refusal must be explained by a holder of the lock. False if a [`Limbo`] may explain it.
fn needs_a_holder(op: &Op<LockEvent>, limbos: &[Limbo]) -> bool {
    let (LockEvent::Busy { owner, .. }, Some(returned)) = (&op.event, op.returned) else { return true };
    !limbos.iter().any(|limbo| limbo.owner != *owner && limbo.from <= returned && limbo.until >= op.called)
}

/// Sets [`Op::eager`]. An operation that gives up a right can usually take the first possible place in the order. But
/// if another client was refused at about that time, perhaps only a later place explains the refusal.
fn mark_eager(ops: &mut [Op<LockEvent>]) {
    let mut refused: Vec<(u64, u64)> = Vec::new();
    for op in ops.iter() {
        if let (LockEvent::Busy { .. }, Some(returned)) = (&op.event, op.returned) {
            refused.push((op.called, returned));
        }
    }
    refused.sort_unstable();
    // No refused call lasted longer than this, which limits the search below.
    let longest = refused.iter().map(|(called, returned)| returned - called).max().unwrap_or_default();
    for op in ops {
        let gives_up =
            matches!(op.event, LockEvent::Release { .. } | LockEvent::Weaken { .. } | LockEvent::Convert { .. });
        let until = op.returned.unwrap_or(u64::MAX);
        let first = refused.partition_point(|(called, _)| called + longest < op.called);
        let near = refused[first..].iter().take_while(|(called, _)| *called <= until);
        op.eager = !(gives_up && near.into_iter().any(|(_, returned)| *returned >= op.called));
    }
}

/// Adds the operations of one session. `begin` is the index of the first one in the history.
fn add_session(
    operations: &[Operation],
    begin: usize,
    owner: Owner,
    resources: &mut BTreeMap<String, (Vec<Op<LockEvent>>, Vec<Limbo>)>,
) {
    let mut held: BTreeMap<&str, Mode> = BTreeMap::new();
    // The calls of a connection take effect in order. So a call is certainly over when a later call of the same
    // connection has succeeded.
    let next_effect = |after: usize| {
        let later = operations[after + 1..].iter().filter_map(|operation| operation.answered.as_ref());
        let effects = later.filter(|(_, answered)| matches!(answered, Answered::Granted { .. } | Answered::Done));
        effects.map(|(at, _)| *at).next().unwrap_or(u64::MAX)
    };
    let mut end = None;
    for (place, operation) in operations.iter().enumerate() {
        let id = begin + place;
        let returned = operation.answered.as_ref().map(|(at, _)| *at);
        end = Some((id, returned.unwrap_or(operation.called)));
        let resource = match &operation.asked {
            Asked::Lock { resource, .. } | Asked::Convert { resource, .. } | Asked::Unlock { resource } => resource,
            _ => continue,
        };
        let (ops, limbos) = resources.entry(resource.clone()).or_default();
        let op = |event| Op { id, called: operation.called, returned, eager: true, event };
        let limbo = |until| Limbo { owner, from: operation.called, until };
        match (&operation.asked, operation.answered.as_ref().map(|(_, answered)| answered)) {
            (Asked::Lock { mode, wait, .. }, Some(Answered::Granted { generation })) => {
                ops.push(op(LockEvent::Grant { owner, mode: *mode, generation: *generation }));
                held.insert(resource, *mode);
                limbos.extend(wait.then(|| limbo(returned.unwrap_or(u64::MAX))));
            }
            (Asked::Lock { mode, wait: false, .. }, Some(Answered::Refused(ErrorKind::Busy))) => {
                ops.push(op(LockEvent::Busy { owner, mode: *mode }));
            }
            (Asked::Convert { mode, wait, .. }, Some(Answered::Granted { generation })) => {
                ops.push(op(LockEvent::Convert { owner, mode: *mode, generation: *generation }));
                held.insert(resource, *mode);
                limbos.extend(wait.then(|| limbo(returned.unwrap_or(u64::MAX))));
            }
            (Asked::Lock { .. } | Asked::Convert { .. }, Some(_)) => limbos.push(limbo(next_effect(place))),
            (Asked::Convert { mode, .. }, None) => {
                if held.get(resource.as_str()).is_some_and(|held| held.is_down_conversion_to(*mode)) {
                    ops.push(op(LockEvent::Weaken { owner, mode: *mode }));
                }
                limbos.push(limbo(u64::MAX));
            }
            (Asked::Lock { .. }, None) => limbos.push(limbo(u64::MAX)),
            (Asked::Unlock { .. }, Some(Answered::Done)) => {
                ops.push(op(LockEvent::Release { owner }));
                held.remove(resource.as_str());
            }
            (Asked::Unlock { .. }, Some(Answered::Refused(ErrorKind::NotHeld))) => {
                ops.push(op(LockEvent::HoldsNothing { owner }));
            }
            // Without an answer, or with any other answer, the unlock may still take effect.
            (Asked::Unlock { .. }, _) => {
                ops.push(Op { returned: None, ..op(LockEvent::Release { owner }) });
                limbos.push(limbo(u64::MAX));
            }
            _ => {}
        }
    }
    // Locks that the session still holds are released some time after it closed, or after its last operation.
    let Some((id, last)) = end else { return };
    let closed = operations.iter().find(|operation| operation.asked == Asked::Close);
    let called = closed.map_or(last, |operation| operation.called);
    for resource in held.into_keys() {
        let (ops, limbos) = resources.entry(resource.to_owned()).or_default();
        ops.push(Op { id, called, returned: None, eager: true, event: LockEvent::Release { owner } });
        limbos.push(Limbo { owner, from: called, until: u64::MAX });
    }
}
