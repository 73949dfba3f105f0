//! The key space: small values for the cluster's programs, each with the revision of its last change. It changes only
//! by committed commands. So every node has the same revisions, and can list the last few thousand changes.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use cluster_conf::NodeId;
use nines_proto::ctl::{ErrorKind, Fill, KeyEvent, MAX_KEYS, MAX_TOTAL};
use serde::{Deserialize, Serialize};

use crate::lock::Refusal;

/// The largest number of changes that are kept for watching clients, and of bytes in these changes.
pub const MAX_EVENTS: usize = 4096;
pub const MAX_EVENT_BYTES: usize = 1 << 20;
/// The number of call results that are kept for each node: as many as it can have calls in flight. A node that skipped
/// entries by loading a snapshot finds the answers to its calls in these results.
pub const MAX_RESULTS: usize = 1024;

/// The owner of a key: a connection to a node's present run or, if `connection` is `None`, the node's present boot.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Owner {
    pub node: NodeId,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub connection: Option<u64>,
}

/// A key's value.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Entry {
    pub value: String,
    pub revision: u64,
    /// `None`: the key belongs to the cluster.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub owner: Option<Owner>,
}

/// The result of a node's call: the call's number, the new revision, and the reason if the call was refused. Snapshots
/// store it as a JSON array.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
struct Ended(u64, u64, Option<ErrorKind>);

/// All keys of the cluster.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(from = "Saved", into = "Saved")]
pub struct Keys {
    revision: u64,
    entries: BTreeMap<String, Entry>,
    /// The last changes, oldest first.
    events: VecDeque<KeyEvent>,
    /// The revision of the newest change that is not kept any more.
    forgotten: u64,
    /// The results of each node's last calls, oldest first.
    results: BTreeMap<NodeId, VecDeque<Ended>>,
    /// An index of the keys by owner, to find the keys of a closed connection without searching all keys.
    owned: BTreeMap<Owner, BTreeSet<String>>,
    /// The size of all keys and values in `entries`, and of those in `events`.
    bytes: usize,
    event_bytes: usize,
}

/// The key space as snapshots carry it.
#[derive(Serialize, Deserialize)]
struct Saved {
    revision: u64,
    entries: BTreeMap<String, Entry>,
    events: VecDeque<KeyEvent>,
    forgotten: u64,
    #[serde(default)]
    results: BTreeMap<NodeId, VecDeque<Ended>>,
}

impl From<Keys> for Saved {
    fn from(keys: Keys) -> Self {
        let Keys { revision, entries, events, forgotten, results, .. } = keys;
        Self { revision, entries, events, forgotten, results }
    }
}

impl From<Saved> for Keys {
    fn from(saved: Saved) -> Self {
        let Saved { revision, entries, events, forgotten, results } = saved;
        let mut owned: BTreeMap<Owner, BTreeSet<String>> = BTreeMap::new();
        for (key, entry) in &entries {
            if let Some(owner) = entry.owner {
                owned.entry(owner).or_default().insert(key.clone());
            }
        }
        let bytes = entries.iter().map(|(key, entry)| key.len() + entry.value.len()).sum();
        let event_bytes = events.iter().map(size).sum();
        Self { revision, entries, events, forgotten, results, owned, bytes, event_bytes }
    }
}

fn size(event: &KeyEvent) -> usize {
    event.key.len() + event.value.as_ref().map_or(0, String::len)
}

impl Keys {
    /// The revision of the last change.
    #[must_use]
    pub fn revision(&self) -> u64 {
        self.revision
    }

    #[must_use]
    pub fn get(&self, key: &str) -> Option<&Entry> {
        self.entries.get(key)
    }

