//! The part of a domain's start that deals with its twin, the paused hot standby of xen-standby(8). If the twin is on
//! this host, it is resumed, and the guest need not boot.

use nines_cli::{No, log};
use nines_proto::records::{Twin, keys};
use xen_host::domain::Domain;
use xen_host::identity::Identity;
use xen_host::notes::{self, Guard, Mark, RunDir};
use xen_host::standby;

use crate::cluster::Cluster;
use crate::context::Context;
use crate::volume::VolumeDisk;

/// Checks that the domain can have a twin. All its disks must be raid1 volumes. With a twin, a write is acknowledged
/// before it is done, so a mirror inside the guest would not learn of its error.
pub fn check(domain: &Domain, volume_disks: &[VolumeDisk]) -> Result<(), No> {
    let is_mirrored = |index| volume_disks.iter().any(|disk| disk.disk == index && disk.lv.mirrored);
    match standby::disks(domain)?.iter().enumerate().find(|(index, _)| !is_mirrored(*index)) {
        None => standby::check(domain),
        Some((_, path)) => {
            Err(No(format!("--standby needs raid1 volumes, and {} is not one: see xen-standby(8)", path.display())))
        }
    }
}

/// A twin on this host that may be resumed.
pub struct Claimed {
    pub id: String,
    /// The configuration that the guest had.
    pub domain: Domain,
}

/// Deletes the record of the domain's twin, so that it serves this start or none. The caller has the domain's lock.
/// `None`: there is no twin on this host that can run.
pub fn claim(cluster: &mut Cluster, run: &RunDir, name: &str) -> anyhow::Result<Option<Claimed>> {
    // This host has seen the grant of the lock, and so all that the former holder has written.
    let Some(entry) = cluster.last_seen_key(&keys::twin(name))? else { return Ok(None) };
    cluster.client.delete(&entry.key, None)?;
    let Ok(twin) = serde_json::from_str::<Twin>(&entry.value) else { return Ok(None) };
    if twin.id.is_empty() {
        return Ok(None);
    }
    let Some(note) = run.marked(name, Mark::Twin) else { return Ok(None) };
    let domain = notes::parse_note(note.as_bytes(), &run.path_of(name, Mark::Twin))?;
    Ok(Some(Claimed { id: twin.id, domain }))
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
