//! Sealing: a host that has dropped out of the cluster blocks its own network traffic, so that its watchdog need not
//! reset it. Its guests keep their memory, and go on if the host becomes a member again.
//!
//! After the bound (the time by which a lost host counts as reset) the other nodes rely on one thing: nothing leaves
//! this host, and nothing reaches its disks. An external program, the hook, arranges that. The engine only calls it
//! with a [`Verb`]. These rules keep the promise:
//!
//! * The watchdog is fed past the grace only after a call has found the host sealed. So at the bound the host is sealed
//!   or reset.
//! * The seal is removed only with a lease that shows that the log has this host as a member. So nobody has got its
//!   locks, and the bound begins anew. In an earlier turn the daemon has cut the feeding back to the lease and the
//!   grace. So if it is held up before `unseal` takes effect, the watchdog resets the host by the bound.
//! * Calls come one at a time, so a late `unseal` cannot undo a `seal`.

use std::time::Duration;

use nines_proto::ctl::utc;
use nines_proto::records::keys::{HOSTS_DOWN, NO_TWIN};

use super::{Leases, Reset, Watchdog};
use crate::engine::{Action, Now, View};
use crate::ms;

/// A host that has been sealed for this long is reset. The update of a switch can take ten minutes.
const MAX_SEALED_MS: u64 = 30 * 60_000;
/// A member that cannot remove its seal for this long is reset, so that its guests start where they can be reached.
const UNSEAL_TIMEOUT_MS: u64 = 60_000;
/// The pause after an `unseal` that has failed.
const RETRY_DELAY_MS: u64 = 1000;
/// A call of the hook may take this long. So a `prepare` that begins this early does not delay the seal.
const CALL_TIMEOUT_MS: u64 = 20_000;

/// What the hook is asked to do.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Verb {
    /// Do now what takes time, and change nothing. The result does not count.
    Prepare,
    Seal,
    /// Confirm that the seal is whole.
    Check,
    Unseal,
}

/// A call of the hook. The answer is [`crate::engine::Event::Sealed`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SealCall {
    pub verb: Verb,
    /// Lines for the hook: `address HOST:PORT` for all nodes, and `lock NAME` or `key NAME` for what this host's clients hold.
    pub facts: Vec<String>,
}

impl SealCall {
    /// The daemon ends a call that takes longer.
    pub const TIMEOUT: Duration = Duration::from_millis(CALL_TIMEOUT_MS);
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
enum Stage {
    /// The host is not sealed.
    #[default]
    Open,
    /// The watchdog is fed until `until`.
    Sealed { since: u64, until: u64 },
    /// A call has failed, or an earlier run has sealed the host. Any part of the seal may be there.
    Unknown,
    /// The host is a member again, and its seal is being removed.
    Opening { since: u64 },
}

/// The call of the hook that is under way.
#[derive(Debug, Clone, Copy)]
struct RunningCall {
    verb: Verb,
    began: u64,
}

#[derive(Debug, Default)]
pub struct Seal {
    stage: Stage,
    call: Option<RunningCall>,
    /// The earliest time of the next `check`, or of another try to unseal.
    next_call_at: u64,
    /// The end of the feeding for which the hook has last been prepared.
    prepared_for: u64,
    /// Why the host has lost its lease.
    pub cause: String,
}

impl Seal {
    /// The time until which the seal allows to feed the watchdog.
    pub fn fed_until(&self) -> Option<u64> {
        if let Stage::Sealed { until, .. } = self.stage { Some(until) } else { None }
    }

    /// Whether the host is certainly not sealed, and no call that seals it is under way.
    pub fn is_open(&self) -> bool {
        self.stage == Stage::Open && self.call.is_none_or(|call| call.verb == Verb::Prepare)
    }

    /// Whether this member has failed for too long to remove its seal.
    pub fn is_stuck(&self, now: Now) -> bool {
        matches!(self.stage, Stage::Opening { since } if now.ms >= since + UNSEAL_TIMEOUT_MS)
    }
}

impl Leases {
    /// Notes that an earlier run in this boot has begun to seal the host.
    pub fn found_sealed(&mut self) {
        self.seal.stage = Stage::Unknown;
    }

