//! Lets a new leader count the short bound from the end of the earlier terms, which is over a second before its election.
//!
//! A voter *supports* a leader when it echoes that leader's stamp, or is that leader. Step 2 of the proof in `mod.rs`
//! needs only a time after which no earlier leader got a majority for a stamp. So each voter tells the new leader how
//! long ago it last supported a leader of another term. Every stamp of an earlier leader's lease was supported by a
//! majority, so by one voter of any majority of these reports, and is no newer than the newest of them.
//!
//! * A voter reports only when the new term is on its disk. So it supports no earlier leader again, even after a crash.
//! * A daemon does not know what its former run did, so its start counts as support.
//! * Reports count only until the voters change, because two majorities then need not overlap.

use std::collections::BTreeMap;

use cluster_conf::NodeId;

use super::Leases;
use crate::engine::{Action, Now, View};
use crate::peer::Peer;
use crate::state::MemberRecord;

/// How many token times a voter goes on reporting. A leader without reports counts from its election.
const REPORTING_TOKENS: u64 = 5;
/// Two clocks may differ by 1 ms in `DRIFT_PARTS` ms, and each is rounded to milliseconds.
const DRIFT_PARTS: u64 = 500;
const ROUNDING_MS: u64 = 2;

#[derive(Debug)]
pub(super) struct Succession {
    /// The term in which this node last supported a leader, and when.
    term: u64,
    supported_at: u64,
    /// When it last did so in another term.
    supported_before: u64,
    /// While this leader takes reports: each voter's last support of an earlier leader, on this node's clock.
    reports: Option<BTreeMap<NodeId, u64>>,
    /// The newest time in a majority of the reports.
    ended_at: Option<u64>,
}

impl Succession {
    pub fn new(now: Now) -> Self {
        Self { term: 0, supported_at: now.ms, supported_before: now.ms, reports: None, ended_at: None }
    }

    pub fn note_support(&mut self, term: u64, now: Now) {
        self.supported_before = self.last_support_outside(term);
        self.term = term;
        self.supported_at = now.ms;
    }

    fn last_support_outside(&self, term: u64) -> u64 {
        if self.term == term { self.supported_before } else { self.supported_at }
    }

    /// This node has become the leader.
    pub fn begin_term(&mut self, term: u64, now: Now) {
        self.note_support(term, now);
        self.reports = Some(BTreeMap::new());
        self.ended_at = None;
    }
}

impl Leases {
    /// The report to a new leader. Call it only while no write is under way.
    pub fn report_last_support(&self, now: Now, view: &View, leader: NodeId) -> Option<Action> {
        let term = view.raw.raft.term;
        let ago_ms = now.ms.saturating_sub(self.succession.last_support_outside(term));
        if ago_ms >= REPORTING_TOKENS * view.token_ms {
            return None;
        }
        let is_of_use = view.state.members.values().any(MemberRecord::has_short_bound);
        let is_term_durable = view.raw.store().hard_state().term == term && !view.identity.catching_up;
        if !is_of_use || !is_term_durable || !view.peers.hello(leader)?.reads_last_support() {
            return None;
        }
        let bytes = (Peer::LastSupport { term, ago_ms }).encode().ok()?;
        Some(Action::Send { to: leader, bytes })
    }

    /// Handles [`Peer::LastSupport`]. The time on its way only makes the support seem later than it was.
    pub fn take_last_support(&mut self, now: Now, view: &View, from: NodeId, term: u64, ago_ms: u64) {
        self.note_leadership(now, view);
        if self.leading.is_none_or(|leading| leading.term != term) {
            return;
        }
        let own = self.succession.last_support_outside(term);
        let Some(reports) = &mut self.succession.reports else { return };
        let at_least_ago = ago_ms.saturating_sub(ago_ms / DRIFT_PARTS + ROUNDING_MS);
        reports.insert(from, now.ms.saturating_sub(at_least_ago));
        reports.insert(view.me(), own);

        let has_majority = |time: &u64| {
            let quiet = reports.iter().filter(|(_, at)| *at <= time).map(|(node, _)| node.0);
            view.raw.raft.prs().has_quorum(&quiet.collect())
        };
        let ended_at = reports.values().copied().filter(has_majority).min();
        if ended_at.is_some() {
            self.succession.ended_at = ended_at;
            self.succession.reports = None;
        }
    }

    /// The voters are about to change.
    pub fn stop_taking_reports(&mut self, now: Now, view: &View) {
        self.note_leadership(now, view);
        self.succession.reports = None;
    }

    /// The time after which no earlier leader has been supported by a majority, if this leader knows it.
    pub fn earlier_terms_ended(&self) -> Option<u64> {
        self.leading?;
        self.succession.ended_at
    }
}
