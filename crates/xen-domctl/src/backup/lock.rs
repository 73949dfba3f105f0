//! The cluster lock `B_NAME`, which a backup holds. It lets only one host back a domain up at a time.
//!
//! A backup's snapshots tie the domain's volumes to their host, so the backup has to give way to a move or a stop. A
//! command on any host calls the backup off by waiting for its lock. It gets the lock when the backup has cleaned up.

use std::fs::File;
use std::os::fd::AsFd;
use std::sync::mpsc::{self, RecvTimeoutError, TryRecvError};
use std::thread::{self, sleep};
use std::time::Duration;

use nines_cli::{No, clean, log};
use nines_proto::ctl::{ErrorKind, LockHolder, Mode, Whose};
use nines_sys::poll::Polling;
use nix::fcntl::{Flock, FlockArg};
use xen_host::notes::RunDir;

use super::work::Work;
use crate::cluster::Cluster;
use crate::context::Context;
use crate::names::resolve_domain;

const PREFIX: &str = "B_";
/// How often a backup checks whether a command waits for its lock.
pub const LOCK_POLL_INTERVAL: Duration = Duration::from_millis(500);
/// How long a command waits for a backup to clean up, in milliseconds.
const CLEAN_UP_TIMEOUT_MS: u64 = 60_000;
/// How long a request waits, in milliseconds, so that the lock's holder sees it at one of its checks.
const VISIBLE_WAIT_MS: u64 = 1500;
/// How long a finished backup waits until its lock is free.
const RELEASE_TIMEOUT: Duration = Duration::from_secs(5);

/// restic prunes and checks only while no host writes to the repository, and version 0.14 cannot wait for that.
const REPOSITORY: &str = "domu-backup";

/// Who asks for one of the locks in this file. Other hosts learn that from the lock's note, so the notes must not be
/// reworded.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Requester {
    /// A backup that a person has ordered, for its domain's lock.
    Backup,
    /// A backup of `domu-backup --all`, for its domain's lock.
    NightlyBackup,
    /// A backup or the repository's care, for the repository's lock.
    RepositoryWriter,
    /// A restore, for the repository's lock.
    Restore,
}

impl Requester {
    fn note(self) -> &'static str {
        match self {
            Self::Backup => "backup",
            Self::NightlyBackup => "nightly backup",
            Self::RepositoryWriter => "domu-backup",
            Self::Restore => "domu-restore",
        }
    }

    /// Who holds a lock, or waits for it. `None`: it is another command.
    pub fn of(holder: &LockHolder) -> Option<Self> {
        let all = [Self::Backup, Self::NightlyBackup, Self::RepositoryWriter, Self::Restore];
        all.into_iter().find(|requester| requester.note() == holder.note)
    }
}

/// The locks of one domain's backup: the cluster lock, and a file lock on this host.
pub struct Lock {
    name: String,
    cluster: Cluster,
    /// Without quorum the cluster lock is not taken, and only this lock keeps a second backup away.
    _local: Flock<File>,
}

impl Lock {
    /// Gives the locks to `work`, which keeps them until its last step is undone.
    pub fn take(work: &Work<'_>, name: &str, is_nightly: bool) -> anyhow::Result<()> {
        let mut cluster = work.context.cluster()?;
        // A command that is at work on the domain has not seen this backup, and would not call it off.
        let (run, _, _guard) = work.context.guard_without_cleanup(name)?;
        take(&mut cluster, name, is_nightly)?;
        let file = File::create(run.hidden(&format!("{name}.backup")))?;
        let local = Flock::lock(file, FlockArg::LockExclusiveNonblock).map_err(|_| busy_error(name))?;
        work.undo.hold(&[cluster.client.as_fd(), local.as_fd()])?;
        work.lock.replace(Some(Self { name: name.into(), cluster, _local: local }));
        Ok(())
    }

