//! Keeps the POSIX locks of GFS2 files in the cluster's key-value store. The key `dlm/files/LOCKSPACE/INODE` has the
//! locked byte ranges of one file on all hosts. It is changed by compare-and-set, and exists only while the file has
//! locks. So the locks outlast a restart of cluster-dlm or cluster-join.

use std::path::Path;

use dlm_host::name;
use nines_proto::ctl::{Client, ClientError, ErrorKind, KeyEntry, MAX_VALUE};
use nines_proto::records::dlm::ranges::{Range, Ranges};
use nines_proto::records::dlm::{self, Member, Spaces};
use nines_proto::records::keys::{self, DLM_FILES};
use nix::errno::Errno;

use super::request::{GET, LOCK, Request, UNLOCK};
use crate::cluster::{Identity, is_refusal};

/// Limits for the number of locked files and the bytes in their keys. Any user can lock files, and the cluster's other
/// programs need room for keys too.
const MAX_FILES: usize = 2048;
const MAX_BYTES: usize = 1 << 20;

/// Access to these keys, through a connection to cluster-join.
pub struct Files {
    client: Client,
    /// This host's node id.
    node: u32,
}

impl Files {
    pub fn connect(socket: Option<&Path>) -> anyhow::Result<Self> {
        let mut client = Client::connect(socket)?;
        // This read goes through the quorum, so every later read includes all keys that this host has written.
        client.current_key(DLM_FILES)?;
        let node = Identity::of(&client.status()?)?.node;
        Ok(Self { client, node })
    }

    /// The revision of the newest change of any key.
    pub fn revision(&mut self) -> anyhow::Result<u64> {
        let (revision, _) = self.client.last_seen_key(DLM_FILES)?;
        Ok(revision)
    }

    /// Carries out a request and returns its answer, or `None` if it must wait for a lock. A retry is safe.
    pub fn serve(&mut self, request: Request) -> anyhow::Result<Option<Request>> {
        let Some((space, member)) = self.member(request.space)? else { return Ok(Some(request.failed(Errno::ENOLCK))) };
        let key = format!("{DLM_FILES}{space}/{}", request.inode);
        let Request { owner, pid, start, end, .. } = request;
        let range = Range { member, owner, pid, exclusive: request.exclusive != 0, start, end };
        // The loop repeats when another host has changed the key between the read and the write.
        loop {
            let (_, entry) = self.client.current_key(&key)?;
            let before = self.current_locks(entry.as_slice())?.pop().unwrap_or_default();
            let mut ranges = before.clone();
            match (request.operation, before.obstacle(&range)) {
                (GET, Some(Range { member, pid, exclusive, start, end, .. })) => {
                    let found = Request { result: 1, node: member.node, exclusive: (*exclusive).into(), ..request };
                    return Ok(Some(Request { pid: *pid, start: *start, end: *end, ..found }));
                }
                (GET, None) => {}
                (LOCK, Some(_)) if request.wait == 0 => return Ok(Some(request.failed(Errno::EAGAIN))),
                (LOCK, Some(_)) => return Ok(None),
                (LOCK, None) => ranges.lock(range.clone()),
                (UNLOCK, _) => ranges.unlock(&range),
                _ => return Ok(Some(request.failed(Errno::EINVAL))),
            }
            if ranges == before {
                return Ok(Some(request.done()));
            }
            let has_more_ranges = ranges.0.len() > before.0.len();
            if has_more_ranges && !self.has_room(&ranges)? {
                return Ok(Some(request.failed(Errno::ENOLCK)));
            }
            match self.write(&key, &ranges, entry.map_or(0, |entry| entry.revision)) {
                Ok(true) => return Ok(Some(request.done())),
                Ok(false) => {}
                Err(error) if is_refusal(&error, ErrorKind::Busy) && !request.is_close() => {
                    return Ok(Some(request.failed(Errno::ENOLCK)));
                }
                Err(error) => return Err(error.into()),
            }
        }
    }

    /// Deletes the keys that have only locks of former members.
    pub fn sweep(&mut self) -> anyhow::Result<()> {
        let (_, entries) = self.client.last_seen_keys(DLM_FILES)?;
        for (entry, ranges) in entries.iter().zip(self.current_locks(&entries)?) {
            if ranges.0.is_empty() {
                self.write(&entry.key, &ranges, entry.revision)?;
            }
        }
        Ok(())
    }

    fn spaces(&mut self) -> anyhow::Result<Spaces> {
        let (_, entries) = self.client.last_seen_keys(keys::DLM_SPACES)?;
        dlm::read(&entries).map_err(anyhow::Error::msg)
    }

    /// Returns the name of the lockspace with this id, and this host's member entry in it. `None`: this host is no
    /// member.
    fn member(&mut self, id: u32) -> anyhow::Result<Option<(String, Member)>> {
        let found = self.spaces()?.into_iter().find(|(name, _)| name::id(name) == id);
        let Some((name, mut space)) = found else { return Ok(None) };
        let record = space.0.remove(&self.node);
        Ok(record.map(|record| (name, record.member)))
    }

    /// Returns the POSIX locks in these keys, without those of former members. The members are read after the keys, so
    /// a lock holder that is not among them has left or was fenced.
    fn current_locks(&mut self, entries: &[KeyEntry]) -> anyhow::Result<Vec<Ranges>> {
        let spaces = self.spaces()?;
        let read = |entry: &KeyEntry| {
            let name = entry.key.strip_prefix(DLM_FILES).and_then(|rest| rest.rsplit_once('/')).map(|(name, _)| name);
            let members = name.and_then(|name| spaces.get(name)).map(dlm::Space::members).unwrap_or_default();
            let mut ranges: Ranges = serde_json::from_str(&entry.value).unwrap_or_default();
            ranges.0.retain(|range| members.contains(&range.member));
            ranges
        };
        Ok(entries.iter().map(read).collect())
    }

    fn has_room(&mut self, ranges: &Ranges) -> anyhow::Result<bool> {
        let (_, entries) = self.client.last_seen_keys(DLM_FILES)?;
        let bytes: usize = entries.iter().map(|entry| entry.value.len()).sum();
        // Keep a quarter of the size limit free, because the numbers in the value can get longer without a new range.
        let fits = serde_json::to_string(ranges)?.len() <= MAX_VALUE / 4 * 3;
        Ok(fits && entries.len() < MAX_FILES && bytes < MAX_BYTES)
    }

    /// Writes the key by compare-and-set. Returns whether the key still had this `revision`.
    fn write(&mut self, key: &str, ranges: &Ranges, revision: u64) -> Result<bool, ClientError> {
        let value = if ranges.0.is_empty() { None } else { serde_json::to_string(ranges).ok() };
        match self.client.replace(key, value, revision) {
            Err(error) if is_refusal(&error, ErrorKind::Changed) || is_refusal(&error, ErrorKind::Unknown) => Ok(false),
            other => other.map(|_| true),
        }
    }
}
