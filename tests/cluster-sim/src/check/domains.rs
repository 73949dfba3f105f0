//! Checks enrolled domains: each runs on at most one host, and starts with every acknowledged write of its guest.

use std::collections::{BTreeMap, BTreeSet};

use cluster_engine::state::keys::Keys;
use nines_proto::records::Reason;
use nines_proto::records::copies::Record;
use nines_proto::records::keys;

use super::{Verdict, must};

/// Facts about the domains. They come from the simulation, and do not depend on what the cluster believes.
#[derive(Debug, Default)]
pub struct Domains {
    /// For each domain, the number of the last write (called a record here) that was acknowledged to its guest.
    acknowledged: BTreeMap<String, u64>,
    /// Domains that should move because a host was in maintenance, each with that host.
    listed: BTreeSet<(String, u64)>,
    /// Hosts that have left the cluster by force.
    left: BTreeSet<u64>,
    /// Each domain's record of copies at the last check, as text and parsed. Parsing it for each write would be slow.
    records: BTreeMap<String, (String, Record)>,
}

impl Domains {
    #[must_use]
    pub fn acknowledged(&self, domain: &str) -> u64 {
        self.acknowledged.get(domain).copied().unwrap_or_default()
    }

    /// Notes that a domain should move because `host` is in maintenance.
    pub fn note_listed(&mut self, domain: &str, host: u64) {
        self.listed.insert((domain.to_owned(), host));
    }

    /// Notes that a host leaves the cluster by force.
    pub fn note_left(&mut self, host: u64) {
        self.left.insert(host);
    }

    /// D1: a domain starts only if it runs nowhere.
    ///
    /// # Errors
    /// It runs on `elsewhere`.
    pub fn d1_runs_once(domain: &str, here: u64, elsewhere: &[u64]) -> Verdict {
        must("d1_runs_once", elsewhere.is_empty(), || format!("{domain} starts on n{here} and runs on {elsewhere:?}"))
    }

    /// D2: a domain starts only from copies that have all acknowledged writes. `have` has the number of the last write
    /// on each copy.
    ///
    /// # Errors
    /// A copy lacks acknowledged writes.
    pub fn d2_starts_with_everything(&self, domain: &str, have: &[u64]) -> Verdict {
        let last = self.acknowledged(domain);
        must("d2_starts_with_everything", !have.is_empty() && have.iter().all(|has| *has >= last), || {
            format!("{domain} starts from copies with {have:?} records, and was told of {last}")
        })
    }

    /// D3: a copy that the cluster's log lists as current has every write that was acknowledged to the guest.
    ///
    /// # Errors
    /// A current copy lacks the write with the number `record`, or no copy is current.
    pub fn d3_recorded_copies_have_everything(
        &mut self,
        domain: &str,
        record: u64,
        keys: &Keys,
        has: impl Fn(&str) -> u64,
    ) -> Verdict {
        let last = self.acknowledged.entry(domain.to_owned()).or_default();
        *last = record.max(*last);
        let key = keys::copies(domain);
        let entry = keys.list(&key).find(|(name, _)| *name == key).map(|(_, entry)| entry);
        let text = entry.map_or("", |entry| &entry.value);
        let (parsed, listed) = self.records.entry(domain.to_owned()).or_default();
        if parsed != text {
            *parsed = text.to_owned();
            *listed = serde_json::from_str(text).unwrap_or_default();
        }
        must("d3_recorded_copies_have_everything", listed.copies.iter().any(|copy| copy.is_in_sync()), || {
            format!("{domain} runs, and no copy is recorded as current: {entry:?}")
        })?;
        let old = listed.copies.iter().find(|copy| copy.is_in_sync() && has(&copy.id) < record);
        must("d3_recorded_copies_have_everything", old.is_none(), || {
            format!("{domain} was told of record {record}, and {old:?} ends before it")
        })
    }

    /// D3: a guest never gets an error from its last good copy.
    ///
    /// # Errors
    /// The guest got such an error. `left` is the number of other copies with all data.
    pub fn d3_never_loses_the_last(domain: &str, left: usize) -> Verdict {
        must("d3_never_loses_the_last", left > 0, || format!("{domain} has lost all its copies"))
    }

    /// D5: keepers leave a domain stopped only after a power-off or a forced leave.
    ///
    /// # Errors
    /// The enrolment names another reason.
    pub fn d5_stops_have_a_cause(&self, domain: &str, why: &Reason) -> Verdict {
        let has_left = self.left.iter().any(|host| *why == Reason::LeftWith { node: format!("n{host}") });
        must("d5_stops_have_a_cause", has_left || *why == Reason::PoweredOff, || {
            format!("{domain} does not run: {why}")
        })
    }

    /// D6: a host may change a group only if most members could still read the group afterwards.
    ///
    /// # Errors
    /// Half of the `members` or more would be `locked_out`.
    pub fn d6_most_hosts_keep_the_group(host: u64, locked_out: &[u64], members: usize) -> Verdict {
        must("d6_most_hosts_keep_the_group", 2 * locked_out.len() < members, || {
            format!("n{host} may write metadata that {locked_out:?} of {members} members cannot read")
        })
    }

    /// D4: keepers move a domain for only two reasons. Either its host is being `emptied` (it is in maintenance, its
    /// cable has been out for ten seconds, or it misses disks), or the domain returns to a host whose maintenance is
    /// over.
    ///
    /// # Errors
    /// Neither is the reason for this move.
    pub fn d4_moves_have_a_cause(&mut self, domain: &str, (from, to): (u64, u64), emptied: bool) -> Verdict {
        must("d4_moves_have_a_cause", emptied || self.listed.contains(&(domain.to_owned(), to)), || {
            format!("{domain} is to move from n{from} to n{to}")
        })
    }
}
