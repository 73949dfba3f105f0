//! Makes the bridges for the VLANs of all enrolled domains, so that this host's report says whether it could run them.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use nines_cli::log;
use xen_host::bridges;
use xen_plan::Situation;

/// Time between two tries for a bridge.
const AGAIN: Duration = Duration::from_secs(5);

#[derive(Debug, Default)]
pub struct Vlans {
    /// When each bridge has last failed, and why.
    failed: BTreeMap<String, (Duration, String)>,
    /// The administrator's own bridges. One of ours would be in the way when `ifup` brings such a bridge back.
    foreign: BTreeSet<String>,
}

impl Vlans {
    pub fn provide(&mut self, situation: &Situation, now: Duration) {
        let mut failed = std::mem::take(&mut self.failed);
        for bridge in BTreeSet::from_iter(situation.domains.values().flat_map(|enrolled| enrolled.value.bridges())) {
            self.foreign.extend(bridges::is_foreign(bridge).then(|| bridge.to_owned()));
            if self.foreign.contains(bridge) {
                continue;
            }
            let failure = match failed.remove(bridge) {
                Some(last) if now < last.0 + AGAIN => last,
                last => {
                    let Err(error) = bridges::provide(bridge) else { continue };
                    if last.is_none_or(|(_, said)| said != format!("{error:#}")) {
                        log(format_args!("{error:#}"));
                    }
                    (now, format!("{error:#}"))
                }
            };
            self.failed.insert(bridge.into(), failure);
        }
    }
}
