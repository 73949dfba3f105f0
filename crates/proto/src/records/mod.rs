//! The cluster's keys, through which the programs of all hosts share what they know; see fivenines-keys(5).
//!
//! Hosts of different versions read each other's keys. So a field never changes its name or its meaning. A record
//! below `xen/` that several hosts change keeps the fields that this version does not know. `tests/records_golden.rs`
//! checks that, and the values of the released version.
//!
//! The cluster, not a host, owns the keys below `xen/`, because a lost host that owns a key must be fenced.

mod backup;
pub mod copies;
pub mod daemons;
mod defect;
pub mod denials;
pub mod dlm;
pub mod domain_lock;
mod enrolment;
pub mod groups;
mod happening;
pub mod history;
pub mod keys;
pub mod locks;
mod loss;
pub mod machine;
mod maintenance;
pub mod mirrors;
mod order;
pub mod outages;
mod plan;
pub mod processor;
pub mod reach;
mod reason;
mod registry;
mod report;
pub mod room;
mod saved;
pub mod scrub;
pub mod stalls;
mod told;
mod twin;
pub mod unflushed;
pub mod unreadable;
pub mod vouch;
mod wrong_disks;

use serde::de::DeserializeOwned;

use crate::ctl::{Client, ClientError, KeyEntry, LockState, Status};
pub use backup::{BACKUP_SNAPSHOT, Backup, LastBackup, Repository, Suspect};
pub use defect::{Defect, DefectCause, FailingDisk};
pub use enrolment::{Enrolment, MAX_ENROLMENT, NEVER, Need, REBUILD_AFTER, Wanted};
pub use loss::Loss;
pub use maintenance::{Maintenance, Moved, vacated};
pub use order::{Answer, Order};
pub use plan::Plan;
pub use reason::Reason;
pub use registry::{Access, Registration, Use, Volume};
pub use report::{Boot, Part, Refusal, Report, Tied, hosts_by_owner};
pub use saved::{Fingerprint, Saved};
pub use scrub::{SCRUB_EVERY, SCRUB_LOCK, Scrub};
pub use told::{Failovers, Level, Told};
pub use twin::{NoTwin, Twin};
pub use wrong_disks::WrongDisk;

/// The value of a key and the revision of its last change. The revision is 0 if the key does not exist.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct Keyed<T> {
    pub revision: u64,
    pub value: T,
}

/// Takes a [`Client::snapshot`] of the keys about domains, and adds the keys of the volume groups and of the daemons.
///
/// # Errors
/// cluster-join does not answer.
pub fn snapshot(client: &mut Client) -> Result<(Status, Vec<KeyEntry>, Vec<LockState>), ClientError> {
    let (status, mut entries, locks) = client.snapshot(keys::XEN)?;
    for prefix in [keys::GROUPS, keys::DAEMONS] {
        let (_, more) = client.last_seen_keys(prefix)?;
        entries.extend(more);
    }
    Ok((status, entries, locks))
}

/// The value of `key`, if it is among `entries` and this version can read it.
fn value_of<T: DeserializeOwned>(entries: &[KeyEntry], key: &str) -> Option<T> {
    serde_json::from_str(&entries.iter().find(|entry| entry.key == key)?.value).ok()
}
