//! Checks fencing: the locks and keys of a node are given to others only when that run of the node is certainly over.

use std::collections::{BTreeMap, BTreeSet};

use cluster_conf::NodeId;
use cluster_engine::Incarnation;
use cluster_engine::log::Forced;
use cluster_engine::state::fence::{News, OperationId};
use cluster_engine::state::{Command, Effect, State};
use nines_proto::ctl::FenceEnd;

use super::locks::Held;
use super::replay::{Lock, Step};
use super::{Verdict, Violation, must};
use crate::clock::{MS, SECOND};
use crate::count::Counts;

/// The true history of the nodes' runs, and the cluster's fencing decisions about them.
#[derive(Debug, Default)]
pub struct Fencing {
    /// The boot in which each incarnation of each node ran.
    boots: BTreeMap<(NodeId, Incarnation), u64>,
    /// The operations that have been checked, by number.
    seen: BTreeSet<OperationId>,
    /// Boots that the state has shown as fenced.
    fenced: BTreeSet<(NodeId, String)>,
    /// Which node of a pair has continued without its peer, by the epoch of that decision.
    alone: BTreeMap<u64, u64>,
    let_in: BTreeMap<NodeId, LetIn>,
    /// Boots for which a fence device reported success although it had done nothing.
    false_successes: BTreeSet<(NodeId, u64)>,
    /// When each node was last sent an answer to a ping, which extends its lease.
    proofs: BTreeMap<u64, u64>,
    /// When each node last answered a ping in each term, by node and term.
    supports: BTreeMap<(u64, u64), u64>,
    /// The leaders, with their terms, whose count from reports has been checked.
    successions: BTreeSet<(u64, u64)>,
}

/// The boot in which a node last joined, and whether an admin lets the next boot join despite leftover domains.
#[derive(Debug, Default)]
struct LetIn {
    boot: String,
    waived: bool,
}

impl Fencing {
    /// Records the boot of a run of a node. A node that starts over with an empty log numbers its runs from the
    /// beginning, so two runs can have the same number. The earlier run is kept, because the other nodes know that run.
    pub fn note_run(&mut self, node: NodeId, incarnation: Incarnation, boot: u64) {
        self.boots.entry((node, incarnation)).or_insert(boot);
    }

    /// Whether the run `incarnation` of the node was in this `boot` of its host. Also true if the run is unknown.
    #[must_use]
    pub fn ran_in_boot(&self, node: NodeId, incarnation: Incarnation, boot: u64) -> bool {
        self.boots.get(&(node, incarnation)).is_none_or(|ran| *ran == boot)
    }

    /// F1, F2, F3, F6: when a fencing is confirmed, the fenced run is really over, no matter who confirmed it. `alive`
    /// tells whether a node is on in that boot.
    ///
    /// There is one exception: a fence device may report success although it has done nothing, and the cluster has to
    /// believe the agent's exit status 0. This function returns the nodes to which that happened, and their writes are
    /// no longer checked. All other invariants still hold for them: above all, such a boot never rejoins.
    ///
    /// # Errors
    /// The run is not over.
    pub fn f1_confirmed_is_dead(
        &mut self,
        state: &State,
        alive: &dyn Fn(NodeId, u64) -> bool,
        counts: &mut Counts,
    ) -> Result<Vec<NodeId>, Violation> {
        let mut believed = Vec::new();
        for operation in state.fencing.history().rev() {
            if !self.seen.insert(operation.number) {
                break;
            }
            let Some(end) = &operation.end else { continue };
            counts.increment(match end {
                FenceEnd::Agent { .. } => "fenced by agents",
                FenceEnd::Watchdog => "fenced by watchdogs",
                FenceEnd::Acknowledged { .. } => "fenced by acknowledgement",
                FenceEnd::Returned => "fenced by their return",
                FenceEnd::Void => "fencings not needed",
            });
            let confirmed = matches!(
                end,
                FenceEnd::Agent { .. } | FenceEnd::Watchdog | FenceEnd::Acknowledged { .. } | FenceEnd::Returned
            );
            let boot = self.boots.get(&(operation.node, operation.incarnation)).copied();
            let runs = confirmed && boot.is_some_and(|boot| alive(operation.node, boot));
            let lied = boot.is_some_and(|boot| self.false_successes.contains(&(operation.node, boot)));
            if runs && lied && matches!(end, FenceEnd::Agent { .. }) {
                counts.increment("false successes believed");
                believed.push(operation.node);
                continue;
            }
            must("f1_confirmed_is_dead", !runs, || {
                format!(
                    "operation {} on node {} incarnation {} ended by {end:?}, and its host runs on",
                    operation.number, operation.node, operation.incarnation
                )
            })?;
        }
        Ok(believed)
    }

