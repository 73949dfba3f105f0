//! Completes or undoes `xen-domctl save` and `restore`, after the command has ended or was killed. Afterwards the
//! domain either runs or is saved, never both.

use std::path::Path;

use nines_proto::records::{Reason, Wanted};
use xen_host::identity::Identity;
use xen_host::notes::{RunDir, remove};

use crate::cluster::Cluster;
use crate::context::Context;
use crate::pause;
use crate::running::free_volumes;
use crate::saved::trailer::Trailer;

/// Completes the save if the domain is gone. Otherwise undoes the save, because the guest may have run since.
pub fn finish_save(
    context: &Context,
    run: &RunDir,
    identity: &Identity,
    part: &Path,
    file: &Path,
    token: &str,
) -> anyhow::Result<()> {
    let name = &identity.name;
    let mut cluster = context.cluster()?;
    let is_gone = context.xl.find(identity)?.iter().all(|row| row.state.ends_with('d'));
    if is_gone && cluster.saved(name)?.is_some() {
        return free_volumes(context, run, name);
    }
    cluster.discard_saved(name)?;
    keep_running(&mut cluster, name)?;
    pause::resume(context, run, identity)?;
    remove(part)?;
    if Trailer::at(file).is_some_and(|trailer| trailer.token == token) { remove(file) } else { Ok(()) }
}

/// Completes or undoes a restore. Deleting the key `xen/saved/NAME` commits a restore: after that, the guest is resumed.
/// Before that, the paused domain is destroyed, and its file can be restored again.
pub fn finish_restore(context: &Context, run: &RunDir, identity: &Identity, resume: bool) -> anyhow::Result<()> {
    let name = &identity.name;
    let mut cluster = context.cluster()?;
    // Ask xl only if the UUID is known from a note. By name alone, another domain could be mistaken for this one.
    let rows = if identity.has_uuid() { context.xl.find(identity)? } else { Vec::new() };
    // Somebody has unpaused the domain with xl.
    if rows.iter().any(|row| !row.is_paused()) {
        keep_running(&mut cluster, name)?;
        cluster.discard_saved(name)?;
    }
    if cluster.saved(name)?.is_none() {
        return if resume { pause::resume(context, run, identity) } else { Ok(()) };
    }
    cluster.keep_saved(name)?;
    if !rows.is_empty() {
        context.xl.destroy(identity)?;
    }
    free_volumes(context, run, name)
}

/// Undoes [`Cluster::keep_saved`].
pub fn keep_running(cluster: &mut Cluster, name: &str) -> anyhow::Result<()> {
    if cluster.enrolment(name)?.is_some_and(|enrolled| enrolled.value.why == Reason::Saved) {
        cluster.want(name, Wanted::Up, &Reason::None)?;
    }
    Ok(())
}
