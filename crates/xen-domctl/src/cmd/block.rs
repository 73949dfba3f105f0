//! `xen-domctl block-attach`, `block-detach`, `cd-insert` and `cd-eject`. A volume is claimed, noted, activated and
//! gated before the guest gets it, and released in the reverse order after the guest has closed it.

use std::path::Path;

use anyhow::{Context as _, anyhow};
use nines_cli::{Exit, No};
use nines_proto::records::copies::{Entry, Single};
use nines_proto::records::{Access, Use};
use xen_host::disk::Disk;
use xen_host::domain::Domain;
use xen_host::notes::Mark;
use xen_host::xl::utf8;

use crate::cluster::late_writes::wait_for_late_writes;
use crate::context::Context;
use crate::guest_md;
use crate::running::Running;
use crate::unfinished::{self, Work, conclude};
use crate::volume::use_own_names;
use crate::volume::{Active, VolumeDisk, uses};

/// The volume of a disk that is being attached.
struct NewVolume {
    used: Use,
    is_clustered: bool,
}

/// Attaches a disk to a running domain. `words` are the parts of its specification, as xl and xm take them.
pub fn attach(context: &Context, typed: &str, words: &[String]) -> anyhow::Result<Exit> {
    let mut running = context.running(typed)?;
    let name = running.name.clone();
    let disk = Disk::parse(&words.join(",")).map_err(|why| anyhow!("{name}: {why}"))?;
    if running.domain.disks.iter().any(|own| own.vdev == disk.vdev) {
        return Err(No(format!("{name}: has a disk {} already", disk.vdev)).into());
    }
    let others = running.domain.disks.iter().map(|own| &*own.vdev);
    xen_host::disk::vdev::check_beside(&disk.vdev, others).map_err(|why| No(format!("{name}: {why}")))?;

    let mut new = with_only(&running.domain, disk);
    let volume_disks = context.vg_tool.volume_disks(&new)?;
    use_own_names(&mut new, &volume_disks);
    let mut volume = None;
    if let Some(used) = uses(&new, &volume_disks).pop()
        && let Some(VolumeDisk { lv, .. }) = volume_disks.first()
    {
        if running.cluster.registered(&name)?.value.volumes.iter().any(|own| own.id == used.id) {
            let hint = "xen-domctl heal attaches a stale copy of its data";
            return Err(No(format!("{name}: {} is one of its volumes already; {hint}", used.volume)).into());
        }
        guest_md::admit_one(&mut running.cluster, &name, &used)?;
        if lv.open && used.access == Access::Write {
            return Err(No(format!("{name}: {} is in use on this host", used.volume)).into());
        }
        volume = Some(NewVolume { used, is_clustered: lv.clustered });
    }

    let disk = new.disks.remove(0);
    Work::Disk { specification: disk.specification.clone() }.begin(&running.run, &name)?;
    if let Err(error) = prepare_and_attach(context, &mut running, disk, volume) {
        let failed = Err(error.context(format!("{name}: cannot attach the disk")));
        conclude(context, &running.run, &name, &running.guard, failed)?;
    }
    running.run.unmark(&name, Mark::Work)?;
    running.warn_if_enrolled(context);
    Ok(Exit::Ok)
}

/// Prepares the disk and gives it to the guest. `volume` is the disk's volume, if it is on one.
fn prepare_and_attach(
    context: &Context,
    running: &mut Running,
    disk: Disk,
    volume: Option<NewVolume>,
) -> anyhow::Result<()> {
    let name = running.name.clone();
    let specification = disk.specification.clone();
    if let Some(NewVolume { used, .. }) = &volume {
        let mut record = running.cluster.registered(&name)?.value;
        record.volumes.push(used.clone());
        running.cluster.claim(&name, &record, |_| None)?;
    }
    running.domain.push_disk(disk);
    running.write_note()?;
    if let Some(NewVolume { used, is_clustered }) = volume {
        context.vg_tool.set(&used, Active::Exclusive, None)?;
        context.vg_tool.check_active(std::slice::from_ref(&used))?;
        wait_for_late_writes(std::slice::from_ref(&used))?;
        if is_clustered && running.cluster.copies_of(&name)?.is_some() {
            let single = Single { volume: used.volume.to_string(), id: used.id, ..Single::default() };
            running.cluster.change_copies(&name, |record| {
                record.singles.retain(|former| former.id != single.id);
                record.singles.push(single.clone());
            })?;
            context.vg_tool.gate(&[single.volume])?;
        }
    }
    context.xl.change(&["block-attach", &running.id(), &specification], &running.guard)
}

