//! A *scrub* reads all copies of a domain's mirrors and compares them, to find damage before a copy is needed. This file says
//! which copies those are, and which host does the scrub.

use nines_proto::records::copies::Copy;

use crate::Situation;

impl Situation {
    /// The copies of a domain's mirrors. The record of a stopped domain is that of its last run, and it may never have
    /// run. So for an enrolled one, its present volumes count.
    #[must_use]
    pub fn copies_to_scrub(&self, domain: &str) -> Vec<&Copy> {
        let recorded = self.copies.get(domain).into_iter().flatten();
        let enrolled = match self.domains.get(domain) {
            Some(enrolled) if !self.held.contains_key(domain) => enrolled,
            _ => return recorded.collect(),
        };
        let volumes = &enrolled.value.volumes;
        let halves = recorded.filter(|copy| volumes.contains(&copy.volume));
        halves.chain(volumes.iter().filter_map(|volume| self.loose.get(volume)).flatten()).collect()
    }

    /// The domains that are scrubbed each month: those with a mirror that run, or are enrolled.
    pub fn scrubbed_domains(&self) -> impl Iterator<Item = &str> {
        let stopped = self.domains.keys().filter(|domain| !self.held.contains_key(*domain));
        self.held.keys().chain(stopped).map(String::as_str).filter(|domain| !self.copies_to_scrub(domain).is_empty())
    }

    /// The host that scrubs a domain: its own, or for a stopped one the first host with a copy.
    #[must_use]
    pub fn scrubber(&self, domain: &str) -> Option<&str> {
        if let Some(holder) = self.held.get(domain) {
            return Some(&holder.node);
        }
        let homes = self.copies_to_scrub(domain).into_iter().map(|copy| copy.home.as_str());
        // The disks of a shelf or a SAN have no host.
        let hosts = self.nodes.keys().map(String::as_str).filter(|node| self.report(node).is_some());
        homes.chain(hosts).find(|host| self.is_member(host))
    }
}

#[cfg(test)]
mod tests {
    use nines_proto::ctl::MemberState;
    use nines_proto::records::Keyed;

    use super::*;
    use crate::{Holder, Node};

    #[test]
    fn a_stopped_guest_is_scrubbed_by_the_first_member_with_a_copy() {
        let mut situation = Situation::default();
        for (name, state) in [("n1", MemberState::Lost), ("n2", MemberState::Member), ("n3", MemberState::Member)] {
            let node = Node {
                id: 0,
                state,
                since: None,
                boot: String::new(),
                met: true,
                report: None,
                maintenance: None,
                daemons: [].into(),
            };
            situation.nodes.insert(name.into(), node);
        }
        let enrolment = serde_json::from_str(r#"{"file": "", "memory": 64, "volumes": ["vg/db"]}"#).unwrap();
        situation.domains.insert("db".into(), Keyed { revision: 1, value: enrolment });
        assert_eq!(situation.scrubbed_domains().count(), 0, "it has no mirror");

        let legs = vec![Copy { home: "n1".into(), ..Copy::default() }, Copy { home: "n3".into(), ..Copy::default() }];
        situation.loose.insert("vg/db".into(), legs.clone());
        assert_eq!(situation.scrubbed_domains().collect::<Vec<_>>(), ["db"]);
        assert_eq!(situation.scrubber("db"), Some("n3"));

        situation.copies.insert("db".into(), legs);
        situation.held.insert("db".into(), Holder { node: "n2".into(), since: 0, moving: false });
        assert_eq!(situation.scrubbed_domains().collect::<Vec<_>>(), ["db"]);
        assert_eq!(situation.scrubber("db"), Some("n2"));
    }
}
