//! Looks for an order of operations that agrees with their times and with a model. An operation takes effect at one
//! moment between its call and its answer. Without an answer, it takes effect at any moment after its call, or never.
//!
//! The algorithm is that of Wing and Gong: it builds the order step by step, and backtracks when no operation fits. As
//! in Lowe's version, it caches each set of placed operations together with the resulting state, so that it tries no
//! such combination twice.

use std::collections::HashSet;
use std::fmt::Debug;
use std::hash::Hash;

/// When the search has remembered more combinations than this, it gives up.
const MAX_CONFIGURATIONS: usize = 3_000_000;

/// A model says which events are possible in which state.
pub trait Model {
    type Event: Clone + Debug;
    type State: Clone + Eq + Hash + Debug;

    /// The state before the first operation.
    fn start() -> Self::State;
    /// The starting state for a period whose earlier history is unknown.
    fn unknown() -> Self::State;
    /// The state after `event`, if the event is possible in `state`.
    fn apply(state: &Self::State, event: &Self::Event) -> Option<Self::State>;
    /// The rank of an event, if it has one. Events take effect in the order of their ranks.
    fn rank(event: &Self::Event) -> Option<u64>;
}

/// An operation, prepared for the search.
#[derive(Debug, Clone)]
pub struct Op<E> {
    /// The operation's index in [`History::operations`](crate::record::History::operations).
    pub id: usize,
    pub called: u64,
    pub returned: Option<u64>,
    /// The search need not try more than the first possible place for this operation, because everything that is
    /// possible without the operation is also possible after it.
    pub eager: bool,
    pub event: E,
}

/// The result of the search.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Found<S> {
    Order,
    /// No order explains the answer of operation `at`, an index into the list that was searched. `state` is one of the
    /// states that are possible just before this answer.
    None {
        at: usize,
        state: S,
    },
    GaveUp,
}

#[derive(Debug, Clone, Copy)]
struct Entry {
    op: usize,
    is_return: bool,
    next: usize,
    prev: usize,
}

/// A linked list of the calls and answers in the order of their times. When the search gives an operation a place in
/// the order that it builds, it removes the operation's call and answer from this list.
struct Events {
    entries: Vec<Entry>,
    /// For each operation: the indexes in `entries` of its call and, if it was answered, of its answer.
    places: Vec<(usize, Option<usize>)>,
    returns: usize,
}

/// The list is a ring. This entry has no event: it is before the first event and after the last one.
const HEAD: usize = 0;

impl Events {
    fn new<E>(ops: &[Op<E>]) -> Self {
        let mut times: Vec<(u64, bool, usize)> = Vec::with_capacity(2 * ops.len());
        for (number, op) in ops.iter().enumerate() {
            times.push((op.called, false, number));
            times.extend(op.returned.map(|returned| (returned, true, number)));
        }
        // If a call and an answer have the same time, the call comes first, so that the operations overlap.
        times.sort_unstable();
        let mut places = vec![(HEAD, None); ops.len()];
        let mut entries = vec![Entry { op: usize::MAX, is_return: true, next: HEAD, prev: times.len() }];
        for (_, is_return, op) in times {
            let at = entries.len();
            entries.push(Entry { op, is_return, next: HEAD, prev: at - 1 });
            entries[at - 1].next = at;
            if is_return { places[op].1 = Some(at) } else { places[op].0 = at }
        }
        let returns = ops.iter().filter(|op| op.returned.is_some()).count();
        Self { entries, places, returns }
    }

    fn remove(&mut self, at: usize) {
        let Entry { next, prev, .. } = self.entries[at];
        self.entries[prev].next = next;
        self.entries[next].prev = prev;
    }

    fn restore(&mut self, at: usize) {
        let Entry { next, prev, .. } = self.entries[at];
        self.entries[prev].next = at;
        self.entries[next].prev = at;
    }