pub fn detach(context: &Context, typed: &str, vdev: &str, force: bool) -> anyhow::Result<Exit> {
    let mut running = if force { context.running(typed)? } else { context.running_unpaused(typed)? };
    let disk = disk_of(&running.domain, vdev)?;
    let id = running.id();
    let Running { run, name, guard, cluster, domain, .. } = &mut running;
    let entry = Entry::get(&mut cluster.client, name).map_err(anyhow::Error::msg)?;
    let is_copy = |used: &&Use| entry.as_ref().is_some_and(|entry| entry.record.copy(&used.id).is_some());
    if let Some(Use { volume, .. }) = context.vg_tool.uses(&with_only(domain, disk.clone()))?.iter().find(is_copy) {
        return Err(No(format!(
            "{name}: {volume} is a copy in the guest's mirror, which vg-keeper keeps attached; take it out of the domain \
             file, and start the domain again"
        ))
        .into());
    }

    Work::Disk { specification: disk.specification.clone() }.begin(run, name)?;
    let verb = if force { &["block-detach", "--force"][..] } else { &["block-detach"] };
    let detached = context.xl.change(&[verb, &[&id, &disk.vdev]].concat(), guard);
    unfinished::finish(context, run, name, guard)?;
    // xl also fails if an earlier attempt has detached the disk. So the note decides, not xl's exit status.
    if run.read(name)?.is_some_and(|now| now.disks.contains(&disk)) {
        let error = detached.err().unwrap_or_else(|| anyhow!("xl still lists the disk"));
        return Err(error.context(format!("{name}: still has {vdev}; unmount it in the guest, and try again")));
    }
    running.warn_if_enrolled(context);
    Ok(Exit::Ok)
}

/// Puts a file or a device into the CD drive of an HVM guest, or empties the drive.
pub fn change_cd(context: &Context, typed: &str, vdev: &str, medium: Option<&Path>) -> anyhow::Result<Exit> {
    let mut running = context.running(typed)?;
    let name = running.name.clone();
    let id = running.id();
    let former = disk_of(&running.domain, vdev)?;
    let path = medium.map(std::path::absolute).transpose()?;
    let target = path.as_deref().map(utf8).transpose()?;
    let specification = format!("vdev={},access=r,devtype=cdrom,target={}", former.vdev, target.unwrap_or_default());
    let disk = Disk::parse(&specification).map_err(|why| anyhow!("{name}: {why}"))?;
    let both = Domain { disks: vec![former.clone(), disk.clone()], ..running.domain.clone() };
    if let Some(VolumeDisk { lv, .. }) = context.vg_tool.volume_disks(&both)?.first() {
        return Err(No(format!("{name}: {} is a volume: use block-attach and block-detach", lv.volume)).into());
    }

    let arguments = match target {
        Some(path) => vec!["cd-insert", &id, &former.vdev, path],
        None => vec!["cd-eject", &id, &former.vdev],
    };
    context.xl.change(&arguments, &running.guard).with_context(|| format!("{name}: {vdev} is not changed"))?;
    running.domain.remove_disk(&former.specification);
    running.domain.push_disk(disk);
    running.write_note()?;
    running.warn_if_enrolled(context);
    Ok(Exit::Ok)
}

/// A copy of the domain's configuration with only this disk.
fn with_only(domain: &Domain, disk: Disk) -> Domain {
    Domain { disks: vec![disk], ..domain.clone() }
}

fn disk_of(domain: &Domain, vdev: &str) -> Result<Disk, No> {
    domain.disks.iter().find(|disk| disk.vdev == vdev).cloned().ok_or_else(|| {
        let all: Vec<_> = domain.disks.iter().map(|disk| disk.vdev.as_str()).collect();
        No(format!("{}: `{vdev}' is not one of its disks: {}", domain.name, all.join(", ")))
    })
}
