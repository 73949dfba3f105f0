//! Writes and deletes the key in the cluster's store that says which twin a domain has. A failover resumes only the
//! twin that this record names. So the feed must delete the record before it releases output that the twin does not
//! have.

use std::time::{Duration, Instant};

use anyhow::{bail, ensure};
use nines_cli::log;
use nines_proto::ctl::{Client, ErrorKind, KeyOwner, Request, Value};
use nines_proto::records::domain_lock::held;
use nines_proto::records::{Enrolment, Twin, keys};

/// How often the lag is published. Each time is an entry in the cluster's log.
const PUBLISH_INTERVAL: Duration = Duration::from_secs(60);
const REPLY_TIMEOUT: Duration = Duration::from_secs(5);
/// The longest pause for a domain without `--max-pause`. A guest is better off without a twin than with longer pauses.
const DEFAULT_MAX_PAUSE: Duration = Duration::from_secs(5);

/// The record of one twin, and when to write it next.
#[derive(Debug)]
pub struct Record {
    twin: Twin,
    /// The revision that the key must have at the next write. 0: the key must not exist.
    revision: u64,
    is_written: bool,
    due: Instant,
}

impl Record {
    pub fn new(host: &str, id: &str, revision: u64) -> Self {
        let twin = Twin { host: host.into(), id: id.into(), lag_ms: 0 };
        Self { twin, revision, is_written: false, due: Instant::now() }
    }

    /// Notes how long the oldest output of an epoch was held, and writes the record if that is due.
    pub fn write(&mut self, name: &str, lag: Duration) -> anyhow::Result<()> {
        self.twin.lag_ms = self.twin.lag_ms.max(lag.as_millis().try_into()?);
        if Instant::now() < self.due {
            return Ok(());
        }
        // A guest needs no majority as long as its twin answers.
        let Some(mut client) = quorate_client() else { return Ok(()) };
        let revision = put(&mut client, name, &self.twin, Some(self.revision))?;
        if !self.is_written {
            log(format_args!("{name}: has a twin on {}", self.twin.host));
        }
        self.is_written = true;
        self.revision = revision;
        self.due = Instant::now() + PUBLISH_INTERVAL;
        self.twin.lag_ms = 0;
        Ok(())
    }
}

/// The longest pause that the domain is enrolled with now.
pub fn max_pause(name: &str) -> anyhow::Result<Duration> {
    let (_, entry) = Client::connect(None)?.last_seen_key(&keys::domain(name))?;
    let Some(entry) = entry else { return Ok(DEFAULT_MAX_PAUSE) };
    let enrolment: Enrolment = serde_json::from_str(&entry.value)?;
    Ok(enrolment.max_pause_ms.map_or(DEFAULT_MAX_PAUSE, Duration::from_millis))
}

/// A connection to the cluster, if that has a majority.
pub fn quorate_client() -> Option<Client> {
    let mut client = Client::connect(None).ok()?;
    let status = client.status().ok()?;
    status.quorate.then_some(client)
}

fn put(client: &mut Client, name: &str, twin: &Twin, if_revision: Option<u64>) -> anyhow::Result<u64> {
    let key = keys::twin(name);
    let value = serde_json::to_string(twin)?;
    let put = Request::Put { key, value, if_revision, owner: KeyOwner::default() };
    let Value::Revision { revision } = client.call(put, Some(REPLY_TIMEOUT))? else {
        bail!("cannot write the twin's record to the cluster")
    };
    Ok(revision)
}

/// Deletes the record. After a success no twin of the domain has run, and none will.
///
/// With `renew_on`, a new twin on that host follows at once. Then a record without an id replaces the old one, so that
/// nobody gets an alert, and its revision is returned. Otherwise the result is `None`.
pub fn revoke(name: &str, renew_on: Option<&str>) -> anyhow::Result<Option<u64>> {
    let mut client = Client::connect(None)?;
    require_lock(&mut client, name)?;
    let revision = match renew_on {
        Some(host) => {
            let placeholder = Twin { host: host.into(), id: String::new(), lag_ms: 0 };
            let revision = put(&mut client, name, &placeholder, None)?;
            Some(revision)
        }
        // The refusal `Unknown` only says that there was no record.
        None => match client.delete(&keys::twin(name), None) {
            Err(error) if error.refusal().is_none_or(|refusal| refusal.kind != ErrorKind::Unknown) => bail!(error),
            _ => None,
        },
    };
    // This host has now seen all that the cluster had decided before.
    require_lock(&mut client, name)?;
    Ok(revision)
}

/// Fails unless this host has the domain's lock.
fn require_lock(client: &mut Client, name: &str) -> anyhow::Result<()> {
    let node = client.status()?.node;
    let locks = client.locks()?;
    let is_ours = locks.iter().filter_map(held).any(|(domain, holder)| domain == name && holder.node == node);
    ensure!(is_ours, "this host has lost the domain's lock; reboot this host");
    Ok(())
}
