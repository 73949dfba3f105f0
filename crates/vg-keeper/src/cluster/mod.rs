//! vg-keeper's connection to cluster-join, through which it reads the cluster's state and writes the records of copies.
//! The connection is made when it is needed, and made again after it broke.

pub mod stalls;

use std::path::{Path, PathBuf};
use std::time::Duration;
use std::{io, thread};

use nines_cli::log;
use nines_proto::ctl::{Client, ClientError, MemberState};
use nines_proto::records::copies::Record;
use nines_proto::records::keys;
use nines_proto::records::mirrors::{Mirror, Stored};
use nines_proto::records::unreadable::{Searched, Unreadable};

use crate::decide::cluster_view::{Known, View};
use crate::log_once::LastError;

#[derive(Debug)]
pub struct Cluster {
    socket: Option<PathBuf>,
    client: Option<Client>,
    last_error: LastError,
    /// What the cluster was like at the last read.
    fingerprint: Option<Fingerprint>,
}

/// Enough of the cluster's state to notice a change.
#[derive(Debug, PartialEq, Eq)]
struct Fingerprint {
    quorate: bool,
    members: Vec<MemberState>,
    /// The revision of all keys.
    revision: u64,
}

fn fingerprint(client: &mut Client) -> Result<Fingerprint, ClientError> {
    let status = client.status()?;
    let (revision, _) = client.last_seen_key(keys::PLAN)?;
    Ok(Fingerprint { quorate: status.quorate, members: status.members.iter().map(|it| it.state).collect(), revision })
}

impl Cluster {
    #[must_use]
    pub fn new(socket: Option<PathBuf>) -> Self {
        Self { socket, client: None, last_error: LastError::default(), fingerprint: None }
    }

    /// Reads the cluster's present state, and whether it has quorum. `None`: cluster-join does not answer.
    pub fn read(&mut self) -> Option<(Known, bool)> {
        let answer = self.with(|client| {
            let fingerprint = fingerprint(client)?;
            let state = read(client)?;
            Ok((fingerprint, state))
        });
        match answer {
            Ok((fingerprint, ClusterState { known, quorate, broken })) => {
                self.fingerprint = Some(fingerprint);
                self.last_error.report("", &broken.join("; "));
                Some((known, quorate))
            }
            Err(error) => {
                self.fingerprint = None;
                self.last_error.report("", &error.to_string());
                None
            }
        }
    }

    /// Whether a key or a member has changed since the last read. The cost does not depend on the number of guests.
    pub fn has_changed(&mut self) -> bool {
        self.with(fingerprint).ok() != self.fingerprint
    }

    /// Writes a domain's record. Returns whether the cluster has accepted it.
    pub fn record(&mut self, view: &mut View, domain: &str, record: &Record) -> bool {
        let Some(mut entry) = view.entry(domain).cloned() else { return false };
        match self.with(|client| entry.put(client, record.clone())) {
            Ok(()) => {
                view.recorded(entry);
                true
            }
            Err(error) => {
                log(format_args!("{domain}: cannot record the state of its copies in the cluster: {error}"));
                view.doubt(domain, record);
                false
            }
        }
    }

    /// Writes the record of a mirrored volume.
    pub fn record_mirror(&mut self, stored: &mut Stored, mirror: Mirror) -> Result<(), ClientError> {
        self.with(|client| stored.put(client, Some(mirror)))
    }

    /// Records what a search for bad sectors has found in a volume. Returns whether the record has changed.
    pub fn record_unreadable(&mut self, id: &str, name: &str, searched: &Searched) -> Result<bool, ClientError> {
        self.with(|client| {
            let (_, before) = Unreadable::get(client, id)?;
            Unreadable::note(client, (id, name), searched)?;
            let (_, after) = Unreadable::get(client, id)?;
            Ok(after != before)
        })
    }

    /// Calls `ask` with the connection, and connects first if there is none.
    fn with<T>(&mut self, ask: impl FnOnce(&mut Client) -> Result<T, ClientError>) -> Result<T, ClientError> {
        let mut client = match self.client.take() {
            Some(client) => client,
            None => Client::connect(self.socket.as_deref())?,
        };
        let answer = ask(&mut client);
        // Reuse the connection only after an answer or a refusal. After another error, a late answer could be mistaken
        // for the answer to the next request.
        if matches!(answer, Ok(_) | Err(ClientError::Refused(_))) {
            self.client = Some(client);
        }
        answer
    }
}

/// Sets the key that consists of `prefix` and this host's name. A `value` of `None` deletes the key.
pub fn publish(socket: Option<&Path>, prefix: &str, value: Option<String>) -> Result<(), ClientError> {
    let mut client = Client::connect(socket)?;
    let key = format!("{prefix}{}", client.status()?.node);
    let (_, entry) = client.current_key(&key)?;
    if value.as_ref() != entry.as_ref().map(|entry| &entry.value) {
        client.replace(&key, value, entry.map_or(0, |entry| entry.revision))?;
    }
    Ok(())
}

struct ClusterState {
    known: Known,
    quorate: bool,
    /// An error message for each record that cannot be parsed.
    broken: Vec<String>,
}

/// Reads the cluster's state. Without quorum, the state is this host's local copy, which may be out of date.
///
/// [`Client::snapshot`] is not enough here, because it reads only the local copy. So this function reads the status
/// first, and then does a quorum read of the keys if the status says that there is quorum.
fn read(client: &mut Client) -> Result<ClusterState, ClientError> {
    let status = client.status()?;
    let (_, mut entries) =
        if status.quorate { client.current_keys(keys::XEN)? } else { client.last_seen_keys(keys::XEN)? };
    let (_, groups) = client.last_seen_keys(keys::GROUPS)?;
    entries.extend(groups);
    let locks = client.locks()?;
    let (known, broken) = Known::read(&status, &entries, &locks);
    Ok(ClusterState { known, quorate: status.quorate, broken })
}

/// Starts a thread that calls `follow` again and again, with a pause in between.
///
/// # Errors
/// The system allows no more threads.
pub fn keep_following(
    name: &str,
    pause: Duration,
    mut follow: impl FnMut() -> Result<(), ClientError> + Send + 'static,
) -> io::Result<()> {
    let run = move || {
        loop {
            // Ignore the error: the main loop already logs when cluster-join does not answer.
            let _ = follow();
            thread::sleep(pause);
        }
    };
    thread::Builder::new().name(name.into()).spawn(run).map(drop)
}
