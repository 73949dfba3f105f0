//! `xen-domctl reboot`: asks a guest to reboot, and waits until it runs again. Usually xl's monitor process builds the
//! new domain. If that process has ended, this file does it instead.

use std::os::fd::AsFd;
use std::time::Duration;

use anyhow::{Context as _, ensure};
use nines_cli::{Exit, No};
use xen_host::memory::allowance;
use xen_host::monitor;
use xen_host::row::Row;

use crate::cmd::stop::await_removal;
use crate::cmd::tend;
use crate::context::Context;
use crate::definition::log_pending_changes;
use crate::running::Running;
use crate::unfinished::{Work, conclude};

/// How long xl may take to build the domain again.
const REBUILD_TIMEOUT: Duration = Duration::from_secs(300);

/// Asks the guest to reboot, and waits until the domain is built again. Its lock and its volumes stay.
pub fn reboot(context: &Context, typed: &str, limit: Duration) -> anyhow::Result<Exit> {
    let running = context.running_unpaused(typed)?;
    let run = running.run.clone();
    let name = running.name.clone();
    let id = running.row.id;
    let allowance = allowance(running.row.memory);
    let failed = |why: &str| format!("{name}: {why}: {}", context.describe_state(&run, &name));
    let asked = context.xl.ask_guest("reboot", id, limit, context.signals.as_fd());
    asked.with_context(|| failed("has not rebooted"))?;

    let identity = running.identity.clone();
    let mut left = await_removal(context, &identity, &running.row, || context.is_interrupted())?;
    if let Some(row) = left.pop() {
        tend::do_due_work(context, &mut Running { row, ..running })?;
    }

    let is_new = |row: &Row| row.id != id && !row.has_ended();
    let rows = context.xl.wait(&identity, REBUILD_TIMEOUT + allowance, |rows| {
        let is_coming = match rows.iter().find(|row| is_new(row)) {
            // xl lists a domain as paused while it builds it.
            Some(row) => row.is_paused(),
            // On a busy host, xl's monitor process may still be removing the old domain's devices.
            None => rows.iter().any(|row| row.id == id) && monitor::of(&name)?.is_some(),
        };
        Ok(!is_coming || context.is_interrupted())
    })?;
    ensure!(rows.iter().any(|row| is_new(row) && !row.is_paused()), No(failed("has not come back")));
    // The reboot is done, whatever this finds.
    let _ = log_pending_changes(context, &name);
    Ok(Exit::Ok)
}

/// Rebuilds a domain that has shut down, with the disks and the NICs that it has now.
pub fn rebuild(context: &Context, running: &mut Running) -> anyhow::Result<()> {
    // Keep the Ethernet addresses that xl has chosen for NICs without `mac=`, as a normal reboot does.
    let nics = context.xl.devices(running.row.id).map(|devices| devices.nics).unwrap_or_default();
    let mut vifs = running.domain.vifs();
    if !vifs.is_empty() && vifs.len() == nics.len() {
        for (vif, nic) in vifs.iter_mut().zip(&nics).filter(|(vif, _)| !vif.contains("mac=")) {
            *vif = format!("mac={},{vif}", nic.mac).trim_end_matches(',').to_owned();
        }
        running.domain.set_vifs(&vifs);
    }
    running.domain.set_uuid(&running.row.uuid);
    // Always write the note. It is then newer than xl's log, so xen-keeper ignores the shutdown that the log records.
    running.write_note()?;
    let Running { run, name, guard, .. } = &*running;
    Work::Reboot.begin(run, name)?;
    conclude(context, run, name, guard, Ok(()))
}
