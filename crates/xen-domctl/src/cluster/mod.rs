//! Queries and changes the locks of domains: which host holds each lock, and the handover of a lock to another host
//! (see [`nines_proto::records::domain_lock`]).

pub mod conf;
pub mod late_writes;
pub mod registry;

use std::path::PathBuf;
use std::time::Duration;

use anyhow::anyhow;
use nines_cli::No;
use nines_proto::ctl::{Client, ClientError, ErrorKind, KeyEntry, LockHolder, Mode, Request, Value, utc};
use nines_proto::records;
use nines_proto::records::domain_lock::{held, resource};
use xen_plan::{Exposure, Situation};

/// How long cluster-join may take to change a lock. If the change is possible at all, it takes milliseconds.
const REPLY_TIMEOUT: Duration = Duration::from_secs(10);
/// How long a start waits for a domain's lock that is held by a process and not by a host, in milliseconds.
const PROGRAM_WAIT_MS: u64 = 10_000;

/// A domain, and the host that has its lock.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Held {
    pub domain: String,
    pub holder: LockHolder,
}

/// Whether this host has a domain's lock.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Ownership {
    Ours,
    NotOurs,
    /// The cluster cannot answer now, or its answer was lost.
    Unknown(String),
}

/// A connection to cluster-join, for questions about domains.
#[derive(Debug)]
pub struct Cluster {
    socket: Option<PathBuf>,
    /// The last call got no answer, so the next call must open a new connection.
    broken: bool,
    pub client: Client,
}

impl Cluster {
    /// # Errors
    /// cluster-join does not run.
    pub fn connect(socket: Option<PathBuf>) -> Result<Self, ClientError> {
        let client = Client::connect(socket.as_deref())?;
        Ok(Self { socket, broken: false, client })
    }

    /// Reads the present value of a key. `None`: there is no such key.
    ///
    /// # Errors
    /// The cluster has no majority.
    pub fn current_key(&mut self, key: &str) -> Result<Option<KeyEntry>, ClientError> {
        let (_revision, entry) = self.client.current_key(key)?;
        Ok(entry)
    }

    /// Reads a key as this host has last seen it, which needs no majority. `None`: there is no such key.
    ///
    /// # Errors
    /// cluster-join does not answer.
    pub fn last_seen_key(&mut self, key: &str) -> Result<Option<KeyEntry>, ClientError> {
        let (_revision, entry) = self.client.last_seen_key(key)?;
        Ok(entry)
    }

    /// Reads what this host knows of the cluster's domains. This needs no majority.
    ///
    /// # Errors
    /// cluster-join does not answer.
    pub fn situation(&mut self) -> Result<Situation, ClientError> {
        let (status, entries, locks) = records::snapshot(&mut self.client)?;
        Ok(Situation::read(&status, &entries, &locks))
    }

    /// The ways in which the enrolled domain `name` would stay down after the loss of a host.
    ///
    /// # Errors
    /// cluster-join does not answer.
    pub fn exposures(&mut self, name: &str) -> Result<Vec<Exposure>, ClientError> {
        Ok(self.with_fencing()?.exposures().into_iter().filter(|exposure| exposure.domain == name).collect())
    }

    /// As [`Self::situation`], and with the way in which each host is fenced.
    ///
    /// # Errors
    /// cluster-join does not answer.
    pub fn with_fencing(&mut self) -> Result<Situation, ClientError> {
        let mut situation = self.situation()?;
        situation.learn_fencing(&self.client.fences()?, cluster_conf::fence::is_manual_agent);
        Ok(situation)
    }

    /// Takes the domain's lock for this host. Does nothing if this host has it already.
    ///
    /// # Errors
    /// [`No`] names the host that has the lock, and since when.
    pub fn take(&mut self, domain: &str) -> anyhow::Result<()> {
        self.take_within(domain, 0)
    }