    /// Notes that a device has reported success against this boot of a node, although it had done nothing.
    pub fn note_false_success(&mut self, node: NodeId, boot: u64) {
        self.false_successes.insert((node, boot));
    }

    /// F4: only a node with quorum runs fence agents. `ago` is the time in microseconds since the node last had quorum.
    /// A short time is allowed, because a leader does not notice the loss of quorum at once.
    ///
    /// # Errors
    /// The node lost quorum too long ago.
    pub fn f4_by_a_majority(id: u64, ago: u64) -> Verdict {
        must("f4_by_a_majority", ago <= 4 * SECOND, || {
            format!("node {id} runs agents, and has had no majority for {} ms", ago / MS)
        })
    }

    /// F11: a leader does not fence a host that a majority still hears, for instance when only one path is broken.
    /// `heard` is the number of voters that talk to both the host and the leader; the host counts too, if it votes.
    ///
    /// # Errors
    /// A majority hears the host.
    pub fn f11_heard_node_is_not_fenced(node: u64, heard: usize, voters: usize) -> Verdict {
        must("f11_heard_node_is_not_fenced", heard <= voters / 2, || {
            format!("node {node} is being fenced, and {heard} of {voters} voters hear it")
        })
    }

    /// F9: a client is granted a lock only if its host has had access to the storage at some time in this boot.
    ///
    /// # Errors
    /// A client got a lock although its host never had access.
    pub fn f9_access_before_grants(held: &Held, had_access: bool) -> Verdict {
        must("f9_access_before_grants", had_access, || format!("{held:?}, whose host was never given its access"))
    }

    /// F1, F7: a node of a pair goes on alone only if the other one is really off. If both nodes try, only one of them
    /// goes on.
    ///
    /// # Errors
    /// The other node still runs, or has gone on alone too.
    pub fn f7_one_goes_on(&mut self, me: u64, forced: &Forced, alive: impl Fn(NodeId, u64) -> bool) -> Verdict {
        let first = *self.alone.entry(forced.epoch).or_insert(me);
        must("f7_one_goes_on", first == me, || {
            format!("nodes {first} and {me} both went on alone as the time {}", forced.epoch)
        })?;
        let boot = self.boots.get(&(forced.peer, forced.incarnation)).copied();
        let lied = |boot| self.false_successes.contains(&(forced.peer, boot));
        must("f1_alone_after_death", boot.is_some_and(|boot| !alive(forced.peer, boot) || lied(boot)), || {
            format!("node {me} goes on alone, and incarnation {} of node {} runs", forced.incarnation, forced.peer)
        })
    }

    /// M4, L2: a fenced node has no locks and no keys.
    ///
    /// # Errors
    /// A fenced node still has a lock or a key.
    pub fn m4_fenced_has_nothing(state: &State) -> Verdict {
        for (node, member) in state.members.iter().filter(|(_, member)| member.is_fenced()) {
            must("m4_fenced_has_nothing", !state.holds_anything(*node), || {
                format!("node {node} is fenced and still holds something: {member:?}")
            })?;
        }
        Ok(())
    }

    /// M4, F3: a fenced boot is never a member again.
    ///
    /// # Errors
    /// A fenced boot was let in.
    pub fn f3_fenced_boot_stays_out(&mut self, state: &State) -> Verdict {
        for (node, member) in state.members.iter().filter(|(_, member)| !member.boot.is_empty()) {
            let boot = (*node, member.boot.clone());
            if member.is_fenced() {
                self.fenced.insert(boot);
            } else {
                must("f3_fenced_boot_stays_out", !member.is_present() || !self.fenced.contains(&boot), || {
                    format!("node {node} is a member in boot {}, which was fenced", member.boot)
                })?;
            }
        }
        Ok(())
    }

    /// F8: if the cluster has watchdogs, the log lists the watchdog of each node with a lock or a key as armed.
    ///
    /// # Errors
    /// A node has a lock or a key, and its watchdog is not listed as armed.
    pub fn f8_holders_are_armed(state: &State, locks: &[Lock]) -> Verdict {
        let armed = |node: NodeId| state.members.get(&node).is_some_and(|member| member.armed);
        for (resource, granted, _) in locks {
            for held in granted {
                must("f8_holders_are_armed", armed(held.owner.node), || {
                    format!("{resource}: {held:?} of a node that is not armed")
                })?;
            }
        }
        for (key, entry) in state.keys.list("") {
            must("f8_holders_are_armed", entry.owner.is_none_or(|owner| armed(owner.node)), || {
                format!("the key {key}: {entry:?} of a node that is not armed")
            })?;
        }
        Ok(())
    }

