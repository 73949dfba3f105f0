//! cluster-dlm's connections to cluster-join. Each host has one key in the cluster's key-value store for each lockspace
//! that it uses. This module reads these keys and the cluster's members, waits for changes, and writes this host's
//! keys.

use std::net::{IpAddr, SocketAddr};
use std::os::fd::{AsFd, BorrowedFd};
use std::path::Path;
use std::time::{Duration, Instant};

use anyhow::Context;
use nines_proto::ctl::{
    Client, ClientError, ErrorKind, KeyEntry, KeyOwner, Member, MemberState, Mode, Request, Status, Value,
};
use nines_proto::records::dlm::{self, Record};
use nines_proto::records::keys;
use nines_sys::poll::poll_until;
use nix::poll::{PollFd, PollFlags};

use crate::decide::{Cluster, Host, Standing};

/// Timeout for changing a key. Without it the call would block during a loss of quorum, and delay kernel events.
const REPLY_TIMEOUT: Option<Duration> = Some(Duration::from_secs(10));

/// A connection that waits for changes of keys. It becomes readable when a key changes.
#[derive(Debug)]
pub struct Watch {
    client: Client,
    /// The id of the request that waits for a change, if one is pending.
    call: Option<u64>,
}

impl Watch {
    pub fn connect(socket: Option<&Path>) -> Result<Self, ClientError> {
        Ok(Self { client: Client::connect(socket)?, call: None })
    }

    /// Asks for the changes after `revision`, unless an earlier request is still pending.
    pub fn ask(&mut self, prefix: &str, revision: u64) -> Result<(), ClientError> {
        if self.call.is_none() {
            self.call = Some(self.client.ask(Request::Watch { prefix: prefix.into(), after: revision })?);
        }
        Ok(())
    }

    /// The keys that have changed, or `None` if nothing has happened. If the changes are no longer stored, the list is
    /// empty.
    pub fn take(&mut self) -> anyhow::Result<Option<Vec<String>>> {
        let is_readable = poll_until(&mut [PollFd::new(self.as_fd(), PollFlags::POLLIN)], Some(Instant::now()))?;
        if !is_readable {
            return Ok(None);
        }
        // With no call pending, the connection becomes readable only when it closes. `wait_for` reports that.
        let call = self.call.take().unwrap_or(0);
        match self.client.wait_for(call, REPLY_TIMEOUT) {
            Ok(Value::Events { events, .. }) => Ok(Some(events.into_iter().map(|event| event.key).collect())),
            Err(error) if !is_refusal(&error, ErrorKind::Gone) => Err(error.into()),
            _ => Ok(Some(Vec::new())),
        }
    }
}

impl AsFd for Watch {
    fn as_fd(&self) -> BorrowedFd<'_> {
        self.client.as_fd()
    }
}

pub fn is_refusal(error: &ClientError, kind: ErrorKind) -> bool {
    error.refusal().is_some_and(|refusal| refusal.kind == kind)
}

/// The identity of this host, which the kernel's DLM needs.
#[derive(Debug)]
pub struct Identity {
    pub cluster: String,
    pub node: u32,
    pub boot: String,
    pub address: IpAddr,
}

impl Identity {
    pub fn of(status: &Status) -> anyhow::Result<Self> {
        let me = status.members.iter().find(|member| member.name == status.node);
        let me = me.with_context(|| format!("{}: not a node of the cluster", status.node))?;
        let address: SocketAddr = me.address.parse().with_context(|| format!("{}: `{}'", me.name, me.address))?;
        Ok(Self { cluster: status.cluster.clone(), node: node_id(me)?, boot: me.boot.clone(), address: address.ip() })
    }
}

fn node_id(member: &Member) -> anyhow::Result<u32> {
    let id = i32::try_from(member.id).map(i32::unsigned_abs);
    id.with_context(|| format!("{}: the kernel's DLM accepts no nodeid above {}", member.name, i32::MAX))
}

