//! Collects the volumes of a group that need an admin's attention: lasting or invalid snapshots, and volumes that hold
//! or have overwritten writes given up by `--accept-stale`.
//!
//! cluster-stat reports them, but cannot read the metadata. So these "remarks" go into the cluster's record of the
//! group.

use lvm2_edit::{INVALID, TRANSIENT, has_overwritten, is_given_up};
use lvm2_format::{Lv, Vg};
use nines_proto::records::groups::{Remarks, Snapshot};

/// The size of a cluster key is limited, so each list ends when it has this many bytes.
const LONGEST_LIST: usize = 3 << 10;
/// What an entry needs beside its names, at most.
const OVERHEAD: usize = 40;

/// `None`: there is nothing to report.
#[must_use]
pub fn remarks(vg: &Vg) -> Option<Remarks> {
    let snapshots = vg.lvs.iter().filter_map(|lv| snapshot_of(vg, lv));
    let snapshots = limited(snapshots, |snapshot| snapshot.name.len() + snapshot.origin.len());
    let given_up = vg.lvs.iter().filter(|lv| is_given_up(lv) && lv.is_visible());
    let given_up = limited(given_up.map(|lv| lv.name.clone()), String::len);
    let overwritten = vg.lvs.iter().filter(|lv| has_overwritten(lv));
    let overwritten = limited(overwritten.map(|lv| lv.name.clone()), String::len);
    if snapshots.is_empty() && given_up.is_empty() && overwritten.is_empty() {
        return None;
    }
    Some(Remarks { seqno: vg.seqno, snapshots, given_up, overwritten })
}

/// The one snapshot of `origin` to report. An invalid snapshot is preferred, because it can be removed at once.
fn snapshot_of(vg: &Vg, origin: &Lv) -> Option<Snapshot> {
    let stores = vg.snapshots_of(origin).into_iter().map(|snapshot| snapshot.store);
    let lasting = stores.filter(|store| has_tag(store, INVALID) || !has_tag(store, TRANSIENT));
    let store = lasting.max_by_key(|store| has_tag(store, INVALID))?;
    Some(Snapshot { name: store.name.clone(), origin: origin.name.clone(), invalid: has_tag(store, INVALID) })
}

fn has_tag(lv: &Lv, tag: &str) -> bool {
    lv.tags.iter().any(|other| other == tag)
}

/// The first entries that together fit into [`LONGEST_LIST`] bytes.
fn limited<T>(entries: impl Iterator<Item = T>, length: impl Fn(&T) -> usize) -> Vec<T> {
    let mut bytes = 0;
    let mut fitting = Vec::new();
    for entry in entries {
        bytes += length(&entry) + OVERHEAD;
        if bytes > LONGEST_LIST {
            break;
        }
        fitting.push(entry);
    }
    fitting
}
