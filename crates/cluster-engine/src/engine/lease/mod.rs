//! Leases: how long this node may act as a member, and when a lost node has certainly stopped acting as one. The clocks
//! of two hosts are never compared. Only their speeds are assumed to be equal, except for the drift in `Bound`.
//!
//! Every node sends pings to all others. Each ping has a stamp: the time on the sender's own clock. There are two
//! answers:
//!
//! * A voter *echoes* the stamp to the node that it takes for the leader. The leader's own lease lasts from the newest
//!   stamp that a majority of the voters has echoed (the leader counts too) for one token time.
//! * The leader, while its own lease is valid, *grants* the stamp to a node that the log has as a member. That node's
//!   lease lasts from the newest granted stamp for one token time.
//!
//! A node with a lease feeds its watchdog until the lease and the grace time after it are over. When has the watchdog
//! of a lost node certainly reset its host? Let R be the time when the present leader received the last ping that it
//! granted, and E the time when it was elected, both on its clock.
//!
//! 1. A stamp that this leader granted was taken before R. So that lease ends at R + token at the latest.
//! 2. An earlier leader F grants stamps only while its own lease is valid. The newest stamp s of F was echoed by a
//!    majority, and the present leader was elected by a majority. So at least one voter is in both. A voter echoes only
//!    to the leader of its term, so it sent its echo to F before it voted for the present leader. So s is before E, and
//!    F's own lease ends at E + token at the latest. Every stamp that F granted was taken before that. So the leases
//!    that F granted end at E + 2 token at the latest.
//! 3. After the end of its lease, a node feeds the watchdog for the grace, and for as long as its process takes to
//!    notice the end. Then the watchdog's timeout passes, and the reset itself takes a moment.
//!
//! So the host has been reset by R + `Bound::after_lease` or E + `Bound::after_election`, whichever is later. The
//! later time counts, because an earlier leader that has not yet heard of the new leader may grant a lease after R.
//!
//! None of this needs a write to have ended. Step 2 needs only that a voter never echoes to F after its vote was sent. Its
//! term in memory is never behind that vote, and the vote is sent only when a restart would find it. A voter may echo to
//! a leader whose term it then forgets in a crash, but it has not voted for that leader, so no proof counts on it.
//!
//! A host may seal itself instead, which means to block its own network traffic. The others cannot tell that from a
//! reset: see `seal.rs`.
//!
//! All that is the *long* bound. The *short* bound replaces step 3, for a host that the log has with filters on its NICs:
//!
//! 4. The filters drop every frame of a guest or a disk after a deadline. A kernel that forwards a frame runs them, and a
//!    hung kernel forwards nothing, so no program has to act.
//! 5. The host sets the deadline to `Bound::until_filters_close` after the end of a lease that proves it a member. That
//!    is a point in time, so a daemon that is held up before it writes it extends nothing. A fenced host gets no such
//!    lease again, so its filters stay closed. A time daemon may slow their clock, so the bound has what the slowest
//!    one adds. `standing.rs` shows when a leader's own lease is such a proof.
//! 6. The host opens them without a lease only after the log has dropped its record (`deadline.rs`). A fencing by the
//!    short bound cannot follow that entry: the log takes no call of a lost node, and the node's return ends its fencing.
//!
//! So nothing leaves the host after R + `Bound::short_after_lease` or E + `Bound::short_after_election`. Here an earlier
//! time may stand for E, see `succession.rs`.

mod arming;
mod deadline;
mod grace;
mod seal;
mod standing;
mod succession;

use std::collections::BTreeMap;

use cluster_conf::NodeId;
use nines_proto::ctl::{Note, NoteKind, utc};

use super::{Action, Now, View};
use crate::Incarnation;
use crate::ms;
use crate::peer::Peer;
pub use arming::Watchdog;
use arming::{DISARM_DELAY_MS, DeviceState};
use deadline::Filters;
pub use deadline::{Deadline, FilterFault, Inspection};
pub(super) use deadline::{HAS_FOREIGN_LOCK, escapes_filters};
use seal::Seal;
pub use seal::{SealCall, Verb};
use succession::Succession;

const NO_LEASE: &str = "this host has no lease: no leader with a majority answers it";

/// A coming reset of this host by its watchdog. It is recorded on disk before it happens.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Reset {
    /// The latest time of the reset, in seconds since 1970.
    pub by: u64,
    pub why: String,
}