    /// Runs `undo`, and then frees the locks. A connection that breaks meanwhile is closed at once, because a restarted
    /// cluster-join would let `undo` wait for that, and then kill this process and its guardian.
    pub fn release_after<T>(self, undo: impl FnOnce() -> T) -> T {
        let resource = resource(&self.name);
        let mut client = self.cluster.client;
        thread::scope(|scope| {
            let (_undoing, undone) = mpsc::channel::<()>();
            scope.spawn(move || {
                while undone.recv_timeout(LOCK_POLL_INTERVAL) == Err(RecvTimeoutError::Timeout) {
                    let is_broken = client.locks().is_err();
                    if is_broken {
                        break;
                    }
                }
                // Closing also frees the lock, but later: the user's next command would call a finished backup off.
                if undone.try_recv() == Err(TryRecvError::Disconnected) {
                    let _ = client.unlock_as(Whose::Connection, &resource, None, Some(RELEASE_TIMEOUT));
                }
            });
            undo()
        })
    }

    /// A message, if the backup has to give way.
    pub fn reason_to_end(&mut self) -> Option<String> {
        let why = match self.cluster.client.locks() {
            Err(error) => error.with_causes(),
            Ok(locks) => {
                let own = locks.iter().find(|lock| lock.resource == resource(&self.name))?;
                let waiter = own.waiting.first()?;
                format!("{} is waiting on the host {}", waiter.note, waiter.node)
            }
        };
        Some(format!("{}: its backup is called off: {}", self.name, clean(&why)))
    }
}

/// Why a command takes the repository's lock. Backups and restores share the lock. The repository's care, which is
/// `restic check` and `restic prune`, takes it exclusively.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Purpose {
    Backup,
    Restore,
    /// Verifying and pruning. This gives way to any backup or restore that waits.
    Care,
    /// As `Care`, but it has been put off for so long that it gives way only to restores.
    OverdueCare,
}

impl Purpose {
    fn is_care(self) -> bool {
        matches!(self, Self::Care | Self::OverdueCare)
    }
}

/// The cluster lock of the restic repository, which lasts as long as its connection.
pub struct RepositoryLock {
    /// `None`: the connection has broken.
    cluster: Option<Cluster>,
    purpose: Purpose,
}

impl RepositoryLock {
    pub fn new(cluster: Cluster, purpose: Purpose) -> Self {
        Self { cluster: Some(cluster), purpose }
    }

    /// A message, if the care has to give way. A restore goes on without a lock that it has lost. But it closes the
    /// connection, because a restarted cluster-join kills whoever keeps one.
    pub fn reason_to_end(&mut self) -> Option<String> {
        let why = match self.cluster.as_mut()?.client.locks() {
            Err(error) => {
                self.cluster = None;
                error.with_causes()
            }
            Ok(locks) => {
                let own = locks.iter().find(|lock| lock.resource == REPOSITORY)?;
                let waiter = own.waiting.iter().find(|waiter| {
                    self.purpose == Purpose::Care || Requester::of(waiter) == Some(Requester::Restore)
                })?;
                format!("a backup or a restore is waiting on the host {}", waiter.node)
            }
        };
        if !self.purpose.is_care() {
            return None;
        }
        Some(format!("pruning and verifying the repository is postponed: {}", clean(&why)))
    }
}

/// Takes the repository's lock for the returned connection. `None`: it was not free within `limit`. Only a request for the
/// shared lock waits where the holder can see it.
pub fn repository(work: &Work<'_>, purpose: Purpose, limit: Duration) -> anyhow::Result<Option<Cluster>> {
    let (mode, wait_ms) = if purpose.is_care() { (Mode::Ex, 0) } else { (Mode::Pr, VISIBLE_WAIT_MS) };
    let requester = if purpose == Purpose::Restore { Requester::Restore } else { Requester::RepositoryWriter };
    let mut cluster = work.context.cluster()?;
    let polling = Polling::new(limit, LOCK_POLL_INTERVAL);
    while !try_lock(&mut cluster, REPOSITORY, mode, wait_ms, requester)? {
        work.check()?;
        if !polling.again() {
            return Ok(None);
        }
    }
    Ok(Some(cluster))
}

