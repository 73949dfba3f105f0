//! The lock table, with the modes and queues of the VMS lock manager. It changes only by commands from the replicated
//! log, so every node computes the same grants.
//!
//! Each resource has three queues. `granted` has the locks in force, `converting` the holders that asked for another
//! mode, and `waiting` the new requests. Conversions are served before new requests. Each queue is served in its order,
//! and a blocked request at its head blocks those behind it.

mod grant;
mod offer;

pub use grant::Asked;

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use cluster_conf::NodeId;
use nines_proto::ctl::{ErrorKind, Mode, Value};
use serde::{Deserialize, Serialize};

/// The largest number of locks that are held or waited for in the whole cluster.
pub const MAX_LOCKS: usize = 16_384;

/// The owner of a lock: a connection to the present run of a node's daemon or, without a connection, the present boot
/// of the node. Locks of a boot are called sticky. A node can have several groups of sticky locks, called sessions.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Owner {
    pub node: NodeId,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub connection: Option<u64>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub session: Option<String>,
}

impl Owner {
    #[must_use]
    pub fn connection(node: NodeId, connection: u64) -> Self {
        Self { node, connection: Some(connection), session: None }
    }

    /// The present boot of the node.
    #[must_use]
    pub fn host(node: NodeId) -> Self {
        Self { node, connection: None, session: None }
    }

    /// The owner of a session, which is a named group of sticky locks.
    #[must_use]
    pub fn session(node: NodeId, name: &str) -> Self {
        Self { node, connection: None, session: Some(name.to_owned()) }
    }
}

/// The value block of a resource: 64 hexadecimal digits, and whether they are valid. They are not valid after a holder
/// died that might have written new ones.
pub type Block = (String, bool);

/// Identifies a call by its node and the number that the node gave it. The node finds the caller by this number.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct CallId {
    pub node: NodeId,
    pub seq: u64,
}

/// What a command decided about a call: the command's own call, or an earlier one that had to wait.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Decided {
    pub call: CallId,
    pub result: Result<Value, Refusal>,
}

/// How a call ended, as far as the state shows that afterwards.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Outcome {
    /// The call took effect. This is the answer for the caller.
    Is(Value),
    /// The call did not take effect.
    Isnt,
    /// The call was refused.
    Refused(ErrorKind),
    /// The call is still queued.
    Waits,
}

/// Why a call was refused. `holders` are the owners that blocked it at this point of the log.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Refusal {
    pub kind: ErrorKind,
    pub message: String,
    pub holders: Vec<Holder>,
}

impl Refusal {
    pub(crate) fn new(kind: ErrorKind, message: impl Into<String>) -> Self {
        Self { kind, message: message.into(), holders: Vec::new() }
    }
}

/// The owner of a lock, or of a place in a queue.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Holder {
    pub owner: Owner,
    pub mode: Mode,
    /// The generation of the grant, or 0 while the owner waits.
    pub generation: u64,
    pub since: u64,
    pub offered: Option<Offer>,
    pub note: String,
}

/// An open offer of a sticky lock to another node.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Offer {
    pub to: NodeId,
    pub number: u64,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
struct Grant {
    owner: Owner,
    mode: Mode,
    generation: u64,
    since: u64,
    note: String,
    /// The number of the call that led to this grant. 0 when that call can no longer be withdrawn.
    seq: u64,
    /// The mode before the call `seq`, if that call was a conversion.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    before: Option<Mode>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    offer: Option<Offer>,
    /// The number of the offer by which the owner got the lock. A repeated accept then gets the same answer.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    accepted: Option<u64>,
}

