//! Checks the consensus log: all nodes have the same log, each term has one leader, and no change is lost after it was
//! acknowledged to a client.

use std::collections::{BTreeMap, VecDeque};

use cluster_engine::engine::{Engine, Probe};
use cluster_engine::peer::Hello;
use cluster_engine::state::State;
use raft::eraftpb::{Message, MessageType};

use super::{Verdict, must, sum::checksum};
use crate::disk::Disk;

/// How many entries the nodes apply between two comparisons of their states. That is often enough, because states that
/// differ once stay different.
const COMPARED: u64 = 4;

/// Facts about the log, collected from all nodes that were checked so far.
#[derive(Debug, Default)]
pub struct Consensus {
    leaders: BTreeMap<u64, u64>,
    /// The term of each entry that some node applied, by index.
    terms: Vec<u64>,
    /// For some entries: the checksum of the state after the entry, and the first node that had this state.
    states: BTreeMap<u64, (u64, u64)>,
    /// The last few sets of voters, the newest one last.
    voters: VecDeque<Vec<u64>>,
}

impl Consensus {
    /// The index of the last entry that any node has applied.
    #[must_use]
    pub fn front(&self) -> u64 {
        (self.terms.len() as u64).saturating_sub(1)
    }

    /// Whether a node has applied the entry `index` with this `term`.
    #[must_use]
    pub fn has(&self, index: u64, term: u64) -> bool {
        term > 0 && self.terms.get(usize::try_from(index).unwrap_or(usize::MAX)) == Some(&term)
    }

    /// C1, election safety: a term has one leader.
    ///
    /// # Errors
    /// The term has two leaders.
    pub fn c1_one_leader_a_term(&mut self, node: u64, probe: &Probe) -> Verdict {
        let leader = *self.leaders.entry(probe.term).or_insert(node);
        must("c1_one_leader_a_term", leader == node, || {
            format!("nodes {leader} and {node} lead in term {}", probe.term)
        })
    }

    /// C1, leader completeness: a new leader has every entry that any node has applied.
    ///
    /// # Errors
    /// The leader lacks an entry.
    pub fn c1_leaders_have_everything(&self, node: u64, engine: &Engine) -> Verdict {
        let front = self.front();
        let probe = engine.probe();
        let wanted = self.terms.last().copied().unwrap_or_default();
        // Late votes can elect a leader for a term that is already over. Such a leader need not have the entries of
        // later terms.
        let over = wanted > probe.term;
        let complete =
            front == 0 || wanted == 0 || over || probe.applied >= front || engine.term_at(front) == Some(wanted);
        must("c1_leaders_have_everything", complete, || {
            format!("node {node} leads in term {} and lacks entry {front} of term {wanted}: {probe:?}", probe.term)
        })
    }

    /// C1, log matching and state machine safety: all nodes apply the same entry at an index.
    ///
    /// # Errors
    /// A node applied another entry.
    pub fn c1_same_entries(&mut self, node: u64, engine: &Engine) -> Verdict {
        let applied = engine.probe().applied;
        let from = self.terms.len() as u64;
        for index in from.min(applied)..=applied {
            let at = usize::try_from(index).unwrap_or_default();
            let term = engine.term_at(index);
            match (self.terms.get_mut(at), term) {
                // Term 0 means that the term is not known: no node that was checked still had this entry in its log.
                (Some(known), Some(term)) if *known == 0 => *known = term,
                (Some(known), Some(term)) => must("c1_same_entries", *known == term, || {
                    format!("node {node} has entry {index} of term {term}, others applied that of term {known}")
                })?,
                (None, term) => self.terms.push(term.unwrap_or_default()),
                (Some(_), None) => {}
            }
        }
        Ok(())
    }

    /// Records the present voters. Returns how many of them are new, or 0 for the first voters of a history.
    pub fn note_voters(&mut self, voters: &[u64]) -> u64 {
        if self.voters.back().is_some_and(|known| known == voters) {
            return 0;
        }
        let last = self.voters.back();
        let new = last.map_or(0, |last| voters.iter().filter(|node| !last.contains(node)).count() as u64);
        self.voters.push_back(voters.to_owned());
        if self.voters.len() > 3 {
            self.voters.pop_front();
        }
        new
    }