    /// As [`Self::take`], but waits up to `wait_ms` for another host to release the lock.
    pub fn take_within(&mut self, domain: &str, wait_ms: u64) -> anyhow::Result<()> {
        let note = format!("domain {domain}");
        let holders = match self.client.lock_sticky(&resource(domain), Mode::Ex, Some(wait_ms), &note) {
            Ok(_) => return Ok(()),
            Err(ClientError::Refused(failure))
                if matches!(failure.kind, ErrorKind::Busy | ErrorKind::Timeout) && !failure.holders.is_empty() =>
            {
                failure.holders
            }
            Err(error) => return Err(about(resource(domain), error)),
        };
        let holder = &holders[0];

        // The lock is not sticky, so no host runs the domain. Keepers request the lock to trigger the fencing
        // of a lost host, and so they hold it for a moment just when the domain should start.
        if holders.iter().all(|holder| !holder.sticky) {
            if wait_ms < PROGRAM_WAIT_MS {
                return self.take_within(domain, PROGRAM_WAIT_MS);
            }
            let lock = resource(domain);
            let node = &holder.node;
            return Err(No(format!(
                "{domain}: a program on {node} holds the domain's lock {lock}; see clvm-lock list"
            ))
            .into());
        }

        // A killed migration may have left its offer open. No other migration is under way, because this
        // process has the domain's guard.
        if let Some((_, offer)) = holder.offered_to
            && holder.node == self.client.status()?.node
        {
            let ownership = self.retract(domain, offer);
            if ownership == Ownership::Ours {
                return Ok(());
            }
        }
        Err(elsewhere(domain, holder).into())
    }

    /// # Errors
    /// The cluster cannot change the lock now, and this host keeps it.
    pub fn release(&mut self, domain: &str) -> anyhow::Result<()> {
        let request = Request::Unlock { resource: resource(domain), sticky: true, session: None, value: None };
        self.change(request).map(drop).map_err(|error| {
            let later = matches!(error, ClientError::Slow { .. } | ClientError::Broken { .. });
            let hint =
                if later { "; if the cluster got the request, it frees the lock once it has a majority" } else { "" };
            anyhow!("{:#}{hint}", about(resource(domain), error))
        })
    }

    /// Every domain that some host has, sorted by name. This host's lock table may be behind that of others.
    ///
    /// # Errors
    /// cluster-join has gone away.
    pub fn domains(&mut self) -> Result<Vec<Held>, ClientError> {
        let locks = self.client.locks()?;
        let held = locks.iter().filter_map(held);
        let held = held.map(|(domain, holder)| Held { domain: domain.to_owned(), holder: holder.clone() });
        let mut all: Vec<_> = held.collect();
        all.sort_by(|a, b| a.domain.cmp(&b.domain));
        Ok(all)
    }

    /// The host that has `domain`, if any. This host's lock table may be behind that of others.
    ///
    /// # Errors
    /// cluster-join has gone away.
    pub fn holder(&mut self, domain: &str) -> Result<Option<LockHolder>, ClientError> {
        Ok(self.domains()?.into_iter().find(|held| held.domain == domain).map(|held| held.holder))
    }

    /// Checks that this host runs `domain`.
    ///
    /// # Errors
    /// [`No`] says where the domain runs, if anywhere. Otherwise cluster-join has gone away.
    pub fn require_ours(&mut self, domain: &str) -> anyhow::Result<LockHolder> {
        let node = self.client.status()?.node;
        match self.holder(domain)? {
            Some(holder) if holder.node == node => Ok(holder),
            Some(holder) => Err(elsewhere(domain, &holder).into()),
            None => Err(No(format!("{domain}: no host of the cluster runs it")).into()),
        }
    }
}

/// The handover of a domain's lock. A request without an answer may still have been carried out, so each result is
/// either the cluster's own answer or [`Ownership::Unknown`].
impl Cluster {
    /// Offers the domain's lock to the host `to`, and returns the offer's number.
    ///
    /// # Errors
    /// Why there is no offer.
    pub fn offer(&mut self, domain: &str, to: &str) -> Result<u64, String> {
        match self.change(Request::Offer { resource: resource(domain), to: to.into() }) {
            Ok(Value::Offered { offer }) => Ok(offer),
            Ok(other) => Err(format!(
                "{}: internal error in the lock's handover: the daemon cluster-join gave an unexpected answer: {other:?}",
                resource(domain)
            )),
            Err(error) => Err(error.with_causes()),
        }
    }