    /// Removes the call and the answer of an operation.
    fn place(&mut self, op: usize) {
        let (call, answer) = self.places[op];
        self.remove(call);
        if let Some(answer) = answer {
            self.remove(answer);
            self.returns -= 1;
        }
    }

    /// Undoes [`Self::place`]. Placed operations have to be undone in reverse order.
    fn unplace(&mut self, op: usize) {
        let (call, answer) = self.places[op];
        if let Some(answer) = answer {
            self.restore(answer);
            self.returns += 1;
        }
        self.restore(call);
    }
}

/// A random 128-bit number for each operation. The XOR of these numbers is the hash of a set of operations.
fn random_number(op: usize) -> u128 {
    let mix = |mut x: u64| {
        x = (x ^ (x >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        x = (x ^ (x >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        x ^ (x >> 31)
    };
    let seed = (op as u64 + 1).wrapping_mul(0x9e37_79b9_7f4a_7c15);
    u128::from(mix(seed)) << 64 | u128::from(mix(seed ^ 0x5851_f42d_4c95_7f2d))
}

/// Looks for an order of `ops` that begins with the state `start`.
pub fn search<M: Model>(ops: &[Op<M::Event>], start: M::State) -> Found<M::State> {
    let mut events = Events::new(ops);
    let mut ranked: Vec<(u64, usize)> =
        ops.iter().enumerate().filter_map(|(number, op)| Some((M::rank(&op.event)?, number))).collect();
    ranked.sort_unstable();
    let mut next_ranked = 0;
    // An operation with neither an answer nor a rank may never have taken effect. So it is tried only when no other
    // operation is possible.
    let optional = |op: usize| ops[op].returned.is_none() && M::rank(&ops[op].event).is_none();
    let mut seen: HashSet<(u128, M::State)> = HashSet::new();
    let mut placed: Vec<(usize, M::State, bool)> = Vec::new();
    let mut set = 0u128;
    let mut state = start;
    let mut furthest: Option<(usize, M::State)> = None;
    let mut late = false;
    let mut at = events.entries[HEAD].next;
    while events.returns > 0 {
        let entry = events.entries[at];
        if !entry.is_return {
            let event = &ops[entry.op].event;
            let its_turn = M::rank(event).is_none() || ranked.get(next_ranked).is_some_and(|(_, op)| *op == entry.op);
            if its_turn
                && optional(entry.op) == late
                && let Some(next) = M::apply(&state, event)
                && seen.insert((set ^ random_number(entry.op), next.clone()))
            {
                if seen.len() > MAX_CONFIGURATIONS {
                    return Found::GaveUp;
                }
                events.place(entry.op);
                set ^= random_number(entry.op);
                next_ranked += usize::from(M::rank(event).is_some());
                let eager = ops[entry.op].eager || next == state;
                placed.push((entry.op, std::mem::replace(&mut state, next), eager));
                late = false;
                at = events.entries[HEAD].next;
            } else {
                at = entry.next;
            }
            continue;
        }
        if !late {
            late = true;
            at = events.entries[HEAD].next;
            continue;
        }
        // No more operations can take effect before the answer `at`, but the answered operation is not placed yet. So
        // an earlier choice was wrong, and the search backtracks.
        if furthest.as_ref().is_none_or(|(most, _)| at > *most) {
            furthest = Some((at, state.clone()));
        }
        loop {
            let Some((op, before, eager)) = placed.pop() else {
                return match furthest {
                    Some((at, state)) => Found::None { at: events.entries[at].op, state },
                    None => Found::Order,
                };
            };
            state = before;
            set ^= random_number(op);
            events.unplace(op);
            next_ranked -= usize::from(M::rank(&ops[op].event).is_some());
            // An eager operation is not retried, because a later place in the order would not help.
            if !eager {
                late = optional(op);
                at = events.entries[events.places[op].0].next;
                break;
            }
        }
    }
    Found::Order
}
