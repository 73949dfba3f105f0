//! Lets a domain be destroyed while its I/O waits at a gate for a missing or full disk. Xen cannot remove a domain with
//! pending requests, so this file makes those requests fail.

use std::sync::mpsc::{self, RecvTimeoutError};
use std::thread;
use std::time::Duration;

use anyhow::Context as _;
use nines_cli::log;
use nines_proto::records::{Access, Use};
use nines_sys::dm::Control;
use replica::gate::Gate;
use xen_host::identity::Identity;
use xen_host::notes::RunDir;

use crate::context::Context;

const RETRY_INTERVAL: Duration = Duration::from_secs(1);

/// Calls `end`, which ends the domain. The domain's waiting requests are failed before that, and then once a second.
/// One pass is not enough: a disk that is silent now fails later, and each part of a leg has a gate of its own.
pub fn while_failing_waiting_io<T>(context: &Context, identity: &Identity, end: impl FnOnce() -> T) -> T {
    let mut last_logged = String::new();
    let mut abandon = move || {
        let Err(error) = abandon(context, identity) else { return };
        let why = format!("{error:#}");
        if why != last_logged {
            log(format_args!(
                "{}: cannot cancel the I/O that waits for a missing or full disk, so the domain may not end: {why}",
                identity.name
            ));
            last_logged = why;
        }
    };
    abandon();
    thread::scope(|scope| {
        let (_ending, ended) = mpsc::channel::<()>();
        scope.spawn(move || {
            while ended.recv_timeout(RETRY_INTERVAL) == Err(RecvTimeoutError::Timeout) {
                abandon();
            }
        });
        end()
    })
}

/// Fails the domain's waiting requests once. The domain is paused first. Otherwise its guest would see the errors and
/// drop that copy, although the loss is not recorded. The gate of a volume that another domain of this host uses keeps
/// its requests.
fn abandon(context: &Context, identity: &Identity) -> anyhow::Result<()> {
    // A host without device-mapper has no gates.
    let Ok(control) = Control::open() else { return Ok(()) };
    // vg-keeper fails the gates below a pool or a snapshot, when no guest needs them any more.
    let (mut below, mut gates): (Vec<_>, Vec<_>) = Gate::all(&control)?.into_iter().partition(Gate::is_below);
    below.retain(Gate::is_waiting);
    gates.retain(|gate| gate.is_waiting() || gate.waits_for_room(&control));
    if gates.is_empty() && below.is_empty() {
        return Ok(());
    }

    let run = RunDir::open()?;
    let name = &identity.name;
    let Some(domain) = run.read(name)? else { return Ok(()) };
    let volumes = context.vg_tool.uses(&domain)?;
    let user = |gate: &Gate| volumes.iter().find(|used| used.id == gate.id || gate.above().contains(&used.id));
    let mut waiting: Vec<(&Use, &Gate)> = Vec::new();
    for gate in &gates {
        if let Some(used) = user(gate) {
            waiting.push((used, gate));
        }
    }
    for other in run.domains()?.iter().filter(|other| *other != name) {
        // A leg may also lie below a snapshot that another domain uses.
        let may_be_shared = waiting.iter().any(|(used, gate)| used.access != Access::Write || used.id != gate.id);
        if may_be_shared && let Some(other) = run.read(other)? {
            let theirs = context.vg_tool.uses(&other)?;
            waiting.retain(|(_, gate)| {
                theirs.iter().all(|their| their.id != gate.id && !gate.above().contains(&their.id))
            });
        }
    }

    if !waiting.is_empty() && pause_if_listed(context, identity)? {
        for (used, gate) in waiting {
            let failed = if gate.is_waiting() { gate.fail(&control) } else { gate.fail_in_pool(&control) };
            failed.with_context(|| used.volume.to_string())?;
        }
    }
    refuse_if_pool_is_shared(context, &run, name, &volumes, &below)
}

/// Returns whether the guest stands still now. It does if xl has removed the domain, whose requests may still wait and
/// keep its volumes open.
fn pause_if_listed(context: &Context, identity: &Identity) -> anyhow::Result<bool> {
    match context.xl.find(identity)?.first() {
        Some(row) => context.xl.pause(row.id),
        None => Ok(true),
    }
}

/// Fails with the names of the other domains that wait at one of the gates `below` these `volumes`. A gate cannot fail
/// only some of its requests, and a pool that sees an error drops the changes that it has not committed yet.
fn refuse_if_pool_is_shared(
    context: &Context,
    run: &RunDir,
    name: &str,
    volumes: &[Use],
    below: &[Gate],
) -> anyhow::Result<()> {
    let has_any = |ids: &[String], volumes: &[Use]| volumes.iter().any(|used| ids.contains(&used.id));
    let shared: Vec<_> = below.iter().map(Gate::above).filter(|ids| has_any(ids, volumes)).flatten().collect();
    let mut sharers = Vec::new();
    for other in run.domains()?.into_iter().filter(|other| other != name && !shared.is_empty()) {
        if let Some(domain) = run.read(&other)?
            && has_any(&shared, &context.vg_tool.uses(&domain)?)
        {
            sharers.push(other);
        }
    }
    anyhow::ensure!(
        sharers.is_empty(),
        "its volumes share a pool or a snapshot with {}, and the disk below is away. I/O errors would damage those domains' \
         data too. Bring the disk back, or destroy those domains as well; then: xen-domctl destroy {name}",
        sharers.join(", ")
    );
    Ok(())
}