    /// Keys that begin with `prefix`, in order.
    pub fn list<'a>(&'a self, prefix: &'a str) -> impl Iterator<Item = (&'a str, &'a Entry)> {
        let from = self.entries.range::<str, _>((std::ops::Bound::Included(prefix), std::ops::Bound::Unbounded));
        from.map(|(key, entry)| (key.as_str(), entry)).take_while(move |(key, _)| key.starts_with(prefix))
    }

    #[must_use]
    pub fn fill(&self) -> Fill {
        Fill { keys: self.entries.len(), bytes: self.bytes }
    }

    /// The changes after revision `after`, or `None` when some of them are no longer kept.
    #[must_use]
    pub fn events(&self, after: u64) -> Option<impl Iterator<Item = &KeyEvent>> {
        let from = self.events.partition_point(|event| event.revision <= after);
        if after >= self.forgotten { Some(self.events.range(from..)) } else { None }
    }

    /// How many keys are deleted when `node` is certainly off: those of its connections and of its boot.
    #[must_use]
    pub fn owned_by(&self, node: NodeId) -> usize {
        self.owners(node).map(|owner| self.owned[&owner].len()).sum()
    }

    /// Whether `owner` has any keys.
    #[must_use]
    pub fn owns(&self, owner: Owner) -> bool {
        self.owned.contains_key(&owner)
    }

    fn owners(&self, node: NodeId) -> impl Iterator<Item = Owner> {
        let range = Owner { node, connection: None }..=Owner { node, connection: Some(u64::MAX) };
        self.owned.range(range).map(|(owner, _)| *owner)
    }

    /// Sets a key; `if_revision` as in [`nines_proto::ctl::Request::Put`].
    ///
    /// # Errors
    /// The key has another revision, or the key space is full.
    pub fn put(
        &mut self,
        key: &str,
        value: String,
        if_revision: Option<u64>,
        owner: Option<Owner>,
    ) -> Result<u64, Refusal> {
        self.check(key, if_revision)?;
        let former = self.entries.get(key).map(|entry| key.len() + entry.value.len());
        let bytes = self.bytes - former.unwrap_or_default() + key.len() + value.len();
        if former.is_none() && self.entries.len() >= MAX_KEYS {
            let message = format!("{key}: the cluster has reached its limit of {MAX_KEYS} keys: delete some");
            return Err(Refusal::new(ErrorKind::Busy, message));
        }
        if bytes > MAX_TOTAL {
            let message =
                format!("{key}: the cluster's key store would grow to {bytes} bytes, and the limit is {MAX_TOTAL}");
            return Err(Refusal::new(ErrorKind::Busy, message));
        }
        self.disown(key);
        self.bytes = bytes;
        self.revision += 1;
        let revision = self.revision;
        let event = Some(value.clone());
        self.entries.insert(key.to_owned(), Entry { value, revision, owner });
        if let Some(owner) = owner {
            self.owned.entry(owner).or_default().insert(key.to_owned());
        }
        self.note(key, event);
        Ok(self.revision)
    }

    /// Deletes a key.
    ///
    /// # Errors
    /// There is no such key, or it has another revision.
    pub fn delete(&mut self, key: &str, if_revision: Option<u64>) -> Result<u64, Refusal> {
        self.check(key, if_revision)?;
        let has_existed = self.remove(key);
        if !has_existed {
            return Err(Refusal::new(ErrorKind::Unknown, format!("{key}: there is no such key")));
        }
        Ok(self.revision)
    }

    fn check(&self, key: &str, if_revision: Option<u64>) -> Result<(), Refusal> {
        let Some(wanted) = if_revision else { return Ok(()) };
        let message = match (self.entries.get(key).map_or(0, |entry| entry.revision), wanted) {
            (now, wanted) if now == wanted => return Ok(()),
            (0, wanted) => format!("{key}: there is no such key, and so none at revision {wanted}"),
            (now, 0) => format!("{key}: is there already, at revision {now}"),
            (now, wanted) => format!("{key}: at revision {now}, no longer at {wanted}"),
        };
        Err(Refusal::new(ErrorKind::Changed, message))
    }

    /// Deletes what a closed connection owned.
    pub fn close(&mut self, owner: Owner) {
        for key in self.owned.get(&owner).cloned().unwrap_or_default() {
            self.remove(&key);
        }
    }

    /// Cleans up after a run of `node` has ended. Deletes the keys of its connections and, if the host has `rebooted`,
    /// the keys of the host too. Returns the number of deleted keys.
    pub fn drop_node(&mut self, node: NodeId, rebooted: bool) -> usize {
        let before = self.entries.len();
        let over: Vec<Owner> = self.owners(node).filter(|owner| rebooted || owner.connection.is_some()).collect();
        for owner in over {
            self.close(owner);
        }
        before - self.entries.len()
    }

    /// Drops the results for `node`, because it numbers its calls from 1 again.
    pub fn forget_results(&mut self, node: NodeId) {
        self.results.remove(&node);
    }

    /// Remembers how a call ended.
    pub fn ended(&mut self, node: NodeId, seq: u64, result: &Result<u64, Refusal>) {
        let results = self.results.entry(node).or_default();
        results.push_back(match result {
            Ok(revision) => Ended(seq, *revision, None),
            Err(refusal) => Ended(seq, 0, Some(refusal.kind)),
        });
        if results.len() > MAX_RESULTS {
            results.pop_front();
        }
    }

    /// How `node`'s call `seq` ended, if that is still kept.
    #[must_use]
    pub fn result(&self, node: NodeId, seq: u64) -> Option<Result<u64, ErrorKind>> {
        let results = self.results.get(&node)?;
        let Ended(_, revision, refused) = results.iter().rev().find(|Ended(number, ..)| *number == seq)?;
        match refused {
            Some(kind) => Some(Err(*kind)),
            None => Some(Ok(*revision)),
        }
    }

    fn remove(&mut self, key: &str) -> bool {
        self.disown(key);
        let Some(entry) = self.entries.remove(key) else { return false };
        self.bytes -= key.len() + entry.value.len();
        self.revision += 1;
        self.note(key, None);
        true
    }

    fn disown(&mut self, key: &str) {
        let Some(owner) = self.entries.get(key).and_then(|entry| entry.owner) else { return };
        if let Some(keys) = self.owned.get_mut(&owner) {
            keys.remove(key);
            if keys.is_empty() {
                self.owned.remove(&owner);
            }
        }
    }

    /// Records the change that made the present revision, for watching clients.
    fn note(&mut self, key: &str, value: Option<String>) {
        let event = KeyEvent { key: key.to_owned(), revision: self.revision, value };
        self.event_bytes += size(&event);
        self.events.push_back(event);
        while self.events.len() > MAX_EVENTS || self.event_bytes > MAX_EVENT_BYTES {
            let Some(event) = self.events.pop_front() else { break };
            self.event_bytes -= size(&event);
            self.forgotten = event.revision;
        }
    }
}

#[cfg(test)]
mod tests;