    /// Whether this host may be running past the time at which the others count it as reset.
    pub fn is_sealed(&self) -> bool {
        self.seal.fed_until().is_some()
    }

    /// The end of the last lease that proves that this host is not fenced. A leader grants a lease only to a member. But its
    /// own lease needs only echoes, and its log may have a fencing that it has not applied. That is settled once it has
    /// committed an entry of its own term, or sooner: see `standing.rs`.
    pub(super) fn proven_until(&self, now: Now, view: &View) -> Option<u64> {
        let granted = self.granted.map(|stamp| stamp + view.token_ms);
        let is_settled = view.admitted() && view.is_member(view.me()) && view.leader_knows_its_standing();
        if is_settled { granted.max(self.leader_lease(now, view)) } else { granted }
    }

    pub(super) fn is_proven_member(&self, now: Now, view: &View) -> bool {
        self.proven_until(now, view).is_some_and(|until| now.ms < until)
    }

    /// Runs with every tick, after the watchdog was fed: makes the call that is due. `is_fencing`: this node of a pair
    /// tries to fence the other one.
    pub fn watch_seal(&mut self, now: Now, view: &View, is_fencing: bool) -> Vec<Action> {
        if self.seal.call.is_some() {
            return Vec::new();
        }
        // A seal would cut the agents off, so it comes as late as it can. And without a grace, each election would
        // interrupt the guests.
        let grace = ms(view.own_grace());
        let extra_wait = if is_fencing { timeout(view) * 3 / 4 } else { (timeout(view) / 2).saturating_sub(grace) };
        let seal_at = self.fed_until + extra_wait;
        let is_over = self.is_open() && now.ms >= seal_at;
        let is_near = self.is_open() && now.ms + CALL_TIMEOUT_MS >= seal_at && !self.has_lease(now, view);
        let is_due = now.ms >= self.seal.next_call_at;
        let verb = match self.seal.stage {
            Stage::Open if is_over => Verb::Seal,
            Stage::Open if is_near && self.seal.prepared_for != self.fed_until => {
                self.seal.prepared_for = self.fed_until;
                Verb::Prepare
            }
            Stage::Open => return Vec::new(),
            Stage::Sealed { .. } | Stage::Unknown if self.is_proven_member(now, view) => {
                let was_sealed = self.is_sealed();
                self.seal.stage = Stage::Opening { since: now.ms };
                if was_sealed {
                    self.seal.next_call_at = now.ms + 1;
                    return self.feed().into_iter().collect();
                }
                Verb::Unseal
            }
            Stage::Sealed { since, .. } if is_due && now.ms < since + MAX_SEALED_MS => Verb::Check,
            Stage::Opening { .. } if self.is_proven_member(now, view) && is_due => Verb::Unseal,
            Stage::Opening { .. } if is_over && !self.seal.is_stuck(now) => Verb::Seal,
            Stage::Sealed { .. } | Stage::Unknown | Stage::Opening { .. } => return Vec::new(),
        };
        self.seal.call = Some(RunningCall { verb, began: now.ms });
        vec![Action::Seal(SealCall { verb, facts: facts(view) })]
    }

