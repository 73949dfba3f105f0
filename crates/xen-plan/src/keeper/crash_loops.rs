//! Handles a *crash loop*: a guest that keeps crashing is restarted on this host only after growing pauses. Meanwhile
//! another host may take it, because the cause may be this host, such as its memory.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use nines_proto::records::Refusal;

use super::View;
use super::backoff::{Backoff, MAX_PUBLISHED};
use super::ended::Ended;

/// The first pause follows the quick restarts of [`Ended`].
const FIRST_PAUSE: Duration = Duration::from_secs(120);
/// A guest that has run for this time since its last start is no longer reported as failing.
const RECOVERY_TIME: Duration = Duration::from_secs(180);
/// A crash loop is over when the guest has run for this time, on any host.
const STEADY_TIME: Duration = Duration::from_secs(600);

#[derive(Debug, Clone, Default)]
struct CrashLoop {
    backoff: Backoff,
    run: Run,
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
enum Run {
    /// The guest has crashed here, and that crash has been counted.
    Crashed,
    /// The guest runs on no host.
    #[default]
    Down,
    Here {
        since: Duration,
    },
    Elsewhere {
        since: Duration,
    },
}

#[derive(Debug, Clone, Default)]
pub struct CrashLoops {
    loops: BTreeMap<String, CrashLoop>,
    /// The crash loops of this host's previous keeper have been taken over.
    has_adopted: bool,
    /// The host's uptime at the last update.
    now: Duration,
}

impl CrashLoops {
    pub fn has_running_timer(&self) -> bool {
        !self.loops.is_empty()
    }

    pub fn update(&mut self, view: View<'_>, ended: &Ended) {
        let now = view.now;
        self.now = now;
        if !self.has_adopted {
            self.adopt(view);
            self.has_adopted = true;
        }

        for domain in view.here.domains.keys().filter(|domain| view.has_crashed(domain)) {
            if ended.is_exhausted(domain) || self.loops.contains_key(domain) {
                self.loops.entry(domain.clone()).or_default().count_crash(now);
            }
        }
        self.loops.retain(|domain, crash_loop| {
            crash_loop.follow(view, domain);
            let still_counts = crash_loop.backoff.update(view, domain);
            still_counts && crash_loop.age(now) < STEADY_TIME
        });
    }

    /// Takes over the crash loops that an earlier keeper of this host has published.
    fn adopt(&mut self, view: View<'_>) {
        let Some(report) = view.situation.report(&view.situation.node) else { return };
        self.loops = report.crash_loops.iter().map(|domain| (domain.clone(), CrashLoop::default())).collect();
    }

    /// Records that this keeper has started the domain. The guest may crash before a look has seen it run.
    pub fn started(&mut self, now: Duration, domain: &str) {
        if let Some(crash_loop) = self.loops.get_mut(domain) {
            crash_loop.run = Run::Here { since: now };
        }
    }

    /// Whether this host must not start the domain now. While it runs elsewhere, this host stays a place for its failover.
    pub fn refuses(&self, domain: &str) -> bool {
        let Some(crash_loop) = self.loops.get(domain) else { return false };
        matches!(crash_loop.run, Run::Crashed | Run::Down) && crash_loop.backoff.pauses(self.now)
    }

    pub fn refusals(&self) -> impl Iterator<Item = (String, Refusal)> {
        let refusal = || Refusal { why: "it keeps crashing there".into(), failures: 0 };
        let refused = self.loops.keys().filter(|domain| self.refuses(domain));
        refused.take(MAX_PUBLISHED).map(move |domain| (domain.clone(), refusal()))
    }

    /// See [`nines_proto::records::Report::retries`].
    pub fn retries(&self) -> impl Iterator<Item = (String, u64)> {
        let failing = self.loops.iter().take(MAX_PUBLISHED).filter(|(_, it)| it.is_failing(self.now));
        failing.map(|(domain, it)| (domain.clone(), it.backoff.next_try()))
    }

    pub fn published(&self) -> BTreeSet<String> {
        self.loops.keys().take(MAX_PUBLISHED).cloned().collect()
    }
}

impl CrashLoop {
    fn count_crash(&mut self, now: Duration) {
        if self.run != Run::Crashed {
            self.run = Run::Crashed;
            self.backoff.extend(now, FIRST_PAUSE);
        }
    }

    /// Updates where the guest runs, and since when.
    fn follow(&mut self, view: View<'_>, domain: &str) {
        self.run = match self.run {
            Run::Here { since } if view.runs_here(domain) => Run::Here { since },
            _ if view.runs_here(domain) => Run::Here { since: view.now },
            Run::Elsewhere { since } if view.runs_elsewhere(domain) => Run::Elsewhere { since },
            _ if view.runs_elsewhere(domain) => Run::Elsewhere { since: view.now },
            Run::Crashed if view.is_here(domain) => Run::Crashed,
            _ => Run::Down,
        };
    }

    /// For how long the guest has been running.
    fn age(&self, now: Duration) -> Duration {
        match self.run {
            Run::Here { since } | Run::Elsewhere { since } => now.saturating_sub(since),
            Run::Crashed | Run::Down => Duration::ZERO,
        }
    }

    fn is_failing(&self, now: Duration) -> bool {
        !matches!(self.run, Run::Elsewhere { .. }) && self.age(now) < RECOVERY_TIME
    }
}
