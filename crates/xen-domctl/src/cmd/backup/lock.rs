//! The cluster lock `B_NAME`, which a backup holds. It lets only one host back a domain up at a time.
//!
//! A backup's snapshots tie the domain's volumes to their host, so the backup has to give way to a move or a stop. A
//! command on any host calls the backup off by waiting for its lock. It gets the lock when the backup has cleaned up.

use std::io::{self, Write};
use std::os::fd::AsFd;
use std::thread::sleep;
use std::time::{Duration, Instant};

use nines_cli::{Exit, No, clean, log};
use nines_proto::ctl::{ErrorKind, LockHolder, Mode};
use nines_sys::poll::poll_until;
use nix::poll::{PollFd, PollFlags};
use nix::sys::signal::{Signal, kill};
use nix::unistd::{Pid, getppid};
use xen_host::notes::RunDir;

use super::nightly;
use crate::args::Command;
use crate::cluster::Cluster;
use crate::context::Context;
use crate::names::called;

const PREFIX: &str = "B_";
/// The lock's note for a backup of `domu-backup --all`.
pub const NIGHTLY: &str = "nightly backup";
/// How often a backup looks whether a command waits for its lock.
const LOOK: Duration = Duration::from_millis(500);
/// How long a command waits for a backup to clean up, in milliseconds.
const CLEAN_UP_MS: u64 = 60_000;

/// `xen-domctl backup-lock`: prints `locked`, and keeps the lock until standard input is readable. `script` is the
/// parent, which gets SIGTERM when the backup is called off. If `night` is given and the domain needs no backup from
/// this host for that night any more, prints `needless` instead.
pub fn hold(context: &Context, name: &str, script: Pid, night: Option<u64>) -> anyhow::Result<Exit> {
    let (mut cluster, mut out) = (context.cluster()?, nines_cli::stdout());
    // A command that is at work on the domain has not seen this backup, and would not call it off.
    let locked = context.guard_as_it_is(name).and_then(|_guard| take(&mut cluster, name, night.is_some()));
    if let Some(night) = night {
        let is_busy = locked.as_ref().is_err_and(|error| error.is::<No>());
        if is_busy || !nightly::due(&mut cluster, night)?.iter().any(|due| due == name) {
            writeln!(out, "needless")?;
            return Ok(Exit::Ok);
        }
    }
    locked?;
    writeln!(out, "locked")?;
    out.flush()?;
    while !has_ended(Some(Instant::now() + LOOK))? {
        let Some(why) = reason_to_end(&mut cluster, name) else { continue };
        log(format_args!("{name}: its backup is called off: {}", clean(&why)));
        if getppid() == script {
            // The script may have been stopped with Ctrl-Z. If it has just ended, there is nothing to do.
            let _ = kill(script, Signal::SIGTERM).and_then(|()| kill(script, Signal::SIGCONT));
        }
        has_ended(None)?;
    }
    Ok(Exit::Ok)
}

fn take(cluster: &mut Cluster, name: &str, is_nightly: bool) -> anyhow::Result<()> {
    // Volumes that are not clustered can be backed up without quorum.
    if !cluster.client.status()?.quorate {
        return Ok(());
    }
    // The previous backup's lock outlives its script for a moment. A request that waits would call a backup off.
    for _ in 0..4 {
        match cluster.client.lock(&resource(name), Mode::Ex, Some(0), if is_nightly { NIGHTLY } else { "backup" }) {
            Err(error) if error.refusal().is_some_and(|refusal| refusal.kind == ErrorKind::Busy) => sleep(LOOK),
            taken => return Ok(taken.map(drop)?),
        }
    }
    Err(No(format!("{name}: another backup of it is being made")).into())
}

/// Waits until the script or its rollback writes a line, or both have ended.
fn has_ended(deadline: Option<Instant>) -> io::Result<bool> {
    poll_until(&mut [PollFd::new(io::stdin().as_fd(), PollFlags::POLLIN)], deadline)
}

fn reason_to_end(cluster: &mut Cluster, name: &str) -> Option<String> {
    match cluster.client.locks() {
        Err(error) => Some(error.with_causes()),
        Ok(locks) => {
            let waiter = locks.iter().find(|lock| lock.resource == resource(name))?.waiting.first()?;
            Some(format!("{} waits on {}", waiter.note, waiter.node))
        }
    }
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
            log(format_args!("{}: calling its backup off", clean(name)));
            let note = format!("xen-domctl {verb}");
            if let Err(error) = cluster.client.lock(&lock.resource, Mode::Pr, Some(CLEAN_UP_MS), &note) {
                log(format_args!("{}: its backup goes on: {}", clean(name), error.with_causes()));
            }
        }
    }
}

/// Calls off the backup of a domain that is on this host. The caller must not have the domain's guard, which the backup
/// may need to unpause the domain.
pub fn call_off(context: &Context, verb: &str, typed: &str) {
    call_off_if(context, verb, |name, _| {
        called(&RunDir::from_env(), &context.xl, typed).is_ok_and(|called| called == name)
            && context.cluster().is_ok_and(|mut cluster| cluster.require_ours(name).is_ok())
    });
}

/// Calls off a backup that is in the command's way. Commands that may find nothing to do call it off later, by themselves.
pub fn make_way(context: &Context, command: &Command) {
    let (verb, domain) = match command {
        Command::Shutdown { domain, .. } => ("shutdown", domain),
        Command::Destroy { domain, .. } => ("destroy", domain),
        Command::PutAway { domain, .. } => ("put-away", domain),
        Command::Save { domain, .. } => ("save", domain),
        Command::Rename { domain, .. } => ("rename", domain),
        Command::BlockDetach { domain, .. } => ("block-detach", domain),
        _ => return,
    };
    call_off(context, verb, domain);
}

/// A keeper's start calls any backup off. A person's start calls off only the nightly backup of a stopped domain.
pub fn call_off_for_start(context: &Context, domain: &str) {
    let is_stopped = || context.cluster().is_ok_and(|mut cluster| matches!(cluster.holder(domain), Ok(None)));
    call_off_if(context, "create", |name, holder| {
        name == domain && (context.kept || holder.note == NIGHTLY && is_stopped())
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
    let leftovers = context.vg_tool.tagged(&super::tag(domain))?;
    if !leftovers.is_empty() {
        context.vg_tool.change("lvremove", &["--force"], &leftovers)?;
    }
    Ok(!leftovers.is_empty())
}