/// What this node knows about its own lease, about the leases that it granted, and about its watchdog.
#[derive(Debug)]
pub struct Leases {
    /// The time stamp of this node's newest ping that a leader answered with a lease.
    granted: Option<u64>,
    /// Set while this node leads. `echoed` and `last_grant` are about this term only.
    leading: Option<Leadership>,
    /// For each other node, the time stamp of the newest ping of this node that it echoed.
    echoed: BTreeMap<NodeId, u64>,
    /// For each node, the arrival time of the last ping that this node answered with a lease.
    last_grant: BTreeMap<NodeId, u64>,
    device: DeviceState,
    /// The time until which the leases so far allow to feed the watchdog.
    fed_until: u64,
    /// The configuration that has last changed the grace.
    grace_version: u32,
    /// `fed_until` at the time of that change. `None`: this run has confirmed the change.
    former_fed_until: Option<u64>,
    seal: Seal,
    filters: Filters,
    succession: Succession,
    /// Since when this host holds nothing. When that has lasted for `linger_ms`, the watchdog is disarmed.
    idle_since: Option<u64>,
    linger_ms: u64,
    /// The watchdog reset that this host has announced, if any.
    announced: Option<Reset>,
    /// The watchdog is open with the settings of an earlier configuration, and the log does not list it as armed. This
    /// host proposes no calls until the watchdog is opened again.
    outdated: bool,
    /// The earliest time to retry opening the watchdog after a failure, for locks and keys that are already held.
    retry_at: u64,
    /// Since when this node has been a member of a quorate cluster without having a lease.
    expected_since: Option<u64>,
}

#[derive(Debug, Clone, Copy)]
struct Leadership {
    term: u64,
    elected_at: u64,
}

impl Leases {
    pub fn new(now: Now) -> Self {
        Self {
            granted: None,
            leading: None,
            echoed: BTreeMap::new(),
            last_grant: BTreeMap::new(),
            device: DeviceState::Idle,
            fed_until: 0,
            grace_version: 0,
            former_fed_until: None,
            seal: Seal::default(),
            filters: Filters::default(),
            succession: Succession::new(now),
            idle_since: None,
            linger_ms: DISARM_DELAY_MS,
            announced: None,
            outdated: false,
            retry_at: 0,
            expected_since: None,
        }
    }

    fn is_open(&self) -> bool {
        matches!(self.device, DeviceState::Armed | DeviceState::Closing(_))
    }

    /// Notes when this node begins or ceases to lead. Echoes and grants of an earlier term no longer count.
    pub fn note_leadership(&mut self, now: Now, view: &View) {
        let term = view.raw.raft.term;
        if let Some(leading) = self.leading {
            self.succession.note_support(leading.term, now);
        }
        if !view.leads() {
            self.leading = None;
        } else if self.leading.is_none_or(|leading| leading.term != term) {
            self.leading = Some(Leadership { term, elected_at: now.ms });
            self.echoed.clear();
            self.last_grant.clear();
            self.succession.begin_term(term, now);
        }
    }

    /// The end of this node's lease as the leader: the newest stamp that a majority has echoed, plus the token time.
    fn leader_lease(&self, now: Now, view: &View) -> Option<u64> {
        self.leading?;
        let mut stamps: Vec<u64> = self.echoed.values().copied().chain([now.ms]).collect();
        stamps.sort_unstable();
        let has_majority = |stamp: &u64| {
            let echoed = self.echoed.iter().filter(|(_, echo)| *echo >= stamp).map(|(node, _)| *node);
            view.raw.raft.prs().has_quorum(&echoed.chain([view.me()]).map(|node| node.0).collect())
        };
        let newest = stamps.into_iter().rev().find(has_majority)?;
        Some(newest + view.token_ms)
    }

    /// The end of this node's lease, whether a leader granted it or this node leads.
    fn lease_until(&self, now: Now, view: &View) -> Option<u64> {
        let granted = self.granted.map(|stamp| stamp + view.token_ms);
        granted.max(self.leader_lease(now, view))
    }

    pub fn has_lease(&self, now: Now, view: &View) -> bool {
        self.lease_until(now, view).is_some_and(|until| now.ms < until)
    }

    /// Answers a ping of `from`: the leader grants a lease, a follower echoes the leader's stamp. `None`: no answer.
    pub fn answer_ping(
        &mut self,
        now: Now,
        view: &View,
        from: NodeId,
        incarnation: Incarnation,
        stamp: u64,
    ) -> Option<Action> {
        self.note_leadership(now, view);
        let lease = if view.leads() {
            let is_member =
                view.member(from).is_some_and(|member| member.is_present() && member.incarnation == incarnation);
            // A leader must have applied everything that was committed before its term.
            let is_up_to_date = view.raw.raft.apply_to_current_term();
            let has_own_lease = self.leader_lease(now, view).is_some_and(|until| now.ms < until);
            if !is_member || !is_up_to_date || !has_own_lease {
                return None;
            }
            self.last_grant.insert(from, now.ms);
            true
        } else if view.leader() == Some(from) && !view.identity.catching_up {
            self.succession.note_support(view.raw.raft.term, now);
            false
        } else {
            return None;
        };
        let bytes = (Peer::Pong { incarnation, stamp, lease }).encode().ok()?;
        Some(Action::Send { to: from, bytes })
    }

    /// Handles the answer to a ping of this node: a lease or an echo.
    pub fn take_pong(
        &mut self,
        now: Now,
        view: &View,
        from: NodeId,
        incarnation: Incarnation,
        stamp: u64,
        lease: bool,
    ) {
        // The stamps of a former run were taken on another clock.
        let Some(stamp) = stamp.checked_sub(view.first_stamp()) else { return };
        if stamp > now.ms || incarnation != view.run() {
            return;
        }
        if lease {
            self.granted = self.granted.max(Some(stamp));
        } else {
            self.note_leadership(now, view);
            if self.leading.is_some() {
                let echo = self.echoed.entry(from).or_default();
                *echo = stamp.max(*echo);
            }
        }
    }

