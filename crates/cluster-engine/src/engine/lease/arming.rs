//! Decides when this host's watchdog is armed: before the host is granted its first lock or key, and until the host has
//! held nothing for a while. If an armed host drops out of the cluster, the watchdog resets it. So the others may give
//! its locks away after a known time.

use super::Leases;
use crate::engine::{Action, Now, View};
use crate::ms;

/// How long the watchdog stays armed after this host has released its last lock or key.
pub const DISARM_DELAY_MS: u64 = 10_000;

/// The time between two attempts to arm the watchdog when this host already holds something.
const RETRY_DELAY_MS: u64 = 60_000;
/// The time between two urgent attempts to arm the watchdog: when the log lists it as armed, or its configuration has
/// changed.
const URGENT_RETRY_DELAY_MS: u64 = 1000;

/// An order to the daemon about the watchdog. Times are on the engine's clock.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Watchdog {
    /// Open the watchdog, and feed it until `until_ms`. From now on it resets this host when it is not fed. The
    /// answer is [`crate::engine::Event::Armed`].
    Arm { until_ms: u64 },
    /// Keep feeding the watchdog until `until_ms`, then stop. That may be earlier than the last order said.
    Feed { until_ms: u64 },
    /// Disarm the watchdog and close it.
    Disarm,
}

/// What the daemon has done with the watchdog device.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum DeviceState {
    /// The device is closed.
    #[default]
    Idle,
    /// The engine has ordered [`Watchdog::Arm`], and waits for the result.
    Opening,
    Armed,
    /// The watchdog is disarmed as soon as the log has the call with this number.
    Closing(u64),
}

impl Leases {
    /// Sets how long the watchdog stays armed after this host has released its last lock or key.
    pub fn set_linger(&mut self, linger_ms: u64) {
        self.linger_ms = linger_ms;
    }

    /// Handles new watchdog settings in the configuration in force.
    ///
    /// The cluster accepts new settings only while the log does not list the old watchdog as armed. But this host may
    /// have been arming it at that moment. Then the host has been granted nothing yet, and arms the watchdog again with
    /// the new settings. A watchdog that the log lists as armed stays open, whatever configuration another node
    /// reports.
    pub fn watchdog_changed(&mut self, now: Now, view: &View) -> Vec<Action> {
        if self.device == DeviceState::Idle || view.is_armed(view.me()) {
            return Vec::new();
        }
        self.outdated = true;
        self.reopen_watchdog(now, view)
    }

    /// Closes the watchdog and arms it again with the new settings, as soon as this host has a lease. If the
    /// configuration has no watchdog any more, closes it at once, because nobody relies on it.
    pub(super) fn reopen_watchdog(&mut self, now: Now, view: &View) -> Vec<Action> {
        if view.conf.watchdog.is_none() {
            return self.disarm_for_good();
        }
        if self.device != DeviceState::Armed || !self.has_lease(now, view) {
            return Vec::new();
        }
        self.device = DeviceState::Idle;
        let mut actions = vec![Action::Watchdog(Watchdog::Disarm)];
        actions.extend(self.arm(now, view));
        actions
    }

    /// Whether this host's calls must wait until the watchdog is armed with the new settings.
    pub fn is_outdated(&self, view: &View) -> bool {
        self.outdated && view.conf.watchdog.is_some() && !view.is_armed(view.me())
    }

    /// Whether the state of the watchdog allows this host to hold locks and keys.
    pub fn watchdog_permits_locks(&self, view: &View) -> bool {
        view.conf.watchdog.is_none() || self.device == DeviceState::Armed
    }

    /// Whether the watchdog is being opened or closed at this moment.
    pub fn is_arming(&self) -> bool {
        !matches!(self.device, DeviceState::Idle | DeviceState::Armed)
    }

    /// Arms the watchdog, if this host may do that now.
    pub fn arm(&mut self, now: Now, view: &View) -> Option<Action> {
        view.conf.watchdog.as_ref()?;
        let grace = ms(view.own_grace());
        // Before it has joined, this node may use a configuration file that is not in force.
        if self.device != DeviceState::Idle || view.stopping || view.is_leaving() || !view.admitted() {
            return None;
        }
        let until = self.lease_until(now, view)?;
        if now.ms >= until {
            return None;
        }
        self.device = DeviceState::Opening;
        self.fed_until = until + grace;
        Some(Action::Watchdog(Watchdog::Arm { until_ms: until + grace }))
    }

