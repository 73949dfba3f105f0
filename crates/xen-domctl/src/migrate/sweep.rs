//! Cleans up the migrations that were under way when `xen-domctl receive` was killed. The daemon does this at its
//! start: it makes each domain's copies and volumes on this host agree with the domain's lock. init restarts the daemon
//! within a second, while the source still waits for the volumes.

use std::io::PipeReader;
use std::os::fd::AsFd;
use std::time::Duration;

use nines_cli::{No, log};
use nix::poll::{PollFd, PollFlags, PollTimeout, poll};
use xen_host::identity::Identity;
use xen_host::notes::RunDir;
use xen_host::row::{Row, incoming};
use xen_host::xl::Xl;

use crate::cluster::Cluster;
use crate::context::Context;
use crate::volume::Active;
use crate::whereabouts;

/// How long the source of a finished migration may take to deactivate the volumes.
const RELEASE_TIMEOUT: Duration = Duration::from_secs(15);
/// How long an xl that has outlived its daemon, and already has the "go", may take to start the domain.
const XL_START_TIMEOUT: Duration = Duration::from_secs(15);
/// Time between two tries while the cluster has no majority, in milliseconds.
const RETRY_DELAY_MS: u16 = 5000;

/// Cleans up each domain that this host has a note of. A failure is only logged, so that other domains can still
/// arrive.
///
/// # Errors
/// The cluster has no majority, so this host may not know yet that it has been given a domain's lock.
pub fn sweep(context: &Context, run: &RunDir) -> anyhow::Result<()> {
    let domains = run.domains()?;
    if domains.is_empty() {
        return Ok(());
    }
    let mut cluster = context.cluster()?;
    cluster.catch_up()?;
    for name in domains {
        if let Err(error) = tidy(context, run, &mut cluster, &name) {
            log(format_args!("{name}: {error:#}"));
        }
    }
    Ok(())
}

/// Repeats [`sweep`] until the cluster has answered or `stopped` is readable.
pub fn sweep_later(context: &Context, run: &RunDir, stopped: &PipeReader) {
    loop {
        let fds = &mut [PollFd::new(stopped.as_fd(), PollFlags::POLLIN)];
        let has_timed_out = poll(fds, PollTimeout::from(RETRY_DELAY_MS)) == Ok(0);
        if !has_timed_out {
            return;
        }
        if sweep(context, run).is_ok() {
            return;
        }
    }
}

fn tidy(context: &Context, run: &RunDir, cluster: &mut Cluster, name: &str) -> anyhow::Result<()> {
    let _guard = match run.guard(name) {
        Ok(guard) => guard,
        // Another process is working on the domain, so there is nothing to clean up.
        Err(error) if error.downcast_ref::<No>().is_some() => return Ok(()),
        Err(error) => return Err(error),
    };
    tidy_guarded(context, run, cluster, name)
}

/// Makes the domain's copies and volumes on this host agree with its lock. The caller holds the domain's guard.
pub fn tidy_guarded(context: &Context, run: &RunDir, cluster: &mut Cluster, name: &str) -> anyhow::Result<()> {
    let is_ours = match cluster.require_ours(name) {
        Ok(_) => true,
        Err(error) if error.downcast_ref::<No>().is_some() => false,
        Err(error) => return Err(error),
    };
    let Some(mut domain) = run.read(name)? else { return Ok(()) };
    let identity = Identity::of(run, name)?;
    let rows = if is_ours { arrived(&context.xl, &identity)? } else { context.xl.find(&identity)? };
    let own = rows.iter().find(|row| !row.is_half_moved());
    if let Some(row) = own
        && is_ours
        && !identity.has_uuid()
    {
        // The note lacks the UUID. Add it, so that the domain is found under any name.
        domain.set_uuid(&row.uuid);
        run.write(name, &domain.to_xl())?;
    }

    let runs = own.is_some();
    let volumes = || context.vg_tool.uses(&domain);
    match (is_ours, runs) {
        // The volumes may still be shared from the migration.
        (true, true) => context.vg_tool.set_all(&volumes()?, Active::Exclusive, RELEASE_TIMEOUT),
        (true, false) => {
            log(format_args!(
                "{name}: a migration has broken off, and has left the domain's lock on this host; {}",
                context.describe_state(run, name)
            ));
            Ok(())
        }
        (false, true) => {
            let state = own.map(|row| whereabouts::describe_row(name, row)).unwrap_or_default();
            log(format_args!(
                "{name}: is here without its lock, so it may run twice; unless you know why, end it with xl destroy: {state}"
            ));
            Ok(())
        }
        (false, false) => {
            log(format_args!("{name}: removing what a broken migration has left"));
            context.xl.clear_away(identity)?;
            context.vg_tool.deactivate(run, name, &volumes()?, RELEASE_TIMEOUT)?;
            run.forget(name)
        }
    }
}

/// The domain's copies on this host, once xl has started or destroyed the arriving one. Waits no longer than
/// [`XL_START_TIMEOUT`].
fn arrived(xl: &Xl, identity: &Identity) -> anyhow::Result<Vec<Row>> {
    let name = &identity.name;
    let mut has_logged = false;
    xl.wait(identity, XL_START_TIMEOUT, |rows| {
        let arrives = rows.iter().any(|row| row.name == incoming(name));
        if arrives && !has_logged {
            has_logged = true;
            log(format_args!("{name}: this host has the domain's lock; waiting for xl to start the copy that arrived"));
        }
        Ok(!arrives)
    })
}
