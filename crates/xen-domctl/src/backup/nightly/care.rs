//! The nightly upkeep of the restic repository, called its care: a part of the repository is read back to verify it,
//! and expired backups are removed.
//!
//! Both steps need the repository's lock exclusively, so the host that finishes its backups last does them for the
//! whole cluster. They are interrupted when a backup or a restore waits for the lock, and the next run tries again.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use anyhow::Context as _;
use backup_store::catalog::{Catalog, Stored};
use backup_store::keep::Keep;
use backup_store::restic::{Failed, Restic};
use backup_store::settings::Settings;
use nines_cli::{log, now};
use nines_proto::records::{Backup, Repository, keys};

use super::due::is_since;
use super::{Outcome, STATE_FOLDER};
use crate::backup::lock::{Purpose, RepositoryLock};
use crate::backup::work::{CalledOff, Work};
use crate::backup::{lock, records};
use crate::cluster::Cluster;

/// The number of nights that it takes to verify the whole repository.
const PARTS: usize = 28;
/// If check and prune have not finished for this many seconds, they no longer give way to backups. Otherwise a backup that is
/// retried each hour would interrupt every check that takes longer, and the repository would fill up.
const OVERDUE_SECONDS: u64 = 3 * 86_400;
/// This host's own shared lock outlives its connection for a moment.
const LOCK_TIMEOUT: Duration = Duration::from_secs(2);

/// Removes the locks of restic processes that have died.
pub fn unlock(restic: &Restic<'_>) -> anyhow::Result<()> {
    restic.run(&["unlock", "--quiet"]).map(drop).context("restic cannot open the repository")
}

/// Verifies and prunes, unless that is done for the night that began at `night`, or another host uses the repository.
/// Failures are added to `outcome`.
pub(super) fn run(
    work: &Work<'_>,
    restic: &Restic<'_>,
    settings: &Settings,
    night: u64,
    outcome: &mut Outcome,
) -> anyhow::Result<()> {
    let seen: Repository = records::last_seen(work.context, keys::REPOSITORY);
    let is_done_tonight = is_checked(&seen, night) && is_since(seen.pruned, night);
    if is_done_tonight && !outcome.has_saved && outcome.failed.is_empty() {
        return Ok(());
    }

    let record = change(&mut work.context.cluster()?, |record| record.since = record.since.or(Some(now())))?;
    let last_finished = record.damaged.max(record.since).unwrap_or(0).max(record.pruned);
    let purpose =
        if now().saturating_sub(last_finished) < OVERDUE_SECONDS { Purpose::Care } else { Purpose::OverdueCare };
    let Some(locked) = lock::repository(work, purpose, LOCK_TIMEOUT)? else { return Ok(()) };
    unlock(restic)?;

    let cared = Work::run(work.context, |work| {
        work.repository.replace(Some(RepositoryLock::new(locked, purpose)));
        let watch = || work.check();
        let own = Restic::new(settings, &watch)?;
        let mut care = Care { restic: &own, catalog: Catalog::read(&own)?, cluster: work.context.cluster()?, record };
        if !is_checked(&care.record, night) {
            let verified = care.verify();
            end_if_called_off(work, restic)?;
            outcome.add("the verification", verified);
        }
        // Do not prune a damaged repository: that could remove its only intact backup.
        if care.record.damaged.is_none() {
            let pruned = care.prune(outcome);
            end_if_called_off(work, restic)?;
            outcome.add("the removal of old backups", pruned);
        }
        Ok(())
    });
    match cared {
        Err(error) if error.is::<CalledOff>() => work.check(),
        cared => cared,
    }
}

/// Whether a part of the repository was read back in this night, with any result.
fn is_checked(record: &Repository, night: u64) -> bool {
    record.checked.iter().chain(&record.damaged).any(|time| is_since(*time, night))
}

/// Fails if the care was interrupted, so that restic's resulting error is not counted as a failure. Also removes the
/// lock that the killed restic has left in the repository.
fn end_if_called_off(work: &Work<'_>, restic: &Restic<'_>) -> anyhow::Result<()> {
    let checked = work.check();
    if checked.is_err() {
        let _ = unlock(restic);
    }
    checked
}

