//! `xen-domctl pause` and `unpause`. vg-keeper pauses domains too, to protect their data. Neither may undo the other's
//! pause. So each of the two creates its own marker file, and a domain is unpaused only if neither file exists.

use std::path::{Path, PathBuf};

use anyhow::bail;
use nines_cli::{Exit, No};
use xen_host::identity::Identity;
use xen_host::notes::{Mark, RunDir};

use crate::context::Context;
use crate::running::Running;

/// Xen counts pauses, and each `xl unpause` undoes one of them. At most this many are undone.
const MAX_PAUSES: usize = 8;

pub fn pause(context: &Context, typed: &str) -> anyhow::Result<Exit> {
    pause_domain(context, &context.running(typed)?)?;
    Ok(Exit::Ok)
}

pub fn unpause(context: &Context, typed: &str) -> anyhow::Result<Exit> {
    let Running { run, name, identity, guard: _guard, .. } = context.running(typed)?;
    resume(context, &run, &identity)?;
    if is_paused_by_vg_keeper(&name) {
        return Err(No(format!(
            "{name}: vg-keeper has paused it to protect its data, and lets it run on when that is safe; its log says why"
        ))
        .into());
    }
    Ok(Exit::Ok)
}

/// Pauses the domain, unless it is paused already.
pub fn pause_domain(context: &Context, running: &Running) -> anyhow::Result<()> {
    let Running { run, name, row, .. } = running;
    run.mark(name, Mark::Paused, "")?;
    if row.is_paused() {
        return Ok(());
    }
    let is_paused = context.xl.pause(row.id)?;
    if !is_paused {
        run.unmark(name, Mark::Paused)?;
        bail!("{name}: xl pause {} has had no effect", row.id);
    }
    Ok(())
}

/// Lets the domain run on, unless vg-keeper has paused it.
pub fn resume(context: &Context, run: &RunDir, identity: &Identity) -> anyhow::Result<()> {
    let name = &identity.name;
    // Remove our mark first. If vg-keeper still has its mark below, vg-keeper unpauses the domain later.
    run.unmark(name, Mark::Paused)?;
    for _ in 0..MAX_PAUSES {
        match context.xl.find(identity)?.iter().find(|row| row.is_paused()) {
            Some(row) if !is_paused_by_vg_keeper(name) => context.xl.unpause(row.id)?,
            _ => return Ok(()),
        }
    }
    bail!("{name}: xl unpause has had no effect")
}

/// Whether vg-keeper has paused the domain.
pub fn is_paused_by_vg_keeper(name: &str) -> bool {
    // Tests override the path of vg-keeper's lock file. vg-keeper's folder has that path without the extension.
    let lock = std::env::var_os("VG_KEEPER_LOCK");
    let folder = lock.map_or_else(|| PathBuf::from("/run/vg-keeper"), |lock| Path::new(&lock).with_extension(""));
    folder.join("paused").join(name).exists()
}
