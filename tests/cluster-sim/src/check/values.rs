//! Checks the value blocks of locks: a client gets the last value that was written, or is told that the value is not
//! valid.

use std::collections::BTreeMap;

use cluster_engine::lock::{Block, Owner};
use cluster_engine::state::{Effect, Op};
use nines_proto::ctl::{Mode, Value};

use super::replay::{Lock, Step};
use super::{Verdict, must};

/// The value blocks according to the log.
#[derive(Debug, Default)]
pub struct Values {
    blocks: BTreeMap<String, Block>,
    /// For each value, the resource for which it was written, and its place in the order of all writes.
    written: BTreeMap<String, (String, u64)>,
    /// For each lock generation, the position (as in `written`) of the value that the block had when the lock was
    /// granted. 0 if the block had no value.
    granted: BTreeMap<u64, u64>,
    /// Some entries of the log could not be replayed, so blocks cannot be checked any more.
    incomplete: bool,
}

impl Values {
    /// Stops the checks, because some log entries could not be replayed and the values that they wrote are unknown.
    pub fn skip_entries(&mut self) {
        self.incomplete = true;
        self.blocks = BTreeMap::new();
    }

    fn write(&mut self, resource: &str, value: &str) {
        let count = self.written.len() as u64 + 1;
        self.written.insert(value.to_owned(), (resource.to_owned(), count));
        self.blocks.insert(resource.to_owned(), (value.to_owned(), true));
    }

    /// L4: notes the values that a command writes. If the command grants a lock, checks that its holder is told the
    /// present block.
    ///
    /// # Errors
    /// The holder is told another block.
    pub fn follow(&mut self, step: &Step<'_>) -> Verdict {
        if self.incomplete {
            return Ok(());
        }
        let mut given = None;
        if let Some((node, seq, op)) = step.call() {
            let done = step.effects.iter().any(|effect| {
                matches!(effect, Effect::Decided(decided)
                    if (decided.call.node, decided.call.seq) == (node, seq) && decided.result.is_ok())
            });
            match op {
                Op::Convert { resource, value: Some(value), .. } if done => self.write(resource, value),
                Op::Unlock { resource, connection, session, value } if done => {
                    if let Some(value) = value {
                        self.write(resource, value);
                    }
                    given = Some((resource, Owner { node, connection: *connection, session: session.clone() }));
                }
                _ => {}
            }
        }
        // A value block becomes invalid when a writer disappears without unlocking. Two commands are exceptions: after
        // `Withdraw` the holder never knew of its grant, and with `Accept` the lock only changes its owner.
        let kept = matches!(step.call(), Some((_, _, Op::Withdraw { .. } | Op::Accept { .. })));
        for (resource, held, _) in step.before.iter().filter(|_| !kept) {
            let now = holders(step.after, resource);
            let died = held.iter().filter(|holder| holder.mode >= Mode::Pw).any(|holder| {
                now.iter().all(|other| other.owner != holder.owner)
                    && given.as_ref().is_none_or(|(of, owner)| *of != resource || *owner != holder.owner)
            });
            if died && let Some((_, valid)) = self.blocks.get_mut(resource) {
                *valid = false;
            }
        }
        self.blocks.retain(|resource, _| step.after.iter().any(|(name, _, _)| name == resource));
        for effect in step.effects {
            let Effect::Decided(decided) = effect else { continue };
            let Ok(Value::Granted { generation, value }) = &decided.result else { continue };
            let of = |lock: &&Lock| lock.1.iter().any(|holder| holder.generation == *generation);
            let Some((resource, _, _)) = step.after.iter().find(of) else { continue };
            let block = self.blocks.get(resource);
            must("l4_values", block == value.as_ref(), || {
                format!("{resource}: generation {generation} is told {value:?}, the block is {block:?}")
            })?;
            let count = block.and_then(|(value, _)| self.written.get(value)).map_or(0, |(_, count)| *count);
            self.granted.insert(*generation, count);
        }
        Ok(())
    }

    /// L4: a client is told a value that is at least as new as its grant, or is told that the value is not valid.
    ///
    /// # Errors
    /// The value is older.
    pub fn l4_told(&self, generation: u64, resource: &str, value: Option<&Block>) -> Verdict {
        let Some((value, true)) = value else { return Ok(()) };
        let granted = self.granted.get(&generation).copied().unwrap_or_default();
        let written = self.written.get(value).is_some_and(|(of, count)| of == resource && *count >= granted);
        must("l4_values", self.incomplete || written, || {
            format!("{resource}: generation {generation} is told {value}, which is older than the grant or nobody's")
        })
    }
}

fn holders<'a>(locks: &'a [Lock], resource: &str) -> &'a [cluster_engine::lock::Holder] {
    locks.iter().find(|(name, _, _)| name == resource).map_or(&[], |(_, held, _)| held)
}
