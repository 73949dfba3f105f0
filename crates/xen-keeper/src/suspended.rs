//! Reports guests that stay suspended, as can happen when a migration fails. In xl's list they look like guests that
//! are being migrated or saved. So the keeper must not destroy them, and only warns the administrator.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

/// A guest that is suspended for longer than this is reported. A migration suspends it for seconds at most.
const LONG: Duration = Duration::from_secs(60);

/// Since when each domain of this host is suspended.
#[derive(Debug, Default)]
pub struct Suspended(BTreeMap<String, Duration>);

impl Suspended {
    /// Takes the domains that are suspended now. Returns a message with advice if a domain has been suspended too long.
    pub fn look(&mut self, now: Duration, domains: BTreeSet<String>) -> Option<String> {
        self.0.retain(|domain, _| domains.contains(domain));
        for domain in domains {
            self.0.entry(domain).or_insert(now);
        }
        let (domain, _) = self.0.iter().find(|(_, since)| now.saturating_sub(**since) >= LONG)?;
        Some(format!(
            "{domain}: is suspended for more than a minute and does not run; unless somebody is just saving it, xen-domctl \
             destroy {domain} and create start it again"
        ))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_domain_that_stays_suspended_is_reported() {
        let mut suspended = Suspended::default();
        let mut look = |seconds, domains: &[&str]| {
            suspended.look(Duration::from_secs(seconds), domains.iter().map(|&domain| domain.to_owned()).collect())
        };
        assert_eq!(look(0, &["web"]), None);
        assert_eq!(look(59, &["db"]), None);
        assert_eq!(look(70, &["web", "db"]), None);
        assert!(look(120, &["web", "db"]).unwrap().starts_with("db: is suspended"));
        assert_eq!(look(121, &["web"]), None);
    }
}