fn try_lock(
    cluster: &mut Cluster,
    resource: &str,
    mode: Mode,
    wait_ms: u64,
    requester: Requester,
) -> anyhow::Result<bool> {
    match cluster.client.lock(resource, mode, Some(wait_ms), requester.note()) {
        Err(error) if error.refusal().is_some_and(|it| matches!(it.kind, ErrorKind::Busy | ErrorKind::Timeout)) => {
            Ok(false)
        }
        Err(error) => Err(error.into()),
        Ok(_) => Ok(true),
    }
}

fn take(cluster: &mut Cluster, name: &str, is_nightly: bool) -> anyhow::Result<()> {
    // Volumes that are not clustered can be backed up without quorum.
    if !cluster.client.status()?.quorate {
        return Ok(());
    }
    // A killed backup's lock outlives it for a moment. A request that waits would call a backup off.
    let requester = if is_nightly { Requester::NightlyBackup } else { Requester::Backup };
    for _ in 0..4 {
        if try_lock(cluster, &resource(name), Mode::Ex, 0, requester)? {
            return Ok(());
        }
        sleep(LOCK_POLL_INTERVAL);
    }
    Err(busy_error(name).into())
}

fn busy_error(name: &str) -> No {
    No(format!("{name}: another backup of it is being made"))
}

/// The tag of the snapshots that a backup of the domain `name` reads.
pub fn tag(name: &str) -> String {
    format!("domu-backup.{name}")
}

fn resource(name: &str) -> String {
    format!("{PREFIX}{name}")
}

/// Calls off the backups that `is_in_the_way` selects by their domain and holder, and waits for their end. Errors are
/// only logged: the command `verb` may work without cluster-join or quorum, and fails by itself if a snapshot stays.
pub fn call_off_if(context: &Context, verb: &str, is_in_the_way: impl Fn(&str, &LockHolder) -> bool) {
    let Ok(mut cluster) = context.cluster() else { return };
    for lock in cluster.client.locks().unwrap_or_default() {
        let Some(name) = lock.resource.strip_prefix(PREFIX) else { continue };
        if lock.granted.iter().any(|holder| holder.mode == Mode::Ex && is_in_the_way(name, holder)) {
            log(format_args!("{}: calling its backup off, because it would hold up xen-domctl {verb}", clean(name)));
            let note = format!("xen-domctl {verb}");
            if let Err(error) = cluster.client.lock(&lock.resource, Mode::Pr, Some(CLEAN_UP_TIMEOUT_MS), &note) {
                log(format_args!("{}: cannot call its backup off: {}", clean(name), error.with_causes()));
            }
        }
    }
}

/// Calls off the backup of a domain that is on this host. The caller must not have the domain's guard, which the backup
/// may need to unpause the domain.
pub fn call_off(context: &Context, verb: &str, typed: &str) {
    call_off_if(context, verb, |name, _| {
        resolve_domain(&RunDir::from_env(), &context.xl, typed).is_ok_and(|called| called == name)
            && context.cluster().is_ok_and(|mut cluster| cluster.require_ours(name).is_ok())
    });
}

/// A keeper's start calls any backup off. A person's start calls off only the nightly backup of a stopped domain.
pub fn call_off_for_start(context: &Context, domain: &str) {
    let is_stopped = || context.cluster().is_ok_and(|mut cluster| matches!(cluster.holder(domain), Ok(None)));
    call_off_if(context, "create", |name, holder| {
        let is_nightly = Requester::of(holder) == Some(Requester::NightlyBackup);
        name == domain && (context.is_for_keeper || (is_nightly && is_stopped()))
    });
}

/// Calls off the domain's backup on any host, and removes the snapshots of a backup whose host has lost its power.
pub fn clear_away(context: &Context, verb: &str, domain: &str) -> anyhow::Result<()> {
    call_off_if(context, verb, |name, _| name == domain);
    remove_leftovers(context, domain).map(drop)
}

/// A domain fails over with the snapshots of an interrupted backup, but it can neither move nor grow with them.
/// Returns whether there were any.
pub fn remove_leftovers(context: &Context, domain: &str) -> anyhow::Result<bool> {
    crate::making::remove_tagged(context, &tag(domain))
}
