//! Ends a domain, deactivates its volumes and frees its lock, in that order.

use std::os::fd::AsFd;
use std::time::{Duration, Instant};

use anyhow::Context as _;
use nines_cli::{Exit, No, log};

use crate::identity::Identity;
use crate::lock::Cluster;
use crate::mirror::abandon;
use crate::{Context, kept, seen};
use xen_plan::Wanted;

/// How long xl's process may take to remove a domain that has shut down. After that `shutdown` removes it, because
/// the process may have died.
const TEAR_DOWN: Duration = Duration::from_secs(20);
/// How long the back end of an ended domain may keep its volumes open.
const CLOSE: Duration = Duration::from_secs(15);

pub fn shutdown(context: &Context, name: &str, limit: Duration) -> anyhow::Result<Exit> {
    stop(context, name, Some("shutdown"), |cluster, identity| {
        kept::stopping(cluster, &identity.name, "shutdown", || ask(context, identity, limit))
    })
}

/// Asks the guest to shut down, and waits until the domain is gone.
fn ask(context: &Context, identity: &Identity, limit: Duration) -> anyhow::Result<()> {
    let name = &identity.name;
    let Some(row) = context.xl.find(identity)?.into_iter().next() else { return Ok(()) };
    if row.is_half_moved() {
        return Err(No(format!("{name}: left by a migration that broke: {}", seen::here(name, &row))).into());
    }
    let started = Instant::now();
    if let Err(error) = context.xl.shutdown(row.id, limit, context.signals.as_fd()) {
        // The domain may have ended while xl asked it to.
        if let Some(row) = context.xl.find(identity)?.first() {
            let (seconds, seen) = (started.elapsed().as_secs(), seen::here(name, row));
            let end = if seen.contains("destroy") { "" } else { "; xen-domctl destroy ends it" };
            return Err(error.context(format!("{name}: has not shut down after {seconds} s: {seen}{end}")));
        }
    }
    let left = context.xl.wait_gone(&identity.seen_as(&row), row.id, TEAR_DOWN)?;
    match left.first() {
        None => Ok(()),
        Some(_) if left.iter().any(|left| left.id == row.id) => context.xl.destroy(identity),
        Some(row) => Err(No(format!("{name}: has rebooted instead: {}", seen::here(name, row))).into()),
    }
}

pub fn destroy(context: &Context, name: &str) -> anyhow::Result<Exit> {
    stop(context, name, Some("destroy"), |cluster, identity| {
        if let Err(error) = abandon(context, identity) {
            log(format_args!("{name}: requests to its disks may still wait: {error:#}"));
        }
        kept::stopping(cluster, &identity.name, "destroy", || context.xl.destroy(identity))
    })
}

/// Frees the volumes and the lock of a domain that has ended by itself, for a keeper.
pub fn put_away(context: &Context, name: &str, state: Wanted, why: &str) -> anyhow::Result<Exit> {
    stop(context, name, None, |cluster, identity| kept::put_away(context, cluster, identity, state, why))
}

/// Ends a domain with `end`, and then frees its volumes and its lock. `command` is the name of a person's command.
/// `None`: xen-keeper has ordered this.
fn stop(
    context: &Context,
    typed: &str,
    command: Option<&str>,
    end: impl FnOnce(&mut Cluster, &Identity) -> anyhow::Result<()>,
) -> anyhow::Result<Exit> {
    let (run, name, _guard) = context.guard(typed)?;
    let name = name.as_str();
    let mut cluster = context.cluster()?;
    let identity = Identity::of(&run, name)?;
    if let Some(command) = command
        && kept::cancel(&mut cluster, name, command)?
    {
        return Ok(Exit::Ok);
    }
    cluster.require_ours(name).map_err(|error| match context.xl.find(&identity).unwrap_or_default().first() {
        Some(row) => error.context(format!("{} with id {} was not started by xen-domctl", row.name, row.id)),
        None => error,
    })?;
    end(&mut cluster, &identity)?;
    let volumes = match run.read(name)? {
        Some(domain) => context.vg_tool.uses(&domain).context(format!("{name} has ended, its lock stays"))?,
        None => {
            log(format_args!(
                "{name}: its configuration is not in {}; its volumes stay as they are",
                run.config(name).display()
            ));
            Vec::new()
        }
    };
    context.vg_tool.deactivate(&run, name, &volumes, CLOSE).context(format!("{name} has ended, its lock stays"))?;
    run.forget(name)?;
    cluster.forget_singles(name);
    cluster.release(name)?;
    Ok(Exit::Ok)
}
