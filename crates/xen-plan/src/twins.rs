//! A domain that is enrolled with `--standby` has a *twin*: a paused copy on another host, which takes over without a boot.
//! This file chooses the twin's host, and says when a twin has to go, or why there is none.

use crate::place::Board;
use crate::situation::Situation;

impl Situation {
    #[must_use]
    pub fn wants_twin(&self, domain: &str) -> bool {
        self.wanted(domain).is_some_and(|enrolment| enrolment.standby) && !self.is_asked_to_end(domain)
    }

    /// The host for a new twin: the one on which the domain would start after a failover.
    ///
    /// # Errors
    /// Why there is none.
    pub fn twin_host(&self, domain: &str) -> Result<&str, String> {
        let enrolment = self.wanted(domain).ok_or("it is not to run")?;
        if self.held.get(domain).is_some_and(|holder| self.is_in_maintenance(&holder.node)) {
            return Err("its host is in maintenance".into());
        }
        let host = Board::new(self).choose_except(domain, enrolment, |node| self.is_on(domain, node));
        host.ok_or_else(|| format!("no other host can take it; see xen-domctl explain {domain}"))
    }

    /// Why the domain's twin on `host` is to be given up. Without a majority that cannot be done.
    #[must_use]
    pub fn why_no_twin(&self, domain: &str, host: &str) -> Option<String> {
        if !self.quorate {
            None
        } else if !self.wants_twin(domain) {
            Some("it needs none any more".into())
        } else if !self.is_member(host) {
            Some(format!("{host} is away"))
        } else if self.is_in_maintenance(host) {
            Some(format!("{host} is in maintenance"))
        } else {
            None
        }
    }

    /// Why a domain that wants a twin has none.
    #[must_use]
    pub fn why_twinless(&self, domain: &str) -> String {
        if let Err(why) = self.twin_host(domain) {
            return why;
        }
        match self.twinless.get(domain) {
            Some(record) if self.is_on(domain, &record.host) => record.why.clone(),
            _ => "see the log of xen-standby on its host".into(),
        }
    }

    /// Whether the domain has its memory on `node` already.
    pub(crate) fn has_twin_on(&self, domain: &str, node: &str) -> bool {
        self.twins.get(domain).is_some_and(|twin| twin.host == node)
    }
}
