//! `xen-domctl restore`: resumes a domain from the file that `xen-domctl save` has written. xl builds the domain
//! paused, and the guest runs only after the key `xen/saved/NAME` is deleted. So after any earlier failure the domain
//! is still saved.

use std::collections::HashMap;
use std::fs::{self, File};
use std::os::fd::AsFd;
use std::path::Path;

use anyhow::{Context as _, bail};
use nines_cli::{Exit, No, log};
use nines_proto::records::copies::Entry;
use nines_proto::records::{Access, Saved, Use};
use xen_host::blkfront::queues;
use xen_host::disk::Backing;
use xen_host::domain::Domain;
use xen_host::identity::Identity;
use xen_host::notes::{self, Mark, RunDir};
use xen_host::{needs, processor};

use crate::cluster::Cluster;
use crate::cluster::late_writes::{wait_for_denials, wait_for_late_writes};
use crate::cmd::create::refuse_running;
use crate::context::Context;
use crate::enrolled::strangers::Arrival;
use crate::progress;
use crate::saved::fingerprint::Written;
use crate::saved::refuse_merges;
use crate::saved::trailer::{NotRestorable, Trailer};
use crate::unfinished::save::keep_running;
use crate::unfinished::{self, Work, conclude};
use crate::volume::{Active, uses, write_cache};

/// Restores the domain in `file`. If `typed` is given, the saved domain must have that name.
pub fn restore(context: &Context, typed: Option<&str>, file: &Path, paused: bool) -> anyhow::Result<Exit> {
    let trailer = read(file)?;
    let name = &trailer.name;
    let file = &file.canonicalize()?;
    if let Some(typed) = typed.filter(|typed| typed != name) {
        return Err(No(format!("{}: holds the saved domain {name}, not {typed}", file.display())).into());
    }
    let domain = notes::parse_note(trailer.config.as_bytes(), file)?;
    let run = RunDir::open()?;
    let guard = run.guard(name)?;
    unfinished::take_over(context, &run, name, &guard)?;

    let mut cluster = context.cluster()?;
    let saved = admit(&mut cluster, &trailer, file)?;
    let identity = Identity::of(&run, name)?.with(domain.uuid());
    refuse_running(&context.xl.list_with(&identity)?, &identity)?;
    context.check_room(&run, name, domain.memory())?;
    let node = cluster.client.status()?.node;
    processor::admit(name, trailer.cpu.as_ref(), &node)?;
    if saved.host != node {
        refuse_foreign_disks(&domain, &saved)?;
    }
    cluster.refuse_maintenance(name, &node)?;
    // Check that the domain leaves enough memory for the failover of the enrolled domains.
    let crowding = Arrival { name, host: None, memory: domain.memory() }.admit(context, &mut cluster)?;
    write_cache::check(&trailer.caches).map_err(|why| No(format!("{name}: {why}")))?;
    crate::nics::prepare(name, &domain.vifs())?;

    cluster.take_saved(name)?;
    // Check again under the lock: another host may have restored the domain before it released the lock.
    let admitted = admit(&mut cluster, &trailer, file);
    if admitted.is_err() && cluster.last_seen_saved(name).is_none() {
        let _ = cluster.release(name);
    }
    let saved = admitted?;

    Work::Restore { resume: !paused }.begin(&run, name)?;
    let mut steps = || {
        // Check again: before this host took the lock, a maintenance could have reported the host as empty.
        cluster.refuse_maintenance(name, &node)?;
        prepare_disks(context, &mut cluster, &run, &domain, &saved)?;
        run.mark(name, Mark::Paused, "")?;
        let copy =
            || context.xl.for_start_of(name).copy(&["restore", "-p"], file, &guard, Some(context.signals.as_fd()));
        progress::during(
            &format!("{name}: reading its memory"),
            fs::metadata(file)?.len() >> 20,
            || progress::position(file),
            copy,
        )?;
        let Some(id) = context.xl.find(&identity)?.first().map(|row| row.id) else {
            bail!("xl does not list the restored domain")
        };
        run.mark_resumed(name, id);
        queues::offer(id, &trailer.queues).context("cannot give its disks the same number of queues as before")?;
        keep_running(&mut cluster, name)?;
        cluster.discard_saved(name)
    };
    let done = steps().with_context(|| format!("{name}: not restored"));
    conclude(context, &run, name, &guard, done)?;

    if let Some(crowding) = crowding {
        crowding.publish(&mut cluster);
    }
    if let Some(missing) = needs::missing(&trailer.needs, &node) {
        log(format_args!("{name}: its next boot will fail without {missing}"));
    }
    let state = if paused { "is paused" } else { "runs" };
    log(format_args!("{name}: {state} on {node} now; {} cannot be restored again", file.display()));
    crate::history::record_command(context, name);
    Ok(Exit::Ok)
}

