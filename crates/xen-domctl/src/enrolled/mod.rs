//! Domains that the cluster keeps running. `xen-keeper` starts them where they can run, and obeys the commands of
//! people: a domain that a person has stopped stays stopped, and one that a person has started is kept running.

pub mod differences;
pub mod hangs;
pub mod old_files;
pub mod protect;
pub mod room;
pub mod rules;
pub mod starts;
pub mod stops;
pub mod strangers;
pub mod twin;

use anyhow::Context as _;
use nines_proto::ctl::{ClientError, ErrorKind, KeyEntry};
use nines_proto::records::{Enrolment, Keyed, Reason, Wanted, keys};

use crate::cluster::{Cluster, about};
pub use room::{check_growth, note_growth};
pub use starts::{admit, check_memory, completed, file, started};
pub use stops::{cancel, clear_ended, release_ended, stopping};

impl Cluster {
    /// The present enrolment of a domain. This needs quorum. `None`: the domain is not enrolled.
    pub fn enrolment(&mut self, domain: &str) -> anyhow::Result<Option<Keyed<Enrolment>>> {
        self.read_enrolment(domain, Self::current_key)
    }

    /// As [`Self::enrolment`], but as this host has last seen it, which needs no quorum.
    pub fn last_seen_enrolment(&mut self, domain: &str) -> anyhow::Result<Option<Keyed<Enrolment>>> {
        self.read_enrolment(domain, Self::last_seen_key)
    }

    fn read_enrolment(
        &mut self,
        domain: &str,
        read_key: impl FnOnce(&mut Self, &str) -> Result<Option<KeyEntry>, ClientError>,
    ) -> anyhow::Result<Option<Keyed<Enrolment>>> {
        let key = keys::domain(domain);
        let entry = read_key(self, &key).map_err(|error| about(&key, error))?;
        let Some(entry) = entry else { return Ok(None) };
        let value = serde_json::from_str(&entry.value)
            .with_context(|| format!("the cluster's record {key}: cannot be read"))?;
        Ok(Some(Keyed { revision: entry.revision, value }))
    }

    /// Replaces a key if it still has `revision`, or deletes it without a `value`. False: somebody else has changed it.
    pub fn replace(&mut self, key: String, value: Option<String>, revision: u64) -> anyhow::Result<bool> {
        match self.ask(|client| client.replace(&key, value, revision)) {
            Ok(_) => Ok(true),
            Err(ClientError::Refused(failure)) if matches!(failure.kind, ErrorKind::Changed | ErrorKind::Unknown) => {
                Ok(false)
            }
            Err(error) => Err(about(key, error)),
        }
    }

    /// Notes that the present run of an enrolled domain is asked to end, as `restart` does. Otherwise the keeper would take a
    /// late end for the guest's own wish to stay off.
    pub fn expect_end(&mut self, domain: &str) -> anyhow::Result<()> {
        // Without quorum the write would wait, and so would a shutdown for a power failure.
        if !self.client.status()?.quorate {
            return Ok(());
        }
        loop {
            let enrolled = self.enrolment(domain)?;
            let holder = self.holder(domain)?;
            let Some(Keyed { revision, value }) = enrolled else { return Ok(()) };
            let Some(holder) = holder else { return Ok(()) };
            let value = Enrolment { asked: Some(holder.since), ..value };
            if self.replace(keys::domain(domain), Some(serde_json::to_string(&value)?), revision)? {
                return Ok(());
            }
        }
    }

    /// Sets whether an enrolled domain should run. Returns whether the state has changed.
    pub fn want(&mut self, domain: &str, state: Wanted, why: &Reason) -> anyhow::Result<bool> {
        loop {
            let Some(Keyed { revision, value: mut enrolment }) = self.enrolment(domain)? else {
                return Ok(false);
            };
            // An `enroll` that is under way must notice that a person has stopped the domain meanwhile.
            if enrolment.state == state && enrolment.why != Reason::BeingEnrolled {
                return Ok(false);
            }
            enrolment.state = state;
            enrolment.why = why.clone();
            enrolment.asked = None;
            if self.replace(keys::domain(domain), Some(serde_json::to_string(&enrolment)?), revision)? {
                return Ok(true);
            }
        }
    }
}