    /// The time by which the watchdog of `node`, if armed, has certainly reset its host. Only the leader knows this.
    pub fn dead_by(&self, view: &View, node: NodeId) -> Option<u64> {
        let bound = view.bound_of(node)?;
        let after_election = self.leading?.elected_at + ms(bound.after_election());
        let Some(granted_at) = self.last_grant.get(&node) else { return Some(after_election) };
        let after_lease = granted_at + ms(bound.after_lease());
        Some(after_election.max(after_lease))
    }

    /// The time by which the filters of `node` have certainly closed, if the log has them. Only the leader knows this.
    pub fn cut_off_by(&self, view: &View, node: NodeId) -> Option<u64> {
        if !view.has_short_bound(node) {
            return None;
        }
        let bound = view.bound_of(node)?;
        let elected_at = self.leading?.elected_at;
        let since = self.earlier_terms_ended().map_or(elected_at, |ended| ended.min(elected_at));
        let by_earlier_leaders = since + ms(bound.short_after_election());
        let by_this_leader = self.last_grant.get(&node).map_or(0, |at| at + ms(bound.short_after_lease()));
        Some(by_earlier_leaders.max(by_this_leader))
    }

    /// Runs with every tick: arms or feeds the watchdog, and announces that this host will be reset, or will not.
    /// `blocked` is the reason why nothing can be granted now.
    pub fn due(&mut self, now: Now, view: &View, blocked: Option<String>) -> Vec<Action> {
        let Some(watchdog) = &view.conf.watchdog else { return Vec::new() };
        let grace = ms(view.own_grace());
        let expects = blocked.is_none() && view.admitted() && !self.has_lease(now, view);
        if expects {
            self.expected_since.get_or_insert(now.ms);
        } else {
            self.expected_since = None;
        }
        if !self.is_open() {
            // The watchdog may be needed without a new call: an earlier run armed it, or this host got its locks or
            // keys while the configuration had no watchdog.
            let member = view.member(view.me()).filter(|member| member.is_present());
            let needed = member.is_some_and(|member| member.armed || view.state.holds_anything(view.me()));
            if (needed || self.outdated) && view.admitted() && now.ms >= self.retry_at {
                return self.arm(now, view).into_iter().collect();
            }
            return Vec::new();
        }

        let mut actions = if self.outdated { self.reopen_watchdog(now, view) } else { Vec::new() };
        let Some(lease) = self.lease_until(now, view) else { return actions };
        if lease + grace > self.fed_until && !self.seal.is_stuck(now) {
            self.fed_until = lease + grace;
            actions.extend(self.feed());
        }
        // A leader that passes the lead on falls back to an older lease, but its watchdog goes by the latest one.
        let latest_lease = lease.max(self.fed_until.saturating_sub(grace));
        if now.ms < lease {
            if self.seal.is_open() && self.announced.is_some() {
                self.announced = None;
                actions.push(Action::Reset(None));
                actions.push(Action::Log("this host has a lease again and is not reset".into()));
            }
        } else if self.announced.is_none() && now.ms >= latest_lease {
            let left = (latest_lease + grace + ms(watchdog.timeout)).saturating_sub(now.ms);
            let reason = blocked.unwrap_or_else(|| "the leader does not answer".into());
            let reset = Reset { by: now.unix + left.div_ceil(1000), why: format!("no lease: {reason}") };
            let by = utc(reset.by);
            self.seal.cause.clone_from(&reset.why);
            actions.push(Action::Log(format!("this host resets itself by {by} unless it is a member again: {reason}")));
            actions.push(self.announce(reset));
        }
        actions
    }

    fn announce(&mut self, reset: Reset) -> Action {
        self.announced = Some(reset.clone());
        Action::Reset(Some(reset))
    }

    /// Why nothing is granted to this host, if its watchdog is armed and its lease is over.
    pub fn lease_over(&self, now: Now, view: &View) -> Option<String> {
        if self.is_open() && !self.has_lease(now, view) { Some(NO_LEASE.to_owned()) } else { None }
    }

    /// The reason why the watchdog cannot be armed, if this host's lease is overdue. Normally a host that has just
    /// joined, or has a new leader, gets its lease with the answer to its next ping.
    pub fn lease_overdue(&self, now: Now, view: &View) -> Option<String> {
        let is_late = self.expected_since.is_some_and(|since| now.ms >= since + view.token_ms);
        if is_late && !self.watchdog_permits_locks(view) && !self.has_lease(now, view) {
            Some(NO_LEASE.to_owned())
        } else {
            None
        }
    }

    pub fn notes(&self) -> Vec<Note> {
        let what = |reset: &Reset| format!("this host resets itself by {}: {}", utc(reset.by), reset.why);
        self.announced.iter().map(|reset| Note::new(NoteKind::Reset, what(reset))).collect()
    }
}