/// Edits the cluster's record of the repository.
fn change(cluster: &mut Cluster, edit: impl Fn(&mut Repository)) -> anyhow::Result<Repository> {
    records::change(cluster, keys::REPOSITORY, edit)
}

struct Care<'a> {
    restic: &'a Restic<'a>,
    catalog: Catalog,
    cluster: Cluster,
    record: Repository,
}

impl Care<'_> {
    /// Reads the part that has waited longest. A damaged part is read again each night until it is repaired.
    fn verify(&mut self) -> anyhow::Result<()> {
        let began = now();
        let mut checked = self.record.checked.clone();
        checked.resize(PARTS, 0);
        // A time in the future comes from a wrong clock.
        for time in checked.iter_mut().filter(|time| **time > began) {
            *time = 0;
        }
        let part = (0..PARTS).min_by_key(|part| checked[*part]).unwrap_or(0);

        // restic makes itself an empty cache for this, by default in /tmp, which may be domain 0's memory.
        let subset = format!("--read-data-subset={}/{PARTS}", part + 1);
        if let Err(error) = self.restic.run(&["check", "--quiet", "--cache-dir", STATE_FOLDER, &subset]) {
            if !error.downcast_ref().is_some_and(|failed: &Failed| failed.is_damaged) {
                return Err(error);
            }
            self.record = change(&mut self.cluster, |it| it.damaged = Some(began))?;
            return Err(error.context("the repository is damaged: see domu-backup(8)"));
        }
        checked[part] = began;
        self.record = change(&mut self.cluster, |record| {
            record.checked.clone_from(&checked);
            record.damaged = None;
        })?;

        let all_since = checked.iter().copied().min().unwrap_or(0);
        for (name, backup) in records::all(&mut self.cluster)? {
            if backup.since.is_some_and(|since| since <= all_since)
                && self.catalog.of_guest(&backup.guest).next().is_some()
            {
                let note = |it: &mut Backup| it.verified = it.verified.max(Some(all_since));
                records::change(&mut self.cluster, &keys::backup(&name), note)?;
            }
        }
        Ok(())
    }

    /// Removes the nightly backups that have expired, each by the KEEP setting of its guest.
    fn prune(&mut self, outcome: &mut Outcome) -> anyhow::Result<()> {
        // The hosts' own files have no guest, and the policy without a domain. A removed guest has no record.
        let guests = records::all(&mut self.cluster)?
            .into_iter()
            .filter(|(_, it)| it.expected.is_some() && !it.guest.is_empty());
        let common = Settings::read("")?.keep().context("no old backup is removed")?;
        let mut policies = BTreeMap::<Keep, _>::from([(common.clone(), BTreeSet::from([None]))]);
        for (name, backup) in guests {
            match Settings::read(&name).and_then(|settings| settings.keep()) {
                Ok(keep) => {
                    policies.entry(keep).or_default().insert(Some((backup.guest, name)));
                }
                Err(error) => outcome.add(&format!("the removal of old backups of {name}"), Err(error)),
            }
        }
        if outcome.is_full && self.catalog.all.iter().any(|it| it.cluster().is_none()) {
            log(format_args!("backups of version 0.3.0 take room, and do not expire: see domu-backup(8)"));
        }

        let mut expired = Vec::new();
        for (keep, guests) in &policies {
            let all = keep.expired(self.restic, &self.catalog, &self.record.cluster)?;
            // Under its former name a guest may have had a longer policy.
            let owner = |it: &Stored| {
                let guest = it.guest()?.to_owned();
                Some((guest, it.name().unwrap_or_default().to_owned()))
            };
            expired.extend(all.into_iter().filter(|it| guests.contains(&owner(it))).map(|it| it.id));
        }
        for ids in expired.chunks(1000) {
            self.restic.run(&[&["forget".into(), "--quiet".into()], ids].concat())?;
        }

        if !expired.is_empty() || (outcome.is_full && !common.is_all()) {
            // A full disk has no room to repack in, until the packs that nothing needs are gone.
            if !outcome.failed.is_empty() {
                self.restic.run(&["prune", "--quiet", "--max-repack-size=0"])?;
            }
            self.restic.run(&[&["prune".into(), "--quiet".into()], &common.pruning[..]].concat())?;
        }
        change(&mut self.cluster, |it| it.pruned = now()).map(drop)
    }
}
