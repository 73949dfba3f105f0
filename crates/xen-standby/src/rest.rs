//! Decides when to try again after a guest has lost its twin, or could not get one. The delay grows with each failure,
//! because making a twin slows the guest down. Meanwhile a key in the cluster tells why the guest has no twin.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use nines_proto::ctl::{Client, KeyOwner, Request};
use nines_proto::records::{NoTwin, keys};
use xen_plan::Situation;

use crate::feed::{Failure, TwinNotAccepted};

/// The least time before a new twin. It doubles with each twin that has failed sooner than [`MAX_RETRY_DELAY`].
const MIN_RETRY_DELAY: Duration = Duration::from_secs(3);
const MAX_RETRY_DELAY: Duration = Duration::from_secs(300);
/// After this many such failures in a row no twin is made, because each one has paused the guest and held its output.
const MAX_FAILURES: u32 = 5;
const REPLY_TIMEOUT: Duration = Duration::from_secs(5);

/// The retry state of one guest.
pub struct Backoff {
    /// The revision of the domain's enrolment. A new enrolment ends the backoff.
    pub revision: u64,
    /// No twin is made before this time.
    until: Instant,
    /// The present delay.
    length: Duration,
    /// How many twins in a row have failed early, after the guest had been affected.
    failures: u32,
    /// Why the guest has no twin. Empty while a twin is made.
    pub why: String,
}

impl Backoff {
    pub fn new(revision: u64, now: Instant) -> Self {
        Self { revision, until: now + MIN_RETRY_DELAY, length: MIN_RETRY_DELAY, failures: 0, why: String::new() }
    }

    /// Whether to try a new twin now. If so, the next attempt is delayed by at least `MIN_RETRY_DELAY`.
    pub fn start_attempt(&mut self, now: Instant) -> bool {
        let is_over = self.failures < MAX_FAILURES && now >= self.until;
        if is_over {
            self.until = now + MIN_RETRY_DELAY;
        }
        is_over
    }

    /// Notes that the guest's feed has ended.
    pub fn note_end(&mut self, name: &str, failure: Option<Failure>, now: Instant) {
        let early_failure = failure.filter(|it| it.lasted < MAX_RETRY_DELAY);
        let Some(Failure { error, .. }) = early_failure else {
            *self = Self::new(self.revision, now);
            return;
        };
        if !error.is::<TwinNotAccepted>() {
            self.failures += 1;
        }
        self.length = MAX_RETRY_DELAY.min(2 * self.length);
        self.until = now + self.length;
        self.why = format!("{error:#}");
        if self.failures == MAX_FAILURES {
            self.why +=
                &format!("; after {MAX_FAILURES} failures it gets none until: xen-domctl enroll {name} --standby");
        }
    }
}

/// Writes a key with the reason for each guest of this host that has no twin, and deletes this host's outdated keys.
pub fn publish(backoffs: &BTreeMap<String, Backoff>, situation: &Situation, client: &mut Client) -> anyhow::Result<()> {
    for (name, published) in &situation.twinless {
        if published.host == situation.node && backoffs.get(name).is_none_or(|backoff| backoff.why.is_empty()) {
            client.call(Request::Delete { key: keys::no_twin(name), if_revision: None }, Some(REPLY_TIMEOUT))?;
        }
    }
    for (name, backoff) in backoffs.iter().filter(|(_, backoff)| !backoff.why.is_empty()) {
        let record = NoTwin { host: situation.node.clone(), why: backoff.why.clone() };
        if situation.twinless.get(name) != Some(&record) {
            let key = keys::no_twin(name);
            let value = serde_json::to_string(&record)?;
            client.call(Request::Put { key, value, if_revision: None, owner: KeyOwner::Host }, Some(REPLY_TIMEOUT))?;
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    /// How many of ten twins are made, if each one fails so after these seconds.
    fn made(seconds: u64, failure: fn() -> anyhow::Error) -> (usize, String) {
        let mut now = Instant::now();
        let mut backoff = Backoff::new(1, now);
        for count in 0..10 {
            let since = now + MAX_RETRY_DELAY;
            assert!(!backoff.start_attempt(now));
            if !backoff.start_attempt(since) {
                return (count, backoff.why);
            }
            now = since + Duration::from_secs(seconds);
            backoff.note_end("web", Some(Failure { error: failure(), lasted: now - since }), now);
        }
        (10, backoff.why)
    }

    #[test]
    fn only_early_failures_that_the_guest_has_felt_end_the_tries() {
        let why = "silent; after 5 failures it gets none until: xen-domctl enroll web --standby";
        assert_eq!(made(20, || anyhow::anyhow!("silent")), (5, why.into()));
        assert_eq!(made(3600, || anyhow::anyhow!("silent")), (10, String::new()));
        assert_eq!(made(0, || anyhow::anyhow!("full").context(TwinNotAccepted("b".into()))), (10, "b: full".into()));
    }
}