    /// C2: an entry that was applied is on the disks of a majority of the voters. A disk that has lost the entry also
    /// counts, if the damage was noticed: its node has no vote until it has caught up.
    ///
    /// # Errors
    /// Fewer disks have it.
    pub fn c2_committed_is_durable<'a>(&self, index: u64, disk: impl Fn(u64) -> Option<&'a Disk>) -> Verdict {
        let has = |node: &&u64| disk(**node).is_some_and(|disk| disk.last.max(disk.former) >= index);
        let by = |voters: &Vec<u64>| voters.iter().filter(has).count() > voters.len() / 2;
        // The voters may have changed just before. Then a majority of the former voters is enough.
        must("c2_committed_is_durable", self.voters.iter().any(by), || {
            format!("entry {index} was applied and no majority of the voters has it: {:?}", self.voters)
        })
    }

    /// C2: a node that starts again has every entry that it has acknowledged, and knows for whom it voted.
    ///
    /// # Errors
    /// The node has lost something.
    pub fn c2_nothing_forgotten(node: u64, probe: &Probe, disk: &Disk) -> Verdict {
        let Disk { term, vote, last, .. } = *disk;
        let remembers = probe.term > term || (probe.term, probe.vote) == (term, vote);
        must("c2_nothing_forgotten", probe.last >= last && remembers, || {
            format!("node {node} starts with {probe:?}, its disk had term {term}, vote {vote}, entry {last}")
        })
    }

    /// C3: a node sends a message only when the term, the vote and the entries that it promises are on disk. `last` is
    /// the last entry that the node has, on disk or not.
    ///
    /// # Errors
    /// After a crash, the node could not keep the promise of this message.
    pub fn c3_durable_before_sent(node: u64, message: &Message, disk: &Disk, last: u64) -> Verdict {
        // A node with a later term on disk never votes in this term again, so its vote in this term does not matter.
        let voted = |whom| disk.term > message.term || disk.term == message.term && disk.vote == whom;
        let kept = match message.get_msg_type() {
            MessageType::MsgRequestPreVote
            | MessageType::MsgRequestPreVoteResponse
            | MessageType::MsgHeartbeatResponse => true,
            MessageType::MsgRequestVoteResponse if !message.reject => voted(message.to),
            MessageType::MsgRequestVote => voted(node),
            MessageType::MsgAppendResponse if !message.reject => {
                // The leader of a later term may have replaced the entry in the meantime. Then the entry was never
                // committed.
                let taken_back = disk.term > message.term && last < message.index;
                disk.term >= message.term && (disk.last >= message.index || taken_back)
            }
            _ => disk.term >= message.term,
        };
        must("c3_durable_before_sent", kept, || {
            let term = disk.term;
            let vote = disk.vote;
            let last = disk.last;
            format!("node {node} sends {message:?} with term {term}, vote {vote}, last entry {last} on disk")
        })
    }

    /// C3: a greeting names no run, and no decision of a pair, that a crash would take back.
    ///
    /// # Errors
    /// It does.
    pub fn c3_greeting_is_durable(hello: &Hello, disk: &Disk) -> Verdict {
        let identity = &disk.identity;
        let is_kept = hello.incarnation <= identity.incarnation && hello.forced.0 <= identity.forced.epoch;
        must("c3_greeting_is_durable", is_kept, || format!("{hello:?} is sent with {identity:?} on disk"))
    }

    /// C6: the same entries lead to the same state on every node, whether it got them one by one or in a snapshot.
    ///
    /// # Errors
    /// Two nodes differ.
    pub fn c6_same_state(&mut self, node: u64, applied: u64, state: &State, at_once: bool) -> Verdict {
        if !applied.is_multiple_of(COMPARED) && !at_once {
            return Ok(());
        }
        let sum = checksum(state);
        let (first, whose) = *self.states.entry(applied).or_insert((sum, node));
        must("c6_same_state", first == sum, || {
            format!("nodes {whose} and {node} have different states behind entry {applied}")
        })
    }
}