/// A queued request or conversion.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
struct Wait {
    owner: Owner,
    mode: Mode,
    since: u64,
    note: String,
    seq: u64,
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
struct Resource {
    granted: Vec<Grant>,
    #[serde(default, skip_serializing_if = "VecDeque::is_empty")]
    converting: VecDeque<Wait>,
    #[serde(default, skip_serializing_if = "VecDeque::is_empty")]
    waiting: VecDeque<Wait>,
    /// The value block. It is kept while anybody has a lock on the resource, even one in mode NL.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    value: Option<Block>,
}

/// All locks of the cluster.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(from = "Saved", into = "Saved")]
pub struct Table {
    resources: BTreeMap<String, Resource>,
    /// The last generation or offer number given out.
    generation: u64,
    /// An index of the resources by owner, to find the locks of a closed connection without searching all resources.
    owned: BTreeMap<Owner, BTreeSet<String>>,
    /// The number of locks that are held or waited for. Conversions do not count.
    count: usize,
}

/// The part of the table that snapshots contain.
#[derive(Serialize, Deserialize)]
struct Saved {
    resources: BTreeMap<String, Resource>,
    generation: u64,
}

impl From<Table> for Saved {
    fn from(table: Table) -> Self {
        Self { resources: table.resources, generation: table.generation }
    }
}

impl From<Saved> for Table {
    fn from(saved: Saved) -> Self {
        let mut table = Self { resources: saved.resources, generation: saved.generation, ..Self::default() };
        for (name, resource) in &table.resources {
            for owner in resource.owners() {
                table.owned.entry(owner).or_default().insert(name.clone());
            }
            table.count += resource.granted.len() + resource.waiting.len();
        }
        table
    }
}

impl Resource {
    fn owners(&self) -> impl Iterator<Item = Owner> {
        self.granted.iter().map(|grant| grant.owner.clone()).chain(self.waiting.iter().map(|wait| wait.owner.clone()))
    }

    /// Whether `mode` is compatible with the locks of all owners other than `owner`.
    fn admits(&self, owner: &Owner, mode: Mode) -> bool {
        self.granted.iter().all(|grant| grant.owner == *owner || grant.mode.compatible(mode))
    }

    fn granted_to(&mut self, owner: &Owner) -> Option<&mut Grant> {
        self.granted.iter_mut().find(|grant| grant.owner == *owner)
    }

    /// The owners that block `owner` from getting `mode`: the holders of a conflicting mode or, if there are none, all
    /// owners ahead in the queues.
    fn in_the_way(&self, owner: &Owner, mode: Mode) -> Vec<Holder> {
        let conflicting: Vec<Holder> = self
            .granted
            .iter()
            .filter(|grant| grant.owner != *owner && !grant.mode.compatible(mode))
            .map(Grant::holder)
            .collect();
        if !conflicting.is_empty() {
            return conflicting;
        }
        self.converting.iter().chain(&self.waiting).filter(|wait| wait.owner != *owner).map(Wait::holder).collect()
    }
}

impl Grant {
    fn holder(&self) -> Holder {
        Holder {
            owner: self.owner.clone(),
            mode: self.mode,
            generation: self.generation,
            since: self.since,
            offered: self.offer,
            note: self.note.clone(),
        }
    }
}

impl Wait {
    fn holder(&self) -> Holder {
        Holder {
            owner: self.owner.clone(),
            mode: self.mode,
            generation: 0,
            since: self.since,
            offered: None,
            note: self.note.clone(),
        }
    }
}

impl Table {
    /// Every resource with its holders and, in the order they will be served, its waiters.
    pub fn list(&self) -> impl Iterator<Item = (&str, Vec<Holder>, Vec<Holder>)> {
        self.resources.iter().map(|(name, resource)| {
            let waiting = resource.converting.iter().chain(&resource.waiting).map(Wait::holder).collect();
            (name.as_str(), resource.granted.iter().map(Grant::holder).collect(), waiting)
        })
    }

    /// The holders or waiters that now block `owner` from getting `resource` in `mode`.
    #[must_use]
    pub fn in_the_way(&self, resource: &str, owner: &Owner, mode: Mode) -> Vec<Holder> {
        self.resources.get(resource).map(|resource| resource.in_the_way(owner, mode)).unwrap_or_default()
    }