/// The connections to cluster-join. They are unusable after an error.
#[derive(Debug)]
pub struct Link {
    client: Client,
    pub watch: Watch,
    /// The keys as they were last read. `None` until the first read succeeds, which needs quorum.
    entries: Option<Vec<KeyEntry>>,
}

impl Link {
    pub fn connect(socket: Option<&Path>) -> anyhow::Result<Self> {
        Ok(Self { client: Client::connect(socket)?, watch: Watch::connect(socket)?, entries: None })
    }

    /// Returns this host's identity and, if the keys are known, the state of the cluster.
    pub fn read_state(&mut self) -> anyhow::Result<(Identity, Option<Cluster>)> {
        self.watch.take()?;
        // The first read goes through the quorum, so it includes all earlier writes of this host. Later reads are
        // local, and never return older data than the first.
        let answer = if self.entries.is_some() {
            self.client.last_seen_keys(keys::DLM_SPACES)
        } else {
            self.client.current_keys(keys::DLM_SPACES)
        };
        match answer {
            Ok((revision, entries)) => {
                self.watch.ask(keys::DLM_SPACES, revision)?;
                self.entries = Some(entries);
            }
            Err(error) if is_refusal(&error, ErrorKind::Inquorate) => {}
            Err(error) => return Err(error.into()),
        }

        // Read the status after the keys: if a key is gone because its host was fenced, the status must show that.
        let status = self.client.status()?;
        let me = Identity::of(&status)?;
        let Some(entries) = &self.entries else { return Ok((me, None)) };
        let host = |member: &Member| {
            let standing = match member.state {
                MemberState::Member => Standing::Present,
                MemberState::Lost => Standing::Lost,
                MemberState::Absent | MemberState::Left | MemberState::Fenced | MemberState::Held => Standing::Out,
            };
            let id = node_id(member).ok()?;
            Some((id, Host { name: member.name.clone(), boot: member.boot.clone(), standing }))
        };

        let cluster = Cluster {
            node: me.node,
            boot: me.boot.clone(),
            address: me.address,
            quorate: status.quorate,
            hosts: status.members.iter().filter_map(host).collect(),
            spaces: dlm::read(entries).map_err(anyhow::Error::msg)?,
        };
        Ok((me, Some(cluster)))
    }

    /// Writes this host's key by compare-and-set, so that a key that the cluster has dropped does not come back. Also
    /// takes the lock of the same name, which [`crate::overdue`] needs.
    pub fn publish(&mut self, space: &str, record: &Record) -> anyhow::Result<()> {
        let key = keys::dlm_space(space, record.member.node);
        let known = self.entries.iter().flatten().find(|entry| entry.key == key);
        let value = serde_json::to_string(record)?;
        let if_revision = Some(known.map_or(0, |entry| entry.revision));
        self.client
            .call(Request::Put { key: key.clone(), value, if_revision, owner: KeyOwner::Host }, REPLY_TIMEOUT)?;
        let mode = Mode::Ex;
        let note = format!("lockspace {space}");
        let lock = Request::Lock { resource: key, mode, wait_ms: None, sticky: true, session: None, note };
        self.client.call(lock, REPLY_TIMEOUT)?;
        Ok(())
    }

    /// Releases the lock and deletes the key that [`Self::publish`] has made.
    pub fn withdraw(&mut self, space: &str, node: u32) -> anyhow::Result<()> {
        let key = keys::dlm_space(space, node);
        let unlock = Request::Unlock { resource: key.clone(), sticky: true, session: None, value: None };
        if let Err(error) = self.client.call(unlock, REPLY_TIMEOUT)
            && !is_refusal(&error, ErrorKind::NotHeld)
        {
            return Err(error.into());
        }
        self.client.call(Request::Delete { key, if_revision: None }, REPLY_TIMEOUT)?;
        Ok(())
    }
}
