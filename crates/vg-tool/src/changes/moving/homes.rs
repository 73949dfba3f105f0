//! Updates the cluster's records of where a copy lies, its "home" host, while pvmove moves the copy.
//!
//! Maintenance and failover rely on that host, and a volume that is being moved has no single one. So a move clears the
//! home in the records. vg-keeper records the new home when the whole volume is on one host, and active. For a leg, the
//! end of the move does that too.

use std::collections::BTreeSet;

use nines_proto::ctl::{Client, ClientError, ErrorKind};
use nines_proto::records::copies::Entry;
use nines_proto::records::keys;
use nines_proto::records::mirrors::Stored;

/// Clears the host of the volume `id` in all records, and adds the AoE addresses `added` to its exports.
///
/// # Errors
/// The cluster has no majority.
pub fn clear_home(client: &mut Client, id: &str, added: &BTreeSet<String>) -> Result<(), String> {
    loop {
        match try_clear_home(client, id, added) {
            Err(error) if error.refusal().is_some_and(|it| it.kind == ErrorKind::Changed) => {}
            done => return done.map_err(|error| error.with_causes()),
        }
    }
}

fn try_clear_home(client: &mut Client, id: &str, added: &BTreeSet<String>) -> Result<(), ClientError> {
    let change = |own: &str, home: &mut String, exports: &mut BTreeSet<String>| {
        if own == id {
            home.clear();
            exports.extend(added.iter().cloned());
        }
    };
    for mut entry in Entry::all(client)? {
        let mut next = entry.record.clone();
        for copy in &mut next.copies {
            change(&copy.id, &mut copy.home, &mut copy.exports);
        }
        for single in &mut next.singles {
            change(&single.id, &mut single.home, &mut single.exports);
        }
        if next != entry.record {
            entry.put(client, next)?;
        }
    }
    let (_, mirrors) = client.current_keys(keys::MIRRORS)?;
    for mut stored in mirrors.iter().filter_map(|entry| Stored::read(entry)?.ok()) {
        let mut next = stored.mirror.clone();
        for leg in &mut next.legs {
            change(&leg.copy.id, &mut leg.copy.home, &mut leg.copy.exports);
        }
        if next != stored.mirror {
            stored.put(client, Some(next))?;
        }
    }
    Ok(())
}
