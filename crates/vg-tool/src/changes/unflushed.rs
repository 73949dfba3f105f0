//! Clears and updates the cluster's records of failed flushes. Such a record says that a volume may have lost writes,
//! and cluster-stat reports it until an admin clears it. See [`nines_proto::records::unflushed`].

use lvm2_format::Vg;
use nines_proto::records::keys::UNFLUSHED;
use nines_proto::records::unflushed::Unflushed;

use crate::args::stop::{Context, Result};
use crate::changes::opened::Opened;
use crate::changes::session::Session;
use crate::cluster::lock::Cluster;

/// `lvchange --clear-unflushed`. It reads no disk, so it also works for a volume whose disk is gone.
///
/// # Errors
/// The cluster has no majority, or another flush has just failed.
pub fn clear(session: &Session, group: &str, volume: &str) -> Result<()> {
    session.refuse_test()?;
    let name = format!("{group}/{volume}");
    let mut cluster = Cluster::join()?;
    let (_, mut entries) = cluster.client.current_keys(UNFLUSHED).at(&name)?;
    entries.retain(|entry| Unflushed::read(entry).is_some_and(|record| record.volume == name));
    for entry in &entries {
        cluster.client.replace(&entry.key, None, entry.revision).at(&name)?;
    }
    if entries.is_empty() {
        session.say.result(format_args!("No failed flush of {name} is recorded."));
    } else {
        session.say.result(format_args!("The failed flush of {name} is cleared."));
    }
    Ok(())
}

/// Lets the records follow the volumes that were renamed or removed since `old`. After a failure a record keeps its former
/// name, by which it can be cleared.
pub fn follow(opened: &mut Opened, old: &Vg) {
    let new = opened.vg();
    let name_now = |id| new.lvs.with_id(id).map(|lv| format!("{}/{}", new.name, lv.name));
    let changed = old.lvs.iter().filter(|lv| name_now(lv.id) != Some(format!("{}/{}", old.name, lv.name)));
    let changed: Vec<_> = changed.collect();
    if changed.is_empty() {
        return;
    }
    let Some(cluster) = &mut opened.cluster else { return };
    for entry in cluster.client.last_seen_keys(UNFLUSHED).map(|(_, entries)| entries).unwrap_or_default() {
        let Some(lv) = changed.iter().find(|lv| entry.key.ends_with(&old.id_of(lv))) else { continue };
        let record = Unflushed::read(&entry).unwrap_or_default();
        let value =
            name_now(lv.id).map(|volume| serde_json::to_string(&Unflushed { volume, ..record }).unwrap_or_default());
        let _ = cluster.client.replace(&entry.key, value, entry.revision);
    }
}
