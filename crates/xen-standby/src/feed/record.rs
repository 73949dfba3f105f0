//! Writes and deletes the cluster's record of a twin.

use std::time::{Duration, Instant};

use anyhow::{bail, ensure};
use nines_cli::log;
use nines_proto::ctl::{Client, ErrorKind, KeyOwner, Request, Value};
use nines_proto::records::domain_lock::held;
use nines_proto::records::{Twin, keys};

/// How often the lag is published. Each time is an entry in the cluster's log.
const EVERY: Duration = Duration::from_secs(60);
const ANSWER: Duration = Duration::from_secs(5);

#[derive(Debug)]
pub struct Record {
    twin: Twin,
    revision: u64,
    due: Instant,
}

impl Record {
    pub fn new(host: &str, id: &str) -> Self {
        Self { twin: Twin { host: host.into(), id: id.into(), lag_ms: 0 }, revision: 0, due: Instant::now() }
    }

    /// Notes how long the oldest output of an epoch was held, and writes the record if that is due.
    pub fn write(&mut self, name: &str, lag: Duration) -> anyhow::Result<()> {
        self.twin.lag_ms = self.twin.lag_ms.max(lag.as_millis().try_into()?);
        if Instant::now() < self.due {
            return Ok(());
        }
        // A guest needs no majority as long as its twin answers.
        let client = Client::connect(None).and_then(|mut client| Ok((client.status()?.quorate, client)));
        let Ok((true, mut client)) = client else { return Ok(()) };
        let (key, value) = (keys::twin(name), serde_json::to_string(&self.twin)?);
        let put = Request::Put { key, value, if_revision: Some(self.revision), owner: KeyOwner::default() };
        let Value::Revision { revision } = client.call(put, Some(ANSWER))? else { bail!("its record is not written") };
        if self.revision == 0 {
            log(format_args!("{name}: has a twin on {}", self.twin.host));
        }
        (self.revision, self.due, self.twin.lag_ms) = (revision, Instant::now() + EVERY, 0);
        Ok(())
    }
}

/// Deletes the record. After a success no twin of the domain has run, and none will.
pub fn delete(name: &str) -> anyhow::Result<()> {
    let mut client = Client::connect(None)?;
    let check_lock = |client: &mut Client| {
        let (node, locks) = (client.status()?.node, client.locks()?);
        let is_ours = locks.iter().filter_map(held).any(|(domain, holder)| domain == name && holder.node == node);
        ensure!(is_ours, "this host has lost the domain's lock; reboot it");
        Ok(())
    };
    check_lock(&mut client)?;
    match client.delete(&keys::twin(name), None) {
        Err(error) if error.refusal().is_none_or(|refusal| refusal.kind != ErrorKind::Unknown) => Err(error.into()),
        // This host has now seen all that the cluster had decided before.
        _ => check_lock(&mut client),
    }
}
