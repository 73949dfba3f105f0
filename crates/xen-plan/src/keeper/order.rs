//! The order in which domains start. Each domain has a number, its class. The domains of a class may start when each
//! domain of a lower class is up, or has been down for longer than its `delay`.

use std::collections::BTreeMap;
use std::time::Duration;

use super::View;

#[derive(Debug, Clone, Default)]
pub struct Order {
    /// The domains that should run but are down, and since when.
    down: BTreeMap<String, Duration>,
    /// Domains may start if their class is not higher than this number.
    highest_class: u32,
}

impl Order {
    pub fn update(&mut self, view: View<'_>) {
        let situation = view.situation;
        let now = view.now;
        self.down.retain(|domain, _| situation.wanted(domain).is_some() && !situation.is_started(domain));
        self.highest_class = u32::MAX;
        for domain in situation.domains.keys().filter(|domain| !situation.is_started(domain)) {
            let Some(enrolment) = situation.wanted(domain) else { continue };
            let since = *self.down.entry(domain.clone()).or_insert(now);
            // A guest that keeps crashing would hold the others' failovers up again and again.
            if now.saturating_sub(since) < Duration::from_secs(enrolment.delay) && !situation.has_crash_loop(domain) {
                self.highest_class = self.highest_class.min(enrolment.class);
            }
        }
    }

    pub fn has_running_timer(&self) -> bool {
        self.highest_class < u32::MAX
    }

    /// Whether domains of this class may start.
    pub fn may_start(&self, class: u32) -> bool {
        class <= self.highest_class
    }
}
