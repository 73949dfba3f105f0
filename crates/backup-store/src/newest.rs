//! Finds the newest backup of a domain's name, for a restore. The serial numbers decide. But they can mislead: two
//! repositories may have been merged, and a snapshot can be damaged or missing. So the backups' times and the cluster's
//! record are checked too, and each contradiction is an [`Objection`].

use std::collections::BTreeSet;

use anyhow::{bail, ensure};
use nines_cli::{No, clean, log, now};
use nines_proto::ctl::utc;
use nines_proto::records::Backup;

use crate::catalog::{Catalog, Stored};

/// Why a backup may not be the newest one of its name.
#[derive(Debug, PartialEq, Eq)]
pub enum Objection<'a> {
    /// This one has a later time.
    Later(&'a Stored),
    /// The cluster knows of a backup that began at this time.
    Recorded(u64),
    /// The snapshot with this id may be a later backup.
    Unreadable(&'a str),
}

impl std::fmt::Display for Objection<'_> {
    fn fmt(&self, out: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Self::Later(it) if it.cluster().is_none() => {
                write!(out, "the backup {} has a later time, but may be another cluster's", it.label())
            }
            Self::Later(it) => write!(out, "the backup {} has a later time, but no higher serial number", it.label()),
            Self::Recorded(time) => write!(out, "the cluster has recorded a later backup, made at {}", utc(*time)),
            Self::Unreadable(id) => {
                write!(out, "restic cannot read the snapshot {id}, which may be a later backup; ")?;
                write!(out, "if it is lost for good, move snapshots/{id}* out of the repository")
            }
        }
    }
}

/// Whether the backup's time is more than a day ahead, so that its clock must have been wrong.
fn is_of_the_future(backup: &Stored) -> bool {
    backup.seconds() > now() + 86_400
}

impl Catalog {
    /// Finds NAME@ID, or the last backup of NAME or of the guest with that id. Backups of the cluster with the id `own` go
    /// before those of others.
    ///
    /// # Errors
    /// [`No`]: there is none, or the name is ambiguous.
    pub fn find(&self, wanted: &str, own: Option<&str>) -> anyhow::Result<&Stored> {
        let named: Vec<_> = self
            .all
            .iter()
            .filter(|it| {
                it.name().is_some_and(|name| name == wanted || it.label() == wanted || it.guest() == Some(wanted))
            })
            .collect();
        ensure!(!named.is_empty(), No("restic has no such backup: see domu-restore --list".into()));
        if let Some(ours) = named.iter().rfind(|it| own.is_some() && it.cluster() == own) {
            return Ok(ours);
        }
        let ids: BTreeSet<_> = named.iter().filter_map(|it| it.cluster()).collect();
        if ids.len() > 1 || named.iter().any(|it| it.hostname != named[0].hostname) {
            bail!(No(format!(
                "several clusters have backups of that name: name one of the backups that domu-restore --list {wanted} shows"
            )));
        }
        Ok(named.iter().max_by_key(|it| (it.serial(), !is_of_the_future(it))).unwrap_or(&named[0]))
    }

    /// What speaks against `last` as the newest backup of `wanted`. `began` is the time in its table of contents, which the
    /// cluster's `record` has too. An empty record objects to nothing.
    #[must_use]
    pub fn objections(&self, wanted: &str, last: &Stored, began: u64, record: &Backup) -> Vec<Objection<'_>> {
        let is_meant = |name: Option<&str>, guest: Option<&str>| {
            name == Some(wanted) || (guest.is_some() && guest == last.guest())
        };
        // Backups in the format of 0.3.0 have no cluster's id, and the serial number 0.
        let is_of_same_cluster = |backup: &Stored| match backup.cluster() {
            Some(id) => Some(id) == last.cluster(),
            None => backup.hostname == last.hostname,
        };
        let is_rival = |it: &&Stored| {
            let is_later_only_by_clock = it.serial() <= last.serial() && it.seconds() > last.seconds();
            is_of_same_cluster(it) && is_meant(it.name(), it.guest()) && is_later_only_by_clock
        };
        let (future, later): (Vec<_>, Vec<_>) =
            self.all.iter().filter(is_rival).partition(|it| is_of_the_future(it) && !is_of_the_future(last));
        if let Some(it) = future.last() {
            log(format_args!(
                "the backup {} is ignored, because its time {} is in the future",
                it.label(),
                clean(&it.short_time())
            ));
        }

        // Without the record, a host's backup tells which one was the last. Otherwise one rotten snapshot would stop the
        // restores of all guests.
        let is_named_as_last = record.time.is_none() && last.id.get(..8).is_some_and(|id| self.witnessed(id).is_some());
        // The record lacks a backup that ended without a majority, so it decides only about unknown snapshots.
        let mut unreadable = Vec::new();
        for id in &self.unreadable {
            let may_be_later = match self.witnessed(id) {
                Some((serial, guest, name)) => serial >= last.serial() && is_meant(Some(name), Some(guest)),
                None if is_named_as_last => {
                    log(format_args!(
                        "restic cannot read the snapshot {id}; it is ignored, because a backup of a host names {} as the newest",
                        last.label()
                    ));
                    false
                }
                None => record.time != Some(began),
            };
            if may_be_later {
                unreadable.push(Objection::Unreadable(id));
            }
        }

        let later = later.into_iter().max_by_key(|it| it.seconds()).map(Objection::Later);
        let recorded = record.last_in_restic().filter(|time| *time > began).map(Objection::Recorded);
        later.into_iter().chain(recorded).chain(unreadable).collect()
    }

    /// An option for `restic backup`, which tags a host's backup with the id, the serial number and the name of this
    /// guest's last backup. If that one becomes unreadable and the cluster's record is lost too, the tag still tells
    /// whose it was. So only this guest is in doubt. `None`: the guest has no backup.
    #[must_use]
    pub fn witness(&self, guest: &str) -> Option<String> {
        let last = self.of_guest(guest).next_back()?;
        let name = last.name()?;
        Some(format!("--tag=last={:.8}:{}:{guest}:{name}", last.id, last.serial()))
    }

    /// What a tag from [`Self::witness`] says about the snapshot with this short id: its serial number, guest and name.
    fn witnessed(&self, id: &str) -> Option<(u32, &str, &str)> {
        self.all.iter().flat_map(|it| it.values("last")).find_map(|value| {
            let mut fields = value.strip_prefix(id)?.strip_prefix(':')?.split(':');
            let serial: u32 = fields.next()?.parse().ok()?;
            let guest = fields.next()?;
            let name = fields.next()?;
            Some((serial, guest, name))
        })
    }
}
