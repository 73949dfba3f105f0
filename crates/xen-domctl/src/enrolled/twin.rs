//! A start of a domain that has a paused twin: see xen-standby(8).

use nines_cli::{No, log};
use nines_proto::records::{Twin, keys};
use xen_host::domain::Domain;
use xen_host::identity::Identity;
use xen_host::notes::{self, Guard, Mark, RunDir};
use xen_host::standby;

use crate::cluster::Cluster;
use crate::context::Context;
use crate::volume::Surveyed;

/// Checks that the domain can have a twin. A held write is answered early, so a guest's own mirror would miss its error.
pub fn check(domain: &Domain, surveyed: &[Surveyed]) -> Result<(), No> {
    let is_mirrored = |index| surveyed.iter().any(|disk| disk.disk == index && disk.on.mirrored);
    match standby::disks(domain)?.iter().enumerate().find(|(index, _)| !is_mirrored(*index)) {
        None => standby::check(domain),
        Some((_, path)) => {
            Err(No(format!("--standby needs raid1 volumes, and {} is not one: see xen-standby(8)", path.display())))
        }
    }
}

/// Deletes the record of the domain's twin, so that it serves this start or none. The caller has the domain's lock.
/// If the twin is on this host and can run, returns its id and the configuration that the guest had.
pub fn claim(cluster: &mut Cluster, run: &RunDir, name: &str) -> anyhow::Result<Option<(String, Domain)>> {
    // This host has seen the grant of the lock, and so all that the former holder has written.
    let (_, Some(entry)) = cluster.client.get(&keys::twin(name), true)? else { return Ok(None) };
    cluster.client.delete(&entry.key, None)?;
    let twin = serde_json::from_str::<Twin>(&entry.value).ok().filter(|twin| !twin.id.is_empty());
    let Some((twin, note)) = twin.zip(run.marked(name, Mark::Twin)) else { return Ok(None) };
    Ok(Some((twin.id, notes::parse_note(note.as_bytes(), &run.path_of(name, Mark::Twin))?)))
}

/// Lets the twin with this `id` run, on the domain's active volumes. False: nothing of the domain is here, and it must boot.
pub fn resume(context: &Context, run: &RunDir, name: &str, guard: &Guard, id: Option<&str>) -> anyhow::Result<bool> {
    let runs = standby::ask(run, name, guard, id)?;
    if !runs && id.is_some() {
        log(format_args!("{name}: boots, because its standby twin has not started; see the log of xen-standby"));
        // xen-standby may have been killed just after its word to xl.
        context.xl.clear_away(Identity::of(run, name)?)?;
    }
    Ok(runs)
}
