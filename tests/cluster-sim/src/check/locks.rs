//! Checks the shared storage: which clients can write to it at this moment. A holder can write from the moment when it
//! is told of its grant until it gives the lock up or is certainly dead. What the cluster believes does not matter
//! here.

use std::collections::{BTreeMap, BTreeSet};

use cluster_engine::state::State;
use nines_proto::ctl::Mode;

use super::replay::Lock;
use super::{Verdict, must};

/// A lock as its holder sees it: with the mode and the generation that the grant reported.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Held {
    pub node: u64,
    pub resource: String,
    pub mode: Mode,
    pub generation: u64,
}

/// The simulated shared storage. It tracks all lock holders that can write to it.
#[derive(Debug, Default)]
pub struct Storage {
    writers: BTreeMap<u64, Held>,
    next: u64,
    /// For each resource and mode: the highest generation that a client was granted, and the client's node.
    last_grants: BTreeMap<String, [(u64, u64); 6]>,
    /// The highest generation of a lock in the newest state that any node has applied.
    last_generation: u64,
    /// Nodes whose port at the storage switch is closed.
    closed: BTreeSet<u64>,
    /// Nodes that still run although a device reported them as off. A node leaves this list when it is really off.
    falsely_off: BTreeSet<u64>,
}

impl Storage {
    /// Notes that a client was granted a lock, and so may write. Returns the number that identifies this holder.
    ///
    /// # Errors
    /// Another holder with a conflicting lock can write at this moment, or the grant is not in the log.
    pub fn add_writer(&mut self, held: Held, again: bool) -> Result<u64, super::Violation> {
        self.l2_granted_by_the_log(&held)?;
        self.l3_generations_grow(&held, again)?;
        self.resume_writer(held)
    }

    /// Notes that a holder writes again after a pause, such as a domain after a failed migration.
    ///
    /// # Errors
    /// Another holder with a conflicting lock can write at this moment.
    pub fn resume_writer(&mut self, held: Held) -> Result<u64, super::Violation> {
        self.l1_no_two_writers(None, &held)?;
        self.next += 1;
        self.writers.insert(self.next, held);
        Ok(self.next)
    }

    /// Notes that a holder was told its new mode, and the `generation` of that grant.
    ///
    /// # Errors
    /// The errors of [`Storage::add_writer`].
    pub fn convert_writer(&mut self, number: u64, mode: Mode, generation: u64) -> Verdict {
        let Some(held) = self.writers.get(&number) else { return Ok(()) };
        let held = Held { mode, generation, ..held.clone() };
        self.l1_no_two_writers(Some(number), &held)?;
        self.l2_granted_by_the_log(&held)?;
        self.l3_generations_grow(&held, true)?;
        self.writers.insert(number, held);
        Ok(())
    }

    /// Notes that a holder is about to ask for a weaker mode. It uses only that mode from now on.
    pub fn weaken(&mut self, number: u64, mode: Mode) {
        if let Some(held) = self.writers.get_mut(&number) {
            held.mode = mode;
        }
    }

    /// Notes that a conversion was refused, so the holder has its former mode again.
    ///
    /// # Errors
    /// Another holder with a conflicting lock can write at this moment.
    pub fn restore_mode(&mut self, number: u64, mode: Mode) -> Verdict {
        let Some(held) = self.writers.get(&number) else { return Ok(()) };
        let held = Held { mode, ..held.clone() };
        self.l1_no_two_writers(Some(number), &held)?;
        self.writers.insert(number, held);
        Ok(())
    }

    /// Notes that a holder can no longer write: it is about to give its lock up, or is dead.
    pub fn remove_writer(&mut self, number: u64) -> Option<Held> {
        self.writers.remove(&number)
    }

    /// Notes that the storage switch has closed a node's port: nothing of the node reaches the storage.
    pub fn close_port(&mut self, node: u64) {
        self.closed.insert(node);
    }

    /// Notes that the storage switch has opened a node's port again.
    ///
    /// # Errors
    /// A holder on the node can write again, although its lock conflicts with that of another holder.
    pub fn open_port(&mut self, node: u64) -> Verdict {
        self.closed.remove(&node);
        let mut here = self.writers.iter().filter(|(_, held)| held.node == node);
        here.try_for_each(|(number, held)| self.l1_no_two_writers(Some(*number), held))
    }

