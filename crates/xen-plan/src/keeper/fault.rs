//! Finds out whether this host is to blame when domains cannot be started here. If it is, the host is the last choice
//! until a domain has started here or has moved here.

use std::collections::BTreeSet;

use super::View;

/// A report lists the domains of a faulty host only up to this many, because the size of a key is limited.
const MAX_LISTED: usize = 32;

#[derive(Debug, Clone, Default)]
pub struct Fault {
    /// Why this host is the last choice. Empty if it is not.
    why: String,
    /// Domains that ran here at the last look. `None`: there was no look yet.
    known: Option<BTreeSet<String>>,
}

impl Fault {
    pub fn why(&self) -> &str {
        &self.why
    }

    /// The domains that run on this faulty host, for its report. With them, the next keeper can tell which domain is new.
    /// `None`: the host is not faulty, or has too many domains.
    pub fn still_runs(&self) -> Option<BTreeSet<String>> {
        let known = self.known.as_ref()?;
        if self.why.is_empty() || known.len() > MAX_LISTED {
            return None;
        }
        Some(known.clone())
    }

    /// `failed` are the domains whose start has failed here. If two of them run elsewhere, this host is at fault. The
    /// fault is cleared, and this returns true, when a domain starts here or migrates to this host.
    pub fn update<'a>(&mut self, view: View<'_>, failed: impl Iterator<Item = &'a String>) -> bool {
        let known = self.known.take().unwrap_or_else(|| self.adopt(view));
        // Without xl, domains seem to be gone, and would seem new afterwards.
        let running = if view.here.xl_fails {
            known.clone()
        } else {
            view.here.domains.keys().filter(|domain| view.runs_here(domain)).cloned().collect()
        };
        let is_mended = !self.why.is_empty() && !running.is_subset(&known);
        self.known = Some(running);
        if is_mended {
            self.why.clear();
        } else if self.why.is_empty() {
            let elsewhere = failed.filter(|domain| view.runs_elsewhere(domain));
            if let [one, other] = elsewhere.take(2).collect::<Vec<_>>()[..] {
                self.why = format!(
                    "{one} and {other} could not be started there, but run on other hosts; to end this, create a \
                     domain there or migrate one there, with xen-domctl"
                );
            }
        }
        is_mended
    }

    /// Takes over the fault that an earlier keeper of this host has reported, and returns the domains that it knew. If it
    /// has not listed them, none of those that are here counts as new.
    fn adopt(&mut self, view: View<'_>) -> BTreeSet<String> {
        let situation = view.situation;
        let Some(report) = situation.report(&situation.node) else { return BTreeSet::new() };
        let Some(own) = situation.nodes.get(&situation.node) else { return BTreeSet::new() };
        self.why.clone_from(&report.no_starts);
        if report.boot.as_ref().is_some_and(|boot| boot.id != own.boot) {
            return BTreeSet::new();
        }
        let here = || situation.held.keys().filter(|domain| view.is_here(domain)).cloned().collect();
        report.still_runs.clone().unwrap_or_else(here)
    }
}
