//! Reads the cluster's records of guests' mirror copies and of legs (see `nines_proto::records`).

use std::cell::OnceCell;
use std::collections::{BTreeMap, HashMap};
use std::time::Duration;

use lvm2_format::{Lv, Vg};
use nines_proto::ctl::{Client, Mode, Request, Value};
use nines_proto::records::copies::{Copy, Entry};
use nines_proto::records::keys;
use nines_proto::records::mirrors::Stored;

use crate::cluster::homes::{host_of, nodes_by_owner};
use crate::disks::scan::Found;

/// How long a report waits for this host's cluster-join.
const REPLY_TIMEOUT: Duration = Duration::from_secs(1);

/// A cache of the cluster's records for one report. Each field is read when the report first needs it.
#[derive(Debug, Default)]
pub struct Records {
    /// By the id of the volume.
    copies: OnceCell<HashMap<String, RecordedCopy>>,
    nodes: OnceCell<BTreeMap<String, String>>,
    locks: OnceCell<Option<Locks>>,
}

/// A copy in a mirror, as the cluster has recorded it.
#[derive(Debug)]
pub struct RecordedCopy {
    /// The domain whose guest keeps the mirror. `None`: the copy is a leg of a mirrored volume.
    pub domain: Option<String>,
    pub record: Copy,
}

/// The holders of each lock, by the name of its resource.
type Locks = HashMap<String, Vec<Holder>>;

/// A host that holds a lock.
#[derive(Debug)]
pub struct Holder {
    pub is_this_host: bool,
    pub mode: Mode,
}

impl Records {
    /// `None`: the volume is not a copy, or cluster-join does not answer.
    pub fn of(&self, vg: &Vg, lv: &Lv) -> Option<&RecordedCopy> {
        if !vg.is_clustered() {
            return None;
        }
        let all = self.copies.get_or_init(|| read_copies().unwrap_or_default());
        all.get(&vg.id_of(lv))
    }

    /// The holders of a lock. `None`: cluster-join does not answer, or has no quorum.
    pub fn holders(&self, resource: &str) -> Option<&[Holder]> {
        let locks = self.locks.get_or_init(read_locks).as_ref()?;
        Some(locks.get(resource).map_or(&[], Vec::as_slice))
    }

    /// The name of the host that has the disk, see [`host_of`].
    pub fn host(&self, disk: &Found) -> String {
        host_of(disk, self.nodes.get_or_init(nodes_by_owner))
    }
}

/// Reads the records as this host last saw them, so that a report never waits for a majority.
fn read_copies() -> Option<HashMap<String, RecordedCopy>> {
    let mut client = Client::connect(None).ok()?;
    let mut keys =
        |prefix: &str| match client.call(Request::Keys { prefix: prefix.into(), stale: true }, Some(REPLY_TIMEOUT)) {
            Ok(Value::Keys { entries, .. }) => Some(entries),
            _ => None,
        };
    let mut entries = keys(keys::COPIES)?;
    let mirrors = keys(keys::MIRRORS)?;
    // A volume may still be in the record of a domain that had it earlier. The newest record counts.
    entries.sort_by_key(|entry| entry.revision);
    let mut all = HashMap::new();
    for Entry { domain, record, .. } in entries.iter().filter_map(|entry| Entry::read(entry).ok()) {
        for copy in record.copies {
            all.insert(copy.id.clone(), RecordedCopy { domain: Some(domain.clone()), record: copy });
        }
    }
    let legs = mirrors.iter().filter_map(|entry| Stored::read(entry)?.ok()).flat_map(|stored| stored.mirror.legs);
    for leg in legs {
        all.insert(leg.copy.id.clone(), RecordedCopy { domain: None, record: leg.copy });
    }
    Some(all)
}

fn read_locks() -> Option<Locks> {
    let mut client = Client::connect(None).ok()?;
    let Value::Locks(locks) = client.call(Request::Locks, Some(REPLY_TIMEOUT)).ok()? else { return None };
    let here = client.status().ok().filter(|status| status.quorate)?.node;
    let mut all = Locks::new();
    for lock in locks {
        let holders = lock.granted.iter().map(|it| Holder { is_this_host: it.node == here, mode: it.mode });
        all.insert(lock.resource, holders.collect());
    }
    Some(all)
}