    /// Withdraws an offer of the domain's lock. [`Ownership::NotOurs`]: the other host has accepted the offer.
    pub fn retract(&mut self, domain: &str, offer: u64) -> Ownership {
        self.resolve_offer(domain, Request::Retract { resource: resource(domain), offer })
    }

    /// Accepts an offer of the domain's lock to this host. [`Ownership::NotOurs`]: the offer was withdrawn.
    pub fn accept(&mut self, domain: &str, offer: u64) -> Ownership {
        self.resolve_offer(domain, Request::Accept { resource: resource(domain), offer })
    }

    /// Sends a request to withdraw or accept an offer, and finds out who has the lock afterwards.
    fn resolve_offer(&mut self, domain: &str, request: Request) -> Ownership {
        let offer = match &request {
            Request::Retract { offer, .. } => Some(*offer),
            _ => None,
        };
        match self.change(request) {
            Ok(_) => Ownership::Ours,
            // This refusal is final: either an earlier request was carried out although its answer was lost, or this
            // request will never be carried out. The lock table of the cluster-join that refuses shows which of the two
            // is true.
            Err(ClientError::Refused(failure)) if matches!(failure.kind, ErrorKind::NotHeld | ErrorKind::Invalid) => {
                match self.require_ours(domain) {
                    // The offer is still open, so the other host may accept it.
                    Ok(LockHolder { offered_to: Some((_, open)), .. }) if offer == Some(open) => {
                        Ownership::Unknown(failure.to_string())
                    }
                    Ok(_) => Ownership::Ours,
                    Err(error) if error.downcast_ref::<No>().is_some() => Ownership::NotOurs,
                    Err(error) => Ownership::Unknown(format!("{error:#}")),
                }
            }
            // Any other error comes from the local cluster-join, not the cluster. The request may still be carried out.
            Err(error) => Ownership::Unknown(error.with_causes()),
        }
    }

    fn change(&mut self, request: Request) -> Result<Value, ClientError> {
        self.ask(|client| client.call(request, Some(REPLY_TIMEOUT)))
    }

    /// Makes a call with `ask`, over a new connection if the last one broke.
    ///
    /// # Errors
    /// As [`Client::call`].
    pub fn ask<T>(&mut self, ask: impl FnOnce(&mut Client) -> Result<T, ClientError>) -> Result<T, ClientError> {
        if self.broken {
            self.client = Client::connect(self.socket.as_deref())?;
        }
        let answer = ask(&mut self.client);
        self.broken = matches!(answer, Err(ClientError::Broken { .. } | ClientError::Connect { .. }));
        answer
    }
}

/// Prefixes the error with `subject`, the name of a lock or a key, unless the message begins with it already.
pub fn about(subject: impl Into<String>, error: ClientError) -> anyhow::Error {
    let subject = subject.into();
    let is_named = error.refusal().is_some_and(|failure| failure.message.starts_with(&format!("{subject}: ")));
    if is_named { error.into() } else { anyhow::Error::from(error).context(subject) }
}

fn elsewhere(domain: &str, holder: &LockHolder) -> No {
    No(format!("{domain}: is on {} since {}; see xen-domctl list --cluster", holder.node, utc(holder.since)))
}

#[cfg(test)]
mod tests {
    use nines_proto::ctl::Failure;

    use super::*;

    #[test]
    fn a_refusal_names_its_lock_once() {
        for message in ["D_web: not quorate", "not quorate"] {
            let failure = Failure { kind: ErrorKind::Inquorate, message: message.into(), holders: Vec::new() };
            assert_eq!(format!("{:#}", about("D_web", ClientError::Refused(failure))), "D_web: not quorate");
        }
    }
}
