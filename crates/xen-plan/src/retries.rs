//! What the hosts' reports say of domains that keep failing, and of hosts on which starts have failed.

use nines_proto::records::Report;

use crate::situation::Situation;

impl Situation {
    /// Whether a host has the domain's lock, and has finished its start. That host then removes it from the plan.
    #[must_use]
    pub fn is_started(&self, domain: &str) -> bool {
        self.held.contains_key(domain) && !self.plan.value.starts.contains_key(domain)
    }

    /// Whether the domain's last tries have failed, and no try has succeeded yet. That includes the time of the next try.
    #[must_use]
    pub fn keeps_failing(&self, domain: &str) -> bool {
        let mut failed_on = self.member_reports().filter(|(_, report)| report.retries.contains_key(domain));
        if self.is_started(domain) {
            failed_on.any(|(host, report)| self.is_on(domain, host) && report.crash_loops.contains(domain))
        } else {
            self.wanted(domain).is_some() && failed_on.next().is_some()
        }
    }

    /// The host whose pause for the domain ends first, and that time in seconds since 1970.
    #[must_use]
    pub fn next_try(&self, domain: &str) -> Option<(&str, u64)> {
        let pausing = self.member_reports().filter(|(_, report)| report.refused.contains_key(domain));
        let available = pausing.filter(|(host, _)| !self.is_in_maintenance(host));
        let tries = available.filter_map(|(host, report)| report.retries.get(domain).map(|time| (host, *time)));
        tries.min_by_key(|(_, time)| *time)
    }

    /// A host that waits before its next try to start the domain, and the reason.
    #[must_use]
    pub fn refusal(&self, domain: &str) -> Option<(&str, &str)> {
        self.member_reports().find_map(|(host, report)| {
            let refusal = report.refused.get(domain)?;
            Some((host, refusal.why.as_str()))
        })
    }

    /// Why the host is the last choice for domains. `None`: it is not.
    #[must_use]
    pub fn fault(&self, host: &str) -> Option<&str> {
        self.report(host).map(|report| report.no_starts.as_str()).filter(|why| !why.is_empty())
    }

    /// Whether the domain has kept crashing on some member, and has not run steadily since.
    pub(crate) fn has_crash_loop(&self, domain: &str) -> bool {
        self.member_reports().any(|(_, report)| report.crash_loops.contains(domain))
    }

    fn member_reports(&self) -> impl Iterator<Item = (&str, &Report)> {
        let members = self.nodes.keys().filter(|host| self.is_member(host));
        members.filter_map(|host| self.report(host).map(|report| (host.as_str(), report)))
    }
}