    /// Handles the end of a call of the hook.
    pub fn hook_ended(&mut self, now: Now, view: &View, result: Result<(), String>) -> Vec<Action> {
        let Some(RunningCall { verb, began }) = self.seal.call.take() else { return Vec::new() };
        // The time counts from the start of the call, because the answer may have waited.
        let until = began + timeout(view);
        self.seal.next_call_at = if verb == Verb::Unseal { now.ms + RETRY_DELAY_MS } else { began + timeout(view) / 2 };
        let mut actions = Vec::new();
        let was_sealed = self.is_sealed();
        match (verb, result, self.seal.stage) {
            (Verb::Prepare, ..) => return actions,
            // Its guests may run elsewhere by now.
            (Verb::Check, Err(why), _) if !self.is_proven_member(now, view) => {
                let reset = Reset { by: now.unix + 1, why: format!("{}; its seal is broken: {why}", self.seal.cause) };
                return vec![self.announce(reset), Action::Exit(format!("the seal of this host is broken: {why}"))];
            }
            (Verb::Unseal, Ok(()), _) => {
                self.seal.stage = Stage::Open;
                return vec![Action::Log("this host is a member, and is not sealed".into())];
            }
            (Verb::Unseal, Err(why), _) => return vec![Action::Log(format!("this host is still sealed: {why}"))],
            (_, Ok(()), Stage::Sealed { since, .. }) => self.seal.stage = Stage::Sealed { since, until },
            (_, Ok(()), _) => {
                self.seal.stage = Stage::Sealed { since: now.ms, until };
                let by = now.unix + (MAX_SEALED_MS + 2 * timeout(view)) / 1000;
                actions.push(Action::Log(format!(
                    "this host is sealed: its guests run on, but reach nothing. It opens when it is a member again. It \
                     resets itself when it finds that it was fenced, or by {}",
                    utc(by)
                )));
                let why = format!("{}; it is sealed until it has a lease", self.seal.cause);
                actions.push(self.announce(Reset { by, why }));
            }
            (_, Err(why), _) => {
                self.seal.stage = Stage::Unknown;
                actions.push(Action::Log(format!("this host cannot be sealed: {why}")));
                let why = format!("{}; it cannot be sealed: {why}", self.seal.cause);
                let by = match &self.announced {
                    Some(reset) if !was_sealed => reset.by,
                    _ => now.unix + timeout(view) / 1000 + 1,
                };
                actions.push(self.announce(Reset { by, why }));
            }
        }

        if (was_sealed || self.is_sealed())
            && let Some(order) = self.feed()
        {
            actions.insert(0, order);
        }
        actions
    }

    /// The order to feed the watchdog for as long as the lease or the seal allows.
    pub(super) fn feed(&self) -> Option<Action> {
        let until_ms = self.fed_until.max(self.seal.fed_until().unwrap_or(0));
        if self.is_open() { Some(Action::Watchdog(Watchdog::Feed { until_ms })) } else { None }
    }
}

/// The watchdog's timeout, in milliseconds.
fn timeout(view: &View) -> u64 {
    view.conf.watchdog.as_ref().map_or(0, |watchdog| ms(watchdog.timeout))
}

/// What a host holds.
#[derive(Debug, Clone, Copy)]
pub(super) enum Holding<'a> {
    Lock(&'a str),
    Key(&'a str),
}

impl Holding<'_> {
    /// Its line for the hook.
    pub fn fact(self) -> String {
        let line = match self {
            Self::Lock(name) => format!("lock {name}"),
            Self::Key(name) => format!("key {name}"),
        };
        line.replace(char::is_control, "?")
    }
}

/// Whether this key is only a report, and allows its owner nothing.
pub(super) fn is_report(key: &str) -> bool {
    key.starts_with(HOSTS_DOWN) || key.starts_with(NO_TWIN)
}

/// Calls `visit` for each lock and key of this host.
pub(super) fn visit_holdings(view: &View, mut visit: impl FnMut(Holding<'_>)) {
    let me = view.me();
    for (name, granted, _) in view.state.locks.list() {
        if granted.iter().any(|held| held.owner.node == me) {
            visit(Holding::Lock(name));
        }
    }
    for (key, entry) in view.state.keys.list("") {
        if entry.owner.is_some_and(|owner| owner.node == me) && !is_report(key) {
            visit(Holding::Key(key));
        }
    }
}

fn facts(view: &View) -> Vec<String> {
    let addresses = view.addresses.values().flatten();
    let mut lines: Vec<String> =
        addresses.map(|address| format!("address {}", address.replace(char::is_control, "?"))).collect();
    visit_holdings(view, |holding| lines.push(holding.fact()));
    lines
}
