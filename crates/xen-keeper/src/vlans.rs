//! Makes the bridges for the VLANs of all enrolled domains, so that this host's report says whether it could run them.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use nines_cli::log;
use xen_host::bridges;
use xen_plan::Situation;

/// Time between two tries for a bridge.
const RETRY_DELAY: Duration = Duration::from_secs(5);

#[derive(Debug)]
struct Failure {
    at: Duration,
    why: String,
}

#[derive(Debug, Default)]
pub struct Vlans {
    /// The last failure of each bridge that could not be made.
    failed: BTreeMap<String, Failure>,
    /// The administrator's own bridges. One of ours would be in the way when `ifup` brings such a bridge back.
    foreign: BTreeSet<String>,
}

impl Vlans {
    /// Makes the bridges that are missing. A failure is logged once, and tried again after [`RETRY_DELAY`].
    pub fn provide(&mut self, situation: &Situation, now: Duration) {
        let mut failed = std::mem::take(&mut self.failed);
        let needed: BTreeSet<_> = situation.domains.values().flat_map(|enrolled| enrolled.value.bridges()).collect();
        for bridge in needed {
            if bridges::is_foreign(bridge) {
                self.foreign.insert(bridge.to_owned());
            }
            if self.foreign.contains(bridge) {
                continue;
            }
            let failure = match failed.remove(bridge) {
                Some(last) if now < last.at + RETRY_DELAY => last,
                last => {
                    let Err(error) = bridges::provide(bridge) else { continue };
                    let why = format!("{error:#}");
                    if last.is_none_or(|last| last.why != why) {
                        log(format_args!("{why}"));
                    }
                    Failure { at: now, why }
                }
            };
            self.failed.insert(bridge.into(), failure);
        }
    }
}
