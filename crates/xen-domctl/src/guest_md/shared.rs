//! Refuses writes to a mirror copy that the record of copies could not track: a domain must not write to one half of
//! another domain's mirror, or use its own copies as shared disks.

use nines_cli::No;
use nines_proto::records::copies::{Copy, Entry, owner};
use nines_proto::records::{Access, Use};
use xen_host::domain::Domain;

use crate::cluster::Cluster;
use crate::volume::{VolumeDisk, uses};

/// Checks the volumes of a starting domain. `entry` is its record, if this host keeps one. If its mirrors are recorded
/// under another domain name, they are copied into `entry`, so that their stale copies stay marked as stale.
pub fn admit(
    cluster: &mut Cluster,
    domain: &Domain,
    volume_disks: &[VolumeDisk],
    entry: Option<&mut Entry>,
) -> anyhow::Result<()> {
    let name = &domain.name;
    let volumes = uses(domain, volume_disks);
    if volumes.is_empty() {
        return Ok(());
    }
    let is_clustered = |used: &Use| volume_disks.iter().any(|disk| disk.lv.id == used.id && disk.lv.clustered);
    let is_own_copy = |used: &&Use| entry.as_ref().is_some_and(|entry| entry.record.copy(&used.id).is_some());
    let cannot_be_tracked = |used: &&Use| used.access != Access::Write || !is_clustered(used);
    if let Some(used) = volumes.iter().filter(is_own_copy).find(cannot_be_tracked) {
        return Err(No(format!(
            "{name}: {} is a copy in the guest's mirror, and must be a clustered volume with the mode w; xen-domctl copies \
             --forget {name} gives the mirror up",
            used.volume
        ))
        .into());
    }
    let taken = from_others(&Entry::all(&mut cluster.client)?, name, &volumes)?;
    match entry {
        Some(entry) => {
            entry.record.copies.retain(|own| taken.iter().all(|copy| copy.id != own.id));
            entry.record.copies.extend(taken);
            Ok(())
        }
        None if taken.is_empty() => Ok(()),
        None => Err(super::keeper_is_missing(name).into()),
    }
}

/// Checks a volume that is about to be attached to a running domain.
pub fn admit_one(cluster: &mut Cluster, name: &str, used: &Use) -> anyhow::Result<()> {
    let entries = Entry::all(&mut cluster.client)?;
    let volume = used.volume.to_string();
    let mut own = entries.iter().filter(|entry| entry.domain == name).flat_map(|entry| &entry.record.copies);
    if own.any(|copy| copy.volume == volume) {
        let hint = format!("xen-domctl heal {name} --overwrite {volume} attaches it");
        return Err(No(format!("{name}: {volume} is a copy in the guest's mirror; {hint}")).into());
    }
    Ok(from_others(&entries, name, std::slice::from_ref(used)).map(drop)?)
}

/// The copies of other domains' mirrors that the domain `name` takes over with these volumes.
fn from_others(entries: &[Entry], name: &str, volumes: &[Use]) -> Result<Vec<Copy>, No> {
    let is_written = |copy: &Copy| volumes.iter().any(|used| used.id == copy.id && used.access == Access::Write);
    let mut taken = Vec::new();
    for used in volumes.iter().filter(|used| used.access != Access::Read) {
        let Some(entry) = owner(entries, &used.id).filter(|entry| entry.domain != name) else { continue };
        let Some(copy) = entry.record.copy(&used.id) else { continue };
        let others = || entry.record.copies.iter().filter(|other| other.array == copy.array && other.id != copy.id);
        if others().any(|other| !is_written(other) && !other.overwrite) {
            let volume = &used.volume;
            let theirs = &entry.domain;
            return Err(No(format!(
                "{name}: {volume} is one copy in the mirror of {theirs}, and would change without the others; vg-tool \
                 lvchange -aey --accept-stale REASON {volume} gives the other copies up, and \
                 xen-domctl copies --forget {theirs} the whole mirror"
            )));
        }
        if others().any(is_written) {
            taken.push(copy.clone());
        }
    }
    Ok(taken)
}

#[cfg(test)]
mod tests {
    use nines_proto::records::copies::{Record, State};

    use super::*;

    #[test]
    fn another_domain_gets_a_whole_mirror_with_its_record_or_a_half_that_was_given_to_it() {
        let copy = |id: &str, current| Copy { id: id.into(), state: State::in_sync_if(current), ..Copy::default() };
        let record = Record { copies: vec![copy("a", true), copy("b", false)], ..Record::default() };
        let taken = |record: &Record, ids: &[&str], access| {
            let entries = [Entry { domain: "web".into(), revision: 1, record: record.clone() }];
            let used = |id: &&str| Use { id: (*id).into(), access, ..Use::alone("vg/a".parse().unwrap()) };
            from_others(&entries, "www", &ids.iter().map(used).collect::<Vec<_>>()).ok()
        };
        assert_eq!(taken(&record, &["a", "b"], Access::Write), Some(record.copies.clone()));
        assert_eq!(taken(&record, &["a", "b"], Access::WriteShared), None);
        assert_eq!(taken(&record, &["a"], Access::Write), None);
        assert_eq!(taken(&record, &["a"], Access::Read), Some(Vec::new()));
        let given = record.with_only("a", 1, "");
        assert_eq!(
            (taken(&given, &["a"], Access::Write), taken(&given, &["b"], Access::Write)),
            (Some(Vec::new()), None)
        );
    }
}
