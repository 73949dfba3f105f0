//! Finds out whether this host is to blame when domains cannot be started here. If it is, the host starts no domains
//! until a person has started a domain here or has moved one here.

use std::collections::BTreeSet;

use super::{Outcome, View};

#[derive(Debug, Clone, Default)]
pub struct Fault {
    /// Why this host starts no domains. Empty if it starts them normally.
    why: String,
    /// Domains that ran here at the last look, or that this keeper has started since. `None`: there was no look yet.
    known: Option<BTreeSet<String>>,
}

impl Fault {
    pub fn why(&self) -> &str {
        &self.why
    }

    /// `failed` are the domains whose start has failed here. If two of them run elsewhere, this host is at fault. The
    /// fault is cleared, and this returns true, when a person starts a domain here or migrates one to this host.
    pub fn look<'a>(&mut self, view: View<'_>, failed: impl Iterator<Item = &'a String>) -> bool {
        let situation = view.situation;
        let running = view.here.domains.keys().filter(|domain| view.runs_here(domain));
        let running: BTreeSet<_> = running.cloned().collect();
        match self.known.replace(running.clone()) {
            // At the first look, take over the fault that an earlier keeper of this host has reported.
            None => {
                self.why = situation.report(&situation.node).map(|own| own.no_starts.clone()).unwrap_or_default();
            }
            Some(known) if !self.why.is_empty() => {
                if !running.is_subset(&known) {
                    self.why.clear();
                    return true;
                }
            }
            Some(_) => {
                let elsewhere = failed.filter(|domain| situation.held.contains_key(*domain) && !view.is_here(domain));
                if let [one, other] = elsewhere.take(2).collect::<Vec<_>>()[..] {
                    self.why = format!(
                        "{one} and {other} could not be started there, but run on other hosts; to end this, create a \
                         domain there or migrate one there, with xen-domctl"
                    );
                }
            }
        }
        false
    }

    /// Records the outcome of a start by this keeper, so that it is not mistaken for a start by a person.
    pub fn ended(&mut self, domain: &str, outcome: &Outcome) {
        if let (Some(known), Outcome::Done) = (&mut self.known, outcome) {
            known.insert(domain.to_owned());
        }
    }
}