    /// Notes that a fence device reported this node as off although it runs. The cluster cannot detect that.
    pub fn mark_falsely_off(&mut self, node: u64) {
        self.falsely_off.insert(node);
    }

    /// Notes that the node is really off.
    pub fn mark_off(&mut self, node: u64) {
        self.falsely_off.remove(&node);
    }

    /// Whether the holder's writes reach the storage and are checked. They are not checked after a fence device has
    /// falsely reported the node as off.
    fn reaches(&self, held: &Held) -> bool {
        !self.closed.contains(&held.node) && !self.falsely_off.contains(&held.node)
    }

    /// L1, M4, F1, F8: two holders with conflicting locks can never write at the same time. This holds even if the
    /// cluster counts one of them as lost or fenced.
    fn l1_no_two_writers(&self, number: Option<u64>, held: &Held) -> Verdict {
        if !self.reaches(held) {
            return Ok(());
        }
        let others = self.writers.iter().filter(|(other, held)| Some(**other) != number && self.reaches(held));
        for (_, other) in others.filter(|(_, other)| other.resource == held.resource) {
            must("l1_no_two_writers", other.mode.compatible(held.mode), || format!("{held:?} beside {other:?}"))?;
        }
        Ok(())
    }

    /// L2: a client is told of a grant only after it was committed.
    fn l2_granted_by_the_log(&self, held: &Held) -> Verdict {
        must("l2_granted_by_the_log", held.generation <= self.last_generation, || {
            format!("{held:?}, and the newest state ends at generation {}", self.last_generation)
        })
    }

    /// L3: each grant of a resource has a higher generation than those before it.
    fn l3_generations_grow(&mut self, held: &Held, again: bool) -> Verdict {
        if !self.reaches(held) {
            return Ok(());
        }
        let told = self.last_grants.entry(held.resource.clone()).or_default();
        let mut verdict = Ok(());
        for (mode, (generation, node)) in Mode::ALL.iter().zip(*told) {
            // Two compatible grants can be reported to their clients in either order. And a host that asks again for a
            // lock that it already has is told the same generation again.
            let again = again && (generation, node) == (held.generation, held.node);
            let grows = mode.compatible(held.mode) || again || held.generation > generation;
            verdict = verdict.and(must("l3_generations_grow", grows, || {
                format!("{held:?} after generation {generation} of node {node} in {mode}")
            }));
        }
        let last = &mut told[held.mode as usize];
        *last = (*last).max((held.generation, held.node));
        verdict
    }

    /// Notes the newest generation in the log.
    pub fn set_last_generation(&mut self, generation: u64) {
        self.last_generation = generation;
    }

    /// L1, in the log: the granted locks of a resource do not conflict.
    ///
    /// # Errors
    /// Two granted locks of one resource conflict.
    pub fn l1_granted_go_together(locks: &[Lock]) -> Verdict {
        for (resource, granted, _) in locks {
            for (at, one) in granted.iter().enumerate() {
                for other in &granted[at + 1..] {
                    must("l1_granted_go_together", one.mode.compatible(other.mode), || {
                        format!("{resource}: {one:?} beside {other:?}")
                    })?;
                }
            }
        }
        Ok(())
    }

    /// L7: no lock gets lost. While no call is under way, every lock that a holder believes to have is in the cluster's
    /// state.
    ///
    /// # Errors
    /// A holder's lock is not in the state.
    pub fn l7_nothing_lost(&self, state: &State) -> Verdict {
        for held in self.writers.values() {
            let found = state.locks.list().any(|(resource, granted, _)| {
                resource == held.resource
                    && granted.iter().any(|grant| {
                        grant.owner.node.0 == held.node
                            && (grant.mode == held.mode || grant.mode.is_down_conversion_to(held.mode))
                            && grant.generation >= held.generation
                    })
            });
            must("l7_nothing_lost", found, || format!("{held:?} is in no state"))?;
        }
        Ok(())
    }
}