fn read(file: &Path) -> anyhow::Result<Trailer> {
    // Both this program and xl read the file, so it cannot be a pipe.
    let trailer = match fs::metadata(file) {
        Ok(metadata) if !metadata.is_file() => Err(NotRestorable::Foreign),
        _ => File::open(file).map_err(NotRestorable::Io).and_then(Trailer::of),
    };
    trailer.map_err(|unfit| No(format!("{}: {unfit}", file.display())).into())
}

/// Checks that the cluster names this file as the one that may be restored.
fn admit(cluster: &mut Cluster, trailer: &Trailer, file: &Path) -> anyhow::Result<Saved> {
    let name = &trailer.name;
    let why = match cluster.saved(name)? {
        Some(saved) if saved.value.token == trailer.token => return Ok(saved.value),
        Some(saved) => format!("{name} has run since, and was {}", saved.value.told()),
        None => format!("{name} was restored, started or destroyed since, or belongs to another cluster"),
    };
    Err(No(format!(
        "{}: this saved state may not match the domain's disks any more, and is not restored: {why}",
        file.display()
    ))
    .into())
}

fn refuse_foreign_disks(domain: &Domain, saved: &Saved) -> Result<(), No> {
    domain.disks.iter().try_for_each(|disk| match &disk.backing {
        Backing::Script(target) | Backing::Foreign(target) => Err(No(format!(
            "{}: its disk `{target}' may be a different disk on this host: restore the domain on {}",
            domain.name, saved.host
        ))),
        Backing::Path(_) | Backing::Nothing => Ok(()),
    })
}

/// Activates all disks that the guest had, and checks that they are unchanged. The record of the copies is not changed:
/// the guest knows which copies are stale, and continues to resync them.
fn prepare_disks(
    context: &Context,
    cluster: &mut Cluster,
    run: &RunDir,
    domain: &Domain,
    saved: &Saved,
) -> anyhow::Result<()> {
    let name = &domain.name;
    let copies = cluster.copies_of(name)?.filter(|entry| entry.revision > 0);
    let volume_disks = context.vg_tool.volume_disks(domain)?;
    let volumes = uses(domain, &volume_disks);
    let record = cluster.registered(name)?.value;
    if let Some(new) = volumes.iter().find(|used| record.volumes.iter().all(|then| then.id != used.id)) {
        return Err(No(format!("{}: is not the volume that the domain had when it was saved", new.volume)).into());
    }
    refuse_merges(&volume_disks, &format!("xen-domctl create --discard-saved {name} boots the domain"))?;
    cluster.refuse_conflicts(name, &record, |_| None)?;

    let undenied = match &copies {
        Some(entry) => wait_for_denials(cluster, &entry.record)?,
        None => HashMap::new(),
    };
    for used in &volumes {
        let lacks_disk = volume_disks.iter().any(|disk| disk.lv.id == used.id && disk.lv.lacks_disk);
        let why = match undenied.get(&used.id) {
            Some(why) if used.access == Access::Write => Some(why.as_str()),
            _ if lacks_disk => Some("one of its disks is missing on this host"),
            _ => None,
        };
        if let Some(why) = why {
            return Err(No(format!(
                "{}: {why}, and a saved guest needs all its disks; otherwise, xen-domctl create --discard-saved {name} \
                 boots the domain",
                used.volume
            ))
            .into());
        }
    }

    run.write(name, &domain.to_xl())?;
    for used in &volumes {
        context.vg_tool.set(used, Active::Exclusive, Some(context.signals.as_fd()))?;
    }
    context.vg_tool.check_active(&volumes)?;
    wait_for_late_writes(&volumes)?;
    if let Some(path) = Written::of(domain, &volume_disks).changed(&saved.disks)? {
        return Err(No(format!(
            "{}: has changed since the save, and the guest would damage it; xen-domctl create --discard-saved {name} \
             boots the domain",
            path.display()
        ))
        .into());
    }

    let Some(Entry { record, .. }) = copies else { return Ok(()) };
    cluster.adopt_copies(name)?;
    let gated = volumes.iter().filter(|used| record.has(&used.id)).map(|used: &Use| used.volume.to_string());
    context.vg_tool.gate(&gated.collect::<Vec<_>>())
}
