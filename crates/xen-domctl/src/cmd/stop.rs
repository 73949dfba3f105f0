//! `xen-domctl shutdown`, `destroy` and `release`, and the cleanup that xen-keeper orders after a domain has ended by
//! itself. Each ends the domain, deactivates its volumes and frees its lock, in that order.

use std::os::fd::AsFd;
use std::time::{Duration, Instant};

use anyhow::Context as _;
use nines_cli::{Exit, No, log};
use nines_proto::records::history::Happening;
use nines_proto::records::{Reason, Wanted};
use xen_host::identity::Identity;
use xen_host::memory::allowance;
use xen_host::monitor;
use xen_host::notes::RunDir;
use xen_host::row::Row;

use crate::cluster::Cluster;
use crate::context::Context;
use crate::gates::abandon::while_failing_waiting_io;
use crate::running::free_volumes;
use crate::{enrolled, unfinished, whereabouts};

/// How long xl's monitor process may take to remove a domain that has shut down. libxl gives a device 10 s to close,
/// and 40 s to each of its scripts, of which an HVM guest's NIC has two.
const TEARDOWN_TIMEOUT: Duration = Duration::from_secs(100);

/// Shuts a domain down. With `again`, an enrolled domain is not marked as stopped; [`destroy`] does the same.
pub fn shutdown(context: &Context, name: &str, limit: Duration, again: bool) -> anyhow::Result<Exit> {
    let (run, name, _guard) = context.guard(name)?;
    if let Some(saved) = context.cluster()?.last_seen_saved(&name) {
        return Err(No(format!("{name}: is {}, and xen-domctl destroy discards that saved state", saved.told())).into());
    }
    let command = if again { None } else { Some("shutdown") };
    let is_saved = false;
    stop(context, &run, &name, command, is_saved, |cluster, identity| {
        if again && let Err(error) = cluster.expect_end(&identity.name) {
            log(format_args!(
                "{name}: cannot tell the cluster to restart it, so if its shutdown takes longer than this command, the guest stays off: {error:#}"
            ));
        }
        enrolled::stopping(cluster, &identity.name, command, || ask(context, identity, limit))
    })
}

/// Asks the guest to shut down, and waits until the domain is gone.
fn ask(context: &Context, identity: &Identity, limit: Duration) -> anyhow::Result<()> {
    let name = &identity.name;
    let Some(row) = context.xl.find(identity)?.into_iter().next() else { return Ok(()) };
    if row.is_half_moved() {
        return Err(No(format!(
            "{name}: is the leftover of a migration that broke: {}",
            whereabouts::describe_row(name, &row)
        ))
        .into());
    }

    let started = Instant::now();
    if let Err(error) = context.xl.ask_guest("shutdown", row.id, limit, context.signals.as_fd()) {
        // xl's failure does not matter if the domain has ended meanwhile.
        if let Some(row) = context.xl.find(identity)?.first() {
            let seconds = started.elapsed().as_secs();
            let seen = whereabouts::describe_row(name, row);
            let end = if whereabouts::Condition::of(row).needs_destroy() { "" } else { "; xen-domctl destroy ends it" };
            return Err(error.context(format!("{name}: has not shut down after {seconds} s: {seen}{end}")));
        }
    }

    // The guest is off already, so a signal comes too late to call the shutdown off.
    let left = await_removal(context, &identity.seen_as(&row), &row, || false)?;
    match left.first() {
        None => Ok(()),
        Some(_) if left.iter().any(|left| left.id == row.id) => context.xl.destroy(identity),
        Some(row) => {
            Err(No(format!("{name}: has rebooted instead of shutting down: {}", whereabouts::describe_row(name, row)))
                .into())
        }
    }
}