    /// Notes when an answer to a ping of `node` was sent, in true time. Such an answer is what extends the node's
    /// lease.
    pub fn note_answer(&mut self, node: u64, time: u64) {
        self.proofs.insert(node, time);
    }

    /// F8: a node feeds its watchdog only for the time `span` after the last answer to one of its pings was sent. The
    /// time at which the answer arrived does not count. The only voter of a cluster is not checked.
    ///
    /// # Errors
    /// The node feeds its watchdog for longer.
    pub fn f8_lease_from_its_proof(&self, node: u64, until: u64, span: u64) -> Verdict {
        let proof = self.proofs.get(&node).copied().unwrap_or_default();
        must("f8_lease_from_its_proof", until <= proof + span, || {
            format!("node {node} feeds its watchdog until {until}, was answered at {proof}, and may for {span} more")
        })
    }

    pub fn note_support(&mut self, node: u64, term: u64, time: u64) {
        self.supports.insert((node, term), time);
    }

    /// Returns true once for each leader and term.
    pub fn is_new_succession(&mut self, leader: u64, term: u64) -> bool {
        self.successions.insert((leader, term))
    }

    /// F13: after the time `ended` from which the leader of `term` counts, no majority has supported an earlier leader.
    ///
    /// # Errors
    /// More than half of the voters have.
    pub fn f13_earlier_terms_have_ended(&self, leader: u64, term: u64, ended: u64, voters: &[u64]) -> Verdict {
        let is_late = |voter: &&u64| self.supports.range((**voter, 0)..(**voter, term)).any(|(_, time)| *time > ended);
        let late = voters.iter().filter(is_late).count();
        must("f13_earlier_terms_have_ended", late <= voters.len() / 2, || {
            format!(
                "node {leader} counts from {ended} in term {term}, but {late} voters supported an earlier leader later"
            )
        })
    }

    /// F12: a sealed host that others have counted as reset never opens again.
    ///
    /// # Errors
    /// It does.
    pub fn f12_fenced_stays_sealed(id: u64, is_counted_as_reset: bool) -> Verdict {
        must("f12_fenced_stays_sealed", !is_counted_as_reset, || format!("node {id} was fenced, and removes its seal"))
    }

    /// F10: a node that leaves the cluster closes its watchdog before its daemon ends. Otherwise the watchdog would
    /// reset the host.
    ///
    /// # Errors
    /// The watchdog still runs.
    pub fn f10_leaving_node_is_not_reset(id: u64, armed: bool) -> Verdict {
        must("f10_leaving_node_is_not_reset", !armed, || format!("node {id} has left and its watchdog runs"))
    }

    /// F8: a node stops its watchdog only when the log no longer lists it as armed. Until then, other nodes may rely on
    /// the watchdog to reset the host.
    ///
    /// # Errors
    /// The log still lists the watchdog as armed.
    pub fn f8_closed_by_the_log(node: NodeId, state: &State) -> Verdict {
        let armed = state.members.get(&node).is_some_and(|member| member.armed);
        must("f8_closed_by_the_log", !armed, || format!("node {node} closes its watchdog, and the log has it as armed"))
    }

    /// M3, M4: a call has no effect if it comes from an earlier run of the member, or from a fenced run.
    ///
    /// # Errors
    /// The call has an effect.
    pub fn m3_only_this_run(step: &Step<'_>) -> Verdict {
        let Command::Call { node, incarnation, .. } = step.command else { return Ok(()) };
        let over = step.state.members.get(node).is_some_and(|member| {
            member.incarnation != *incarnation || member.is_fenced() && !step.effects.iter().any(|it| ends(it, *node))
        });
        must("m3_only_this_run", !over || step.effects.is_empty(), || {
            format!("{:?} did {:?}, and the member is {:?}", step.command, step.effects, step.state.members.get(node))
        })
    }

    /// F9: a host with leftovers of an earlier boot, such as domains, may join only if an admin has allowed it. `clean`
    /// tells whether the host really has no leftovers.
    ///
    /// # Errors
    /// A host with leftovers has joined without permission.
    pub fn f9_clean_when_let_in(&mut self, state: &State, clean: &dyn Fn(NodeId, &str) -> bool) -> Verdict {
        for (node, member) in &state.members {
            let known = self.let_in.entry(*node).or_default();
            if member.is_present() && known.boot != member.boot {
                must("f9_clean_when_let_in", known.waived || clean(*node, &member.boot), || {
                    format!("node {node} is let in with leftovers: {member:?}")
                })?;
                known.boot.clone_from(&member.boot);
            }
            known.waived = member.waived;
        }
        Ok(())
    }
}

/// Whether this effect says that a run of `node` was fenced.
fn ends(effect: &Effect, node: NodeId) -> bool {
    matches!(effect, Effect::Fence(News::Fenced { node: of, .. }) if *of == node)
}
