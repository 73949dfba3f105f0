//! `xen-domctl set --new-disk`: creates an erased, mirrored volume, and adds it to the domain as `--add-disk` does. If
//! that fails, the volume is removed again.

use anyhow::bail;
use nines_cli::{Exit, No, log, report};
use nines_proto::records::Volume;
use xen_host::disk::Disk;

use super::edit::Changes;
use super::{change, enrolled};
use crate::cmd::sizes::mebibytes;
use crate::context::Context;
use crate::making::hosts::{Pv, groups};
use crate::making::{Making, New};

#[derive(Debug, Clone)]
pub struct NewDisk {
    vdev: String,
    bytes: u64,
}

pub fn parse(text: &str) -> Result<NewDisk, String> {
    let is_name = |vdev: &str| vdev.starts_with("xvd") && vdev.bytes().all(|byte| byte.is_ascii_alphanumeric());
    let parts = text.split_once('=').filter(|(vdev, size)| is_name(vdev) && size.ends_with(char::is_alphabetic));
    let (vdev, size) = parts.ok_or("name the disk, and its size with a unit: xvdb=20g")?;
    Ok(NewDisk { vdev: vdev.into(), bytes: u64::from(mebibytes(size)?) << 20 })
}

pub fn add(context: &Context, changes: &Changes, NewDisk { vdev, bytes }: &NewDisk) -> anyhow::Result<Exit> {
    let name = &changes.domain;
    let mut cluster = context.cluster()?;
    cluster.catch_up()?;
    let before = enrolled(&mut cluster, name)?;
    // In a cluster of one host, the volume gets its second leg when a second host comes.
    // But a single host that was set up by hand has best-effort guests, and their new disks are mirrored within it.
    let awaits_leg =
        before.enrolment.iter().any(|it| it.copies.is_some() && !it.best_effort) && cluster.situation()?.is_alone();
    drop(cluster);

    let mut volumes = before.enrolment.iter().flat_map(|it| &it.volumes);
    let own_group = volumes.find_map(|volume| volume.split_once('/')).map(|(group, _)| group);
    let clustered = groups(&Pv::all(context)?, Pv::is_clustered);
    let vg = match (own_group, &clustered[..]) {
        (Some(group), _) => group.into(),
        (None, [only]) => only.clone(),
        _ => bail!(No(format!("{name}: is in no volume group yet: use vg-tool lvcreate --erase, and --add-disk"))),
    };
    let volume = Volume { vg, lv: format!("{name}_{vdev}") };
    let mut changes = changes.clone();
    let typed = format!("phy:/dev/{volume},{vdev},w");
    changes.add_disk.push((typed.clone(), Disk::parse(&typed).map_err(anyhow::Error::msg)?));
    // Either the command is repeated, or it is refused because that is another disk.
    if before.domain.disks.iter().any(|disk| disk.vdev == *vdev) {
        let exit = change(context, &changes)?;
        log(format_args!("{name}: has {vdev} already; xen-domctl grow changes its size"));
        return Ok(exit);
    }
    let others = before.domain.disks.iter().map(|disk| &*disk.vdev);
    xen_host::disk::vdev::check_beside(vdev, others).map_err(|why| No(format!("{name}: {why}")))?;

    let making = Making::of(name)?;
    let full_name = volume.to_string();
    let made = making.create(context, &[New { volume, bytes: *bytes, is_raid1: !awaits_leg, disks: Vec::new() }]);
    let done = made.and_then(|()| making.deactivate(context)).and_then(|()| change(context, &changes));
    // In doubt the volume stays.
    let enrolment = context.cluster().ok().and_then(|mut cluster| cluster.enrolment(name).ok()?);
    if done.is_err() && enrolment.is_some_and(|it| !it.value.volumes.contains(&full_name)) {
        if let Err(error) = making.undo(context) {
            report(&error);
        }
    } else {
        making.keep(context);
    }
    done
}
