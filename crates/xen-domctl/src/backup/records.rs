//! Reads and writes the cluster's keys about backups: one for each domain, and one for the repository. They have the
//! time of the last backup, and random ids for the cluster and for each guest. The ids tell backups apart where names
//! are equal or have changed.

use std::collections::BTreeMap;

use backup_store::catalog::Owner;
use nines_cli::{log, now};
use nines_proto::records::{Backup, LastBackup, Repository, keys};
use serde::Serialize;
use serde::de::DeserializeOwned;

use super::random_id;
use crate::cluster::Cluster;
use crate::context::Context;

/// The record of each domain, by its name.
pub fn all(cluster: &mut Cluster) -> anyhow::Result<BTreeMap<String, Backup>> {
    let (_revision, entries) = cluster.client.current_keys(keys::BACKUPS)?;
    Ok(Backup::all(&entries))
}

/// The record as this host has last seen it. It is empty on a machine without a cluster.
pub fn last_seen<T: DeserializeOwned + Default>(context: &Context, key: &str) -> T {
    let Ok(mut cluster) = context.cluster() else { return T::default() };
    let Ok(Some(entry)) = cluster.last_seen_key(key) else { return T::default() };
    serde_json::from_str(&entry.value).unwrap_or_default()
}

/// Edits a record, and returns the result. An empty record is deleted.
pub fn change<T>(cluster: &mut Cluster, key: &str, edit: impl Fn(&mut T)) -> anyhow::Result<T>
where
    T: Serialize + DeserializeOwned + Default + Clone + PartialEq,
{
    loop {
        let entry = cluster.current_key(key)?;
        let former: T = entry.as_ref().and_then(|entry| serde_json::from_str(&entry.value).ok()).unwrap_or_default();
        let mut record = former.clone();
        edit(&mut record);
        if record == former {
            return Ok(record);
        }

        let value = if record == T::default() { None } else { Some(serde_json::to_string(&record)?) };
        if cluster.replace(key.into(), value, entry.map_or(0, |entry| entry.revision))? {
            return Ok(record);
        }
    }
}

/// As [`change`]. Local volumes can be backed up without quorum, and then the result is not stored.
fn change_if_quorate<T>(context: &Context, key: &str, edit: impl Fn(&mut T)) -> anyhow::Result<T>
where
    T: Serialize + DeserializeOwned + Default + Clone + PartialEq,
{
    let mut cluster = context.cluster()?;
    if cluster.client.status()?.quorate {
        return change(&mut cluster, key, edit);
    }
    let mut record = last_seen(context, key);
    edit(&mut record);
    Ok(record)
}

/// This cluster's name and id, with which its backups are tagged. The id is created at the first call.
pub fn owner(context: &Context) -> anyhow::Result<Owner> {
    let new = random_id()?;
    let Repository { cluster: id, .. } = change_if_quorate(context, keys::REPOSITORY, |record: &mut Repository| {
        if record.cluster.is_empty() {
            record.cluster.clone_from(&new);
        }
    })?;
    let name = context.cluster()?.client.status()?.cluster;
    Ok(Owner { name, id })
}

/// The record of the guest that has the volumes with these ids. A new guest of an old name gets a new id.
pub fn identify(context: &Context, name: &str, volumes: &[String]) -> anyhow::Result<Backup> {
    let new = random_id()?;
    change_if_quorate(context, &keys::backup(name), |record: &mut Backup| {
        if record.guest.is_empty() || !volumes.iter().any(|id| record.volumes.contains(id)) {
            record.guest.clone_from(&new);
            record.since = Some(now());
            record.verified = None;
            record.suspect = None;
        }
        record.volumes = volumes.into();
    })
}

/// Records a complete backup that began at `time`. One in restic has a `serial` number.
pub fn note_backup(context: &Context, name: &str, time: u64, serial: Option<u32>, is_nightly: bool) {
    let note = |record: &mut Backup| {
        record.time = Some(time);
        if is_nightly {
            record.nightly = Some(time);
        }
        if let Some(serial) = serial {
            record.restic = Some(LastBackup { time, serial });
        }
    };
    let cluster = context.cluster().map_err(Into::into);
    let noted = cluster.and_then(|mut cluster| change(&mut cluster, &keys::backup(name), note));
    if let Err(error) = noted {
        log(format_args!("{name}: is backed up, but the cluster has no record of that: {error:#}"));
    }
}