/// Waits while xl's monitor process removes a domain that has shut down: a second xl would take the devices away under its
/// scripts. Returns the copies that are left.
pub fn await_removal(
    context: &Context,
    identity: &Identity,
    ended: &Row,
    gives_up: impl Fn() -> bool,
) -> anyhow::Result<Vec<Row>> {
    context.xl.wait(identity, TEARDOWN_TIMEOUT + allowance(ended.memory), |rows| {
        let is_gone = rows.iter().all(|row| row.id != ended.id);
        Ok(is_gone || gives_up() || monitor::of(&identity.name)?.is_none())
    })
}

pub fn destroy(context: &Context, name: &str, again: bool) -> anyhow::Result<Exit> {
    let (run, name, guard) = context.guard_without_cleanup(name)?;
    unfinished::abandon(context, &run, &name, &guard)?;
    let mut cluster = context.cluster()?;
    // This lookup needs no quorum, so a running domain can be destroyed without quorum.
    let is_saved = cluster.last_seen_saved(&name).is_some();
    if is_saved {
        cluster.take_saved(&name)?;
        cluster.discard_saved(&name)?;
    }
    let command = if again { None } else { Some("destroy") };
    stop(context, &run, &name, command, is_saved, |cluster, identity| {
        let destroy = || enrolled::stopping(cluster, &identity.name, command, || context.xl.destroy(identity));
        while_failing_waiting_io(context, identity, destroy)
    })
}

/// Frees the volumes and the lock of a domain that has ended by itself or is saved, for a keeper.
pub fn release_ended(context: &Context, name: &str, state: Wanted, why: &Reason) -> anyhow::Result<Exit> {
    let (run, name, guard) = context.guard(name)?;
    let mut cluster = context.cluster()?;
    let is_saved = cluster.last_seen_saved(&name).is_some() && cluster.saved(&name)?.is_some();
    if is_saved {
        guard.mark_brief()?;
    }
    let exit = stop(context, &run, &name, None, is_saved, |cluster, identity| {
        enrolled::release_ended(context, cluster, identity, state, why)
    })?;
    crate::history::record_keeper_event(context, &name, Happening::Off { why: why.clone() });
    Ok(exit)
}

/// `xen-domctl release`: releases the lock of a saved domain. The domain stays saved.
pub fn release(context: &Context, name: &str) -> anyhow::Result<Exit> {
    let (run, name, _guard) = context.guard(name)?;
    if context.cluster()?.saved(&name)?.is_none() {
        return Err(No(format!(
            "{name}: is not saved, and release is only for saved domains: use xen-domctl shutdown or destroy"
        ))
        .into());
    }
    let is_saved = true;
    stop(context, &run, &name, None, is_saved, |_, identity| enrolled::clear_ended(context, identity))
}

/// Ends a domain with `end`, and then frees its volumes and its lock. The caller has the domain's guard. `command`
/// names the user's command, recorded as the reason for the stop. A domain that `was_saved` has no note any more.
fn stop(
    context: &Context,
    run: &RunDir,
    name: &str,
    command: Option<&str>,
    was_saved: bool,
    end: impl FnOnce(&mut Cluster, &Identity) -> anyhow::Result<()>,
) -> anyhow::Result<Exit> {
    let mut cluster = context.cluster()?;
    let identity = Identity::of(run, name)?;
    if let Some(command) = command {
        let is_done = enrolled::cancel(&mut cluster, name, command)?;
        if is_done {
            return Ok(Exit::Ok);
        }
    }

    context.require_ours(&mut cluster, &identity)?;
    end(&mut cluster, &identity)?;

    if !was_saved && !run.config(name).exists() {
        let note = run.config(name);
        log(format_args!("{name}: its configuration is not in {}; its volumes stay as they are", note.display()));
    }
    while_failing_waiting_io(context, &identity, || free_volumes(context, run, name))
        .context(format!("{name} has ended, but its lock is not released"))?;
    // A saved domain keeps the record of its volumes, because a restore needs it.
    if cluster.last_seen_saved(name).is_none() {
        cluster.forget_singles(name);
    }
    cluster.release(name)?;
    Ok(Exit::Ok)
}
