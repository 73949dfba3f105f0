//! `xen-domctl save`: writes a domain's memory to a file, and ends the domain. xl leaves the domain paused, and the
//! domain is destroyed only when the file and the key `xen/saved/NAME` are durable. So after any earlier failure the
//! domain runs on.

use std::fs::File;
use std::io::Write;
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context as _, bail};
use nines_cli::{Exit, No, log, now};
use nines_proto::ctl::KeyOwner;
use nines_proto::records::copies::Entry;
use nines_proto::records::{Access, Saved, keys};
use xen_host::blkfront::queues::Queues;
use xen_host::blkfront::{MID_FLUSH, TRIES, Watch, log_retry};
use xen_host::notes::Mark;
use xen_host::{disk_limit, needs, processor};

use crate::cluster::registry::new_uuid;
use crate::cluster::{Cluster, about};
use crate::context::Context;
use crate::gates::gates;
use crate::guest_md::heal::detach_failed;
use crate::image::Image;
use crate::migrate::source::drain::{self, check_gates};
use crate::running::Running;
use crate::saved::fingerprint::Written;
use crate::saved::refuse_merges;
use crate::saved::trailer::Trailer;
use crate::unfinished::{Work, conclude};
use crate::volume::{VolumeDisk, uses, write_cache};

/// How long the last writes of the guest may take.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(60);

pub fn save(context: &Context, typed: &str, file: &Path) -> anyhow::Result<Exit> {
    let mut running = context.running_unpaused(typed)?;
    let name = running.name.clone();
    let failed = || format!("{name}: not saved");
    let image = Image::new(&running, file).with_context(failed)?;
    let volume_disks = prepare(context, &mut running, &image).with_context(failed)?;
    for tried in 1.. {
        Work::Write { part: image.part.clone(), resume: true }.begin(&running.run, &name)?;
        let done = match write(context, &running, &image, &volume_disks, tried) {
            Ok(None) if tried < TRIES => {
                conclude(context, &running.run, &name, &running.guard, Ok(()))?;
                log_retry(&name, tried);
                continue;
            }
            Ok(None) => Err(anyhow::Error::msg(MID_FLUSH)),
            Ok(Some(written)) => complete_and_destroy(context, &mut running, &image, &volume_disks, written),
            Err(error) => Err(error),
        };
        conclude(context, &running.run, &name, &running.guard, done.with_context(failed))?;
        break;
    }
    log(format_args!("{name}: saved to {}", image.file.display()));
    Ok(Exit::Ok)
}

/// Checks what can be checked while the guest runs. Returns its volumes.
fn prepare(context: &Context, running: &mut Running, image: &Image) -> anyhow::Result<Vec<VolumeDisk>> {
    let Running { run, name, cluster, row, domain, .. } = running;
    let status = cluster.client.status()?;
    if !status.quorate {
        return Err(No(format!("the cluster is not quorate: {}", status.reason.unwrap_or_default())).into());
    }
    cluster.refuse_to_overwrite(&image.file)?;
    // The file records xl's name for the domain, and a restore uses that name. So it must be the cluster's name.
    if row.name != *name {
        context.xl.rename(row.id, name)?;
    }
    // Detach failed copies, because a restore makes new gates, which would let requests reach them again.
    if let Some(entry) = Entry::get(&mut cluster.client, name).map_err(anyhow::Error::msg)? {
        detach_failed(context, run, row.id, name, &entry.record)?;
        *domain = run.read(name)?.context("this host's record of the running domain is gone")?;
    }
    domain.set_uuid(&row.uuid);
    let volume_disks = context.vg_tool.volume_disks(domain)?;
    refuse_merges(&volume_disks, "shut the domain down instead")?;
    check_gates(&gates(&uses(domain, &volume_disks))).map_err(No)?;
    Ok(volume_disks)
}

struct WrittenMemory {
    /// xl's image, still without its trailer.
    file: File,
    /// How many queues each of the guest's disks has.
    queues: Queues,
}

/// Has xl write the guest's memory. `None`: the guest was suspended in the middle of a flush, so it could not be
/// resumed from that file.
fn write(
    context: &Context,
    running: &Running,
    image: &Image,
    volume_disks: &[VolumeDisk],
    tried: u32,
) -> anyhow::Result<Option<WrittenMemory>> {
    let watch = Watch::begin(&running.domain, &running.row, tried)?;
    let _lifted = disk_limit::lift(running.row.id)?;
    running.run.mark(&running.name, Mark::Paused, "")?;
    let file = image.write(context, running, &["save", "-p"])?;

    let written = running.domain.disks.iter().filter(|disk| disk.access != Access::Read);
    let paths: Vec<PathBuf> = written.filter_map(|disk| disk.path().map(Into::into)).collect();
    drain::drain(&paths, &uses(&running.domain, volume_disks), DRAIN_TIMEOUT).map_err(anyhow::Error::msg)?;
    let queues = watch.queues();
    Ok(if watch.can_resume()? { Some(WrittenMemory { file, queues }) } else { None })
}

/// Appends the trailer to the file, records the save in the cluster, and then destroys the domain.
fn complete_and_destroy(
    context: &Context,
    running: &mut Running,
    image: &Image,
    volume_disks: &[VolumeDisk],
    WrittenMemory { mut file, queues }: WrittenMemory,
) -> anyhow::Result<()> {
    let Running { run, name, guard, cluster, identity, row, domain } = running;
    let written = Written::of(domain, volume_disks);
    let disks = written.fingerprints()?;
    let token = new_uuid()?;
    let trailer = Trailer {
        name: name.clone(),
        token: token.clone(),
        config: domain.to_xl(),
        needs: needs::of(domain),
        cpu: processor::of_departing_guest(name, row.id),
        queues,
        caches: write_cache::of(domain, volume_disks),
    };
    let appended = file.metadata().and_then(|image| file.write_all(&trailer.to_bytes(image.len())));
    appended.with_context(|| image.part.display().to_string())?;
    Trailer::of(&file).context("cannot read back the file that xl has written")?;

    Work::Save { part: image.part.clone(), file: image.file.clone(), token: token.clone() }.begin(run, name)?;
    let host = cluster.client.status()?.node;
    let start = cluster.registered(name)?.revision;
    let path = image.file.display().to_string();
    let volumes = volume_disks.iter().map(|disk| disk.lv.id.clone()).collect();
    let mut saved = Saved { token, file: path, host, since: now(), start, disks, volumes, ..Saved::default() };
    let key = keys::saved(name);
    let announce = |cluster: &mut Cluster, saved: &Saved| {
        cluster
            .client
            .put(&key, &serde_json::to_string(saved)?, None, KeyOwner::Cluster)
            .map_err(|error| about(&key, error))
    };
    image.complete(cluster, &file, |cluster| {
        if !context.xl.is_paused(row.id)? {
            bail!("the domain has not stayed paused");
        }
        announce(cluster, &saved)
    })?;

    cluster.keep_saved(name)?;
    context.xl.change(&["destroy", &row.id.to_string()], guard)?;
    context.xl.destroy(identity)?;
    // Take the fingerprints again: qemu's writes to a file are certain to be complete only after the domain is gone.
    if let Ok(disks) = written.fingerprints()
        && disks != saved.disks
    {
        saved.disks = disks;
        announce(cluster, &saved)?;
    }
    Ok(())
}
