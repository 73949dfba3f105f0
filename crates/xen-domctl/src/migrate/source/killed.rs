//! Cleans up on the source after `xen-domctl migrate` was killed. As in a migration, the lock decides who has the domain.

use anyhow::bail;
use nines_cli::No;
use xen_host::identity::Identity;
use xen_host::monitor;
use xen_host::notes::{Mark, RunDir};
use xen_host::pause::throttle;

use crate::cluster::{Cluster, Ownership};
use crate::context::Context;
use crate::migrate::sweep;

/// Removes this host's copy and volumes if the destination has taken over. A copy that stays suspended under this
/// host's lock is left to the keeper, which treats it as hung. The caller holds the domain's guard.
pub fn clear_up(context: &Context, run: &RunDir, name: &str) -> anyhow::Result<()> {
    throttle::lift(&context.xl, run, name)?;
    let mut cluster = context.cluster()?;
    withdraw_offer(&mut cluster, name)?;
    if context.xl.find(&Identity::of(run, name)?)?.iter().any(|row| monitor::is_being_copied(name, row.id)) {
        return Err(No(format!("{name}: the xl of a killed migration has not ended yet")).into());
    }
    sweep::tidy_guarded(context, run, &mut cluster, name)?;
    run.unmark(name, Mark::Moving)
}

/// Withdraws this host's offer of the domain's lock, if it is open. Afterwards this host's lock table is up to date,
/// and no other host can take the domain over. The caller holds the domain's guard.
pub fn withdraw_offer(cluster: &mut Cluster, name: &str) -> anyhow::Result<()> {
    cluster.catch_up()?;
    let node = cluster.client.status()?.node;
    let own_lock = cluster.holder(name)?.filter(|holder| holder.node == node);
    let Some((_destination, offer)) = own_lock.and_then(|holder| holder.offered_to) else { return Ok(()) };
    if let Ownership::Unknown(why) = cluster.retract(name, offer) {
        bail!(
            "{name}: cannot call off its unfinished migration, so the destination may still take the guest over: {why}"
        );
    }
    Ok(())
}