    /// Handles the result of [`Watchdog::Arm`]. Returns false if no such request was pending.
    pub fn opened(&mut self, now: Now, view: &View, opened: bool) -> bool {
        if self.device != DeviceState::Opening {
            return false;
        }
        if opened {
            self.device = DeviceState::Armed;
            self.outdated = false;
            self.idle_since = None;
            self.filters.inspect_soon();
        } else {
            self.device = DeviceState::Idle;
            // Retry soon if a former run left the watchdog armed: unless it is fed, it will reset this host.
            let is_urgent = view.is_armed(view.me()) || self.outdated;
            self.retry_at = now.ms + if is_urgent { URGENT_RETRY_DELAY_MS } else { RETRY_DELAY_MS };
        }
        true
    }

    /// Runs with every tick. Returns whether to disarm the watchdog, because this host has held nothing for a while.
    /// `waits` says whether calls of this host wait, which may give it a lock or a key.
    pub fn may_disarm(&mut self, now: Now, view: &View, waits: bool) -> bool {
        if view.conf.watchdog.is_none() || self.lease_until(now, view).is_none() {
            return false;
        }
        if waits || view.state.holds_anything(view.me()) {
            self.idle_since = None;
            return false;
        }
        let since = *self.idle_since.get_or_insert(now.ms);
        let is_time = now.ms >= since + self.linger_ms || view.stopping;
        self.device == DeviceState::Armed && is_time && view.admitted()
    }

    /// Disarms the watchdog later, when the log has applied the call `seq`. That call records the host as not armed.
    pub fn disarm_after(&mut self, seq: u64) {
        self.device = DeviceState::Closing(seq);
        self.filters.note_withdrawal(seq);
    }

    /// Handles the log's decision on the call `seq`. Returns actions only if that call asked to disarm the watchdog.
    pub fn decided(&mut self, seq: u64, done: bool) -> Option<Vec<Action>> {
        if self.device != DeviceState::Closing(seq) {
            return None;
        }
        self.idle_since = None;
        if done {
            self.device = DeviceState::Idle;
            let mut actions = vec![Action::Watchdog(Watchdog::Disarm)];
            actions.extend(self.withdraw_reset());
            return Some(actions);
        }
        self.device = DeviceState::Armed;
        Some(Vec::new())
    }

    /// Handles a snapshot that contains this node's calls before number `next`. Returns actions only if one of these
    /// calls asked to disarm the watchdog.
    pub fn restored(&mut self, view: &View, next: u64) -> Option<Vec<Action>> {
        match self.device {
            DeviceState::Closing(seq) if seq < next => self.decided(seq, !view.is_armed(view.me())),
            _ => None,
        }
    }

    /// Disarms the watchdog without a call to the log. Nobody waits for it to reset this host: the node is no longer
    /// a member, or the configuration has no watchdog.
    pub fn disarm_for_good(&mut self) -> Vec<Action> {
        if self.may_count_as_fenced() {
            return vec![Action::Exit(
                "this host is sealed, and has no place in the cluster any more: reboot it".into(),
            )];
        }
        self.outdated = false;
        let mut actions: Vec<Action> = self.filters.give_up().into_iter().collect();
        if self.device != DeviceState::Idle {
            self.device = DeviceState::Idle;
            actions.push(Action::Watchdog(Watchdog::Disarm));
        }
        actions.extend(self.withdraw_reset());
        actions
    }

    /// Withdraws the announcement that the watchdog will reset this host, if one was made.
    fn withdraw_reset(&mut self) -> Option<Action> {
        self.announced.take().map(|_| Action::Reset(None))
    }

    /// Whether the watchdog can be disarmed soon, but would stay armed if the daemon ended now.
    pub fn is_disarming(&self, view: &View) -> bool {
        match self.device {
            DeviceState::Closing(_) => true,
            DeviceState::Armed => !view.state.holds_anything(view.me()),
            DeviceState::Idle | DeviceState::Opening => false,
        }
    }
}
