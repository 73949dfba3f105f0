//! What `xen-domctl shutdown` and `destroy` have to do in addition for an enrolled domain: they mark it as stopped, so
//! that no keeper starts it again. This file also cleans up after such a domain has ended by itself.

use nines_cli::{No, log};
use nines_proto::records::{Reason, Wanted};
use xen_host::identity::Identity;
use xen_host::monitor;

use crate::cluster::Cluster;
use crate::context::Context;
use crate::whereabouts;

/// Ends a domain with `end`, on a user's command. If the domain is enrolled and `command` is given, the domain is first
/// marked as stopped, so that no keeper starts it again.
pub fn stopping(
    cluster: &mut Cluster,
    name: &str,
    command: Option<&str>,
    end: impl FnOnce() -> anyhow::Result<()>,
) -> anyhow::Result<()> {
    let Some(command) = command else { return end() };
    let enrolled = cluster.last_seen_enrolment(name).ok().flatten().is_some();
    let why = Reason::Typed { command: command.into() };
    let mut marked = false;
    if enrolled {
        match cluster.want(name, Wanted::Stopped, &why) {
            Ok(has_changed) => marked = has_changed,
            Err(error) => log(format_args!("{name}: could not be marked as stopped: {error:#}")),
        }
    }

    let ended = end();
    if ended.is_err()
        && marked
        && let Err(error) = cluster.want(name, Wanted::Up, &Reason::None)
    {
        log(format_args!(
            "{name}: has not ended, but is marked as stopped, so the cluster will not restart it: {error:#}"
        ));
    }
    ended
}

/// Marks an enrolled domain that runs on no host as stopped. Returns true if nothing else has to be done.
pub fn cancel(cluster: &mut Cluster, name: &str, command: &str) -> anyhow::Result<bool> {
    if cluster.holder(name)?.is_some() || cluster.last_seen_enrolment(name)?.is_none() {
        return Ok(false);
    }
    let has_changed = cluster.want(name, Wanted::Stopped, &Reason::Typed { command: command.into() })?;
    if !has_changed {
        return Ok(false);
    }
    // A keeper may have begun to start the domain just before.
    cluster.catch_up()?;
    match cluster.holder(name)? {
        Some(holder) => Err(No(format!("{name}: is just being started on {}: stop it there", holder.node)).into()),
        None => {
            log(format_args!("{name}: does not run, and is not started any more: it is marked as stopped now"));
            Ok(true)
        }
    }
}

/// xen-keeper has this done when a domain has ended by itself. Destroys what xl still lists of the domain. Unless the
/// argument `state` is `Up`, it becomes the wanted state in the domain's enrolment. Refused if the domain runs.
pub fn release_ended(
    context: &Context,
    cluster: &mut Cluster,
    identity: &Identity,
    state: Wanted,
    why: &Reason,
) -> anyhow::Result<()> {
    clear_ended(context, identity)?;
    if state != Wanted::Up {
        cluster.want(&identity.name, state, why)?;
    }
    Ok(())
}

/// Removes a domain that has ended from xl's table.
///
/// # Errors
/// [`No`]: the domain runs.
pub fn clear_ended(context: &Context, identity: &Identity) -> anyhow::Result<()> {
    let rows = context.xl.find(identity)?;
    let name = &identity.name;
    if let Some(row) = rows.iter().find(|row| !row.has_ended()) {
        return Err(No(format!("{name}: {}", whereabouts::describe_row(name, row))).into());
    }
    if rows.is_empty() {
        return Ok(());
    }
    if monitor::of(name)?.is_some() {
        return Err(No(format!("{name}: xl is still removing the ended domain")).into());
    }
    context.xl.destroy(identity)
}