    /// The mode in which `owner` holds `resource`.
    #[must_use]
    pub fn held(&self, resource: &str, owner: &Owner) -> Option<Mode> {
        self.grant(resource, owner).map(|grant| grant.mode)
    }

    fn grant(&self, resource: &str, owner: &Owner) -> Option<&Grant> {
        self.resources.get(resource)?.granted.iter().find(|grant| grant.owner == *owner)
    }

    /// The result of the call `seq` of `owner`, which asked for `resource` in `mode`.
    #[must_use]
    pub fn outcome(&self, resource: &str, owner: &Owner, mode: Mode, seq: u64) -> Outcome {
        // A lock that is on offer to another host is not granted to its present owner again.
        if let Some(grant) = self.grant(resource, owner).filter(|grant| grant.mode == mode && grant.offer.is_none()) {
            return Outcome::Is(self.granted_answer(resource, grant.generation));
        }
        let waits = |wait: &Wait| wait.owner == *owner && wait.seq == seq;
        match self.resources.get(resource) {
            Some(resource) if resource.converting.iter().chain(&resource.waiting).any(waits) => Outcome::Waits,
            _ => Outcome::Isnt,
        }
    }

    /// Whether `owner`'s lock is on offer to `to`.
    #[must_use]
    pub fn open_offer(&self, resource: &str, owner: &Owner, to: NodeId) -> Outcome {
        match self.grant(resource, owner).and_then(|grant| grant.offer) {
            Some(offer) if offer.to == to => Outcome::Is(Value::Offered { offer: offer.number }),
            _ => Outcome::Isnt,
        }
    }

    /// Whether `owner` got the lock by the offer `number`.
    #[must_use]
    pub fn accepted(&self, resource: &str, owner: &Owner, number: u64) -> Outcome {
        match self.grant(resource, owner) {
            Some(grant) if grant.accepted == Some(number) => {
                Outcome::Is(self.granted_answer(resource, grant.generation))
            }
            _ => Outcome::Isnt,
        }
    }

    /// Whether `owner` holds or waits for anything.
    #[must_use]
    pub fn owns(&self, owner: &Owner) -> bool {
        self.owned.contains_key(owner)
    }

    /// Whether any owner on `node` holds or waits for a lock.
    #[must_use]
    pub fn owns_any(&self, node: NodeId) -> bool {
        self.owners(node).next().is_some()
    }

    /// The last generation given out.
    #[must_use]
    pub fn generation(&self) -> u64 {
        self.generation
    }

    /// How many locks and places in queues belong to `node`.
    #[must_use]
    pub fn owned_by(&self, node: NodeId) -> usize {
        self.owners(node).map(|(_, resources)| resources.len()).sum()
    }

    fn owners(&self, node: NodeId) -> impl Iterator<Item = (&Owner, &BTreeSet<String>)> {
        self.owned.range(Owner::host(node)..).take_while(move |(owner, _)| owner.node == node)
    }

    /// The answer to a holder of `resource`: the generation of its grant, and the value block.
    fn granted_answer(&self, resource: &str, generation: u64) -> Value {
        let value = self.resources.get(resource).and_then(|resource| resource.value.clone());
        Value::Granted { generation, value }
    }

    fn next_generation(&mut self) -> u64 {
        self.generation += 1;
        self.generation
    }

    fn remember(&mut self, owner: &Owner, resource: &str) {
        self.owned.entry(owner.clone()).or_default().insert(resource.to_owned());
        self.count += 1;
    }

    fn forget(&mut self, owner: &Owner, resource: &str) {
        self.disown(owner, resource);
        self.count -= 1;
    }

    fn disown(&mut self, owner: &Owner, resource: &str) {
        if let Some(resources) = self.owned.get_mut(owner) {
            resources.remove(resource);
            if resources.is_empty() {
                self.owned.remove(owner);
            }
        }
    }
}

#[cfg(test)]
mod tests;
