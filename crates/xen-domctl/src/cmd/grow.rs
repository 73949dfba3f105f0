//! `xen-domctl grow`: makes one disk of a guest larger, also while the guest runs. If the guest mirrors that disk, all
//! halves of the mirror are extended, one after the other.

use std::io::Write;
use std::os::fd::AsFd;

use anyhow::Context as _;
use nines_cli::{Exit, No, log};
use nines_proto::records::Access;
use nines_proto::records::copies::Copy;
use serde::Deserialize;
use serde_json::json;
use xen_host::domain::Domain;

use super::sizes::mebibytes;
use crate::backup::lock::clear_away;
use crate::context::Context;
use crate::definition::{Definition, copies, running_here};
use crate::guest_md::grow::grow_half;
use crate::volume::VolumeDisk;
use crate::volume::disks::Disks;

/// A size in bytes.
#[derive(Debug, Clone, Copy)]
pub enum Size {
    To(u64),
    By(u64),
}

/// Parses the command's argument: a size, or with a plus how much to add.
///
/// # Errors
/// `text` is not a size.
pub fn size(text: &str) -> Result<Size, String> {
    let bytes = |text| mebibytes(text).map(|size| u64::from(size) << 20);
    match text.strip_prefix('+') {
        Some(more) => bytes(more).map(Size::By),
        None => bytes(text).map(Size::To),
    }
}

/// One disk as the guest's administrator sees it: a volume, or the halves of a mirror. `vdev` is the guest's name for
/// it.
#[derive(Debug, PartialEq, Eq)]
struct Target {
    vdev: String,
    volumes: Vec<String>,
}

pub fn grow(context: &Context, name: &str, vdev: Option<&str>, size: Size, json: bool) -> anyhow::Result<Exit> {
    let mut cluster = context.cluster()?;
    cluster.catch_up()?;
    let running = running_here(&mut cluster, name)?;
    let runs = running.is_some();
    if !runs && cluster.holder(name)?.is_some() {
        cluster.require_ours(name)?;
    }
    let domain = match running {
        Some(domain) => domain,
        None => Definition::find(&mut cluster, name)?.ok_or_else(|| Definition::unknown(name))?.domain,
    };

    let halves = copies(&mut cluster, name)?;
    let Target { vdev, volumes } =
        choose(targets(context, &domain, &halves)?, vdev).map_err(|why| No(format!("{name}: {why}")))?;
    let sizes = sizes(context, &volumes)?;
    // The smallest half counts, because md can use no more of the other one.
    let present = sizes.iter().copied().min().unwrap_or(0);
    let wanted = match size {
        Size::To(bytes) => bytes,
        Size::By(bytes) => present.saturating_add(bytes),
    };
    let is_mirror = halves.iter().any(|half| volumes.contains(&half.volume));
    let small: Vec<_> = volumes.iter().zip(sizes).filter(|(_, size)| *size < wanted).collect();
    if !small.is_empty() {
        clear_away(context, "grow", name)?;
    }

    let disks = Disks::read(&context.vg_tool, &cluster.situation()?)?;
    // A half stays on its host. Both are checked first, so that the mirror is not degraded in vain.
    let mut places = Vec::new();
    for (volume, size) in &small {
        if !is_mirror {
            places.push(Vec::new());
            continue;
        }
        let (beside, free) = disks.room_beside(volume);
        if free < wanted - size {
            return Err(No(format!("{name}: the host of {volume} has only {} MiB free", free >> 20)).into());
        }
        places.push(beside);
    }

    for ((volume, size), disks) in small.iter().zip(places) {
        log(format_args!("{name}: erasing {} MiB for {volume}", (wanted - size) >> 20));
        let extend = || context.vg_tool.extend(volume, wanted, &disks, context.signals.as_fd());
        let grown =
            if runs && is_mirror { grow_half(context, &mut cluster, name, volume, wanted, extend) } else { extend() };
        if let Err(error) = grown {
            log(format_args!(
                "{name}: {vdev} has not finished growing; to go on later: xen-domctl grow {name} {vdev} {}",
                wanted >> 20
            ));
            return Err(error);
        }
    }

    let changed = present < wanted;
    let size = self::sizes(context, &volumes)?.into_iter().min().unwrap_or(0);
    if changed {
        crate::history::record_command(context, name);
    }
    let in_guest = commands_for_guest(&vdev, is_mirror);
    let mut out = nines_cli::stdout();
    if json {
        writeln!(
            out,
            "{}",
            json!({ "name": name, "changed": changed, "vdev": vdev, "size": size, "in_guest": in_guest })
        )?;
    } else if changed {
        writeln!(out, "{name}: {vdev} has {} MiB now; to use them, type in the guest: {in_guest}", size >> 20)?;
    } else {
        writeln!(out, "{name}: {vdev} has {} MiB already", size >> 20)?;
    }
    Ok(Exit::Ok)
}

/// A target for each disk of the domain that is a volume of its own. Both halves of a mirror stand for all its volumes.
fn targets(context: &Context, domain: &Domain, halves: &[Copy]) -> anyhow::Result<Vec<Target>> {
    let (volume_disks, _) = context.vg_tool.volume_disks_degraded(domain, halves)?;
    let own = volume_disks.iter().filter(|it| domain.disks[it.disk].access == Access::Write);
    let target = |it: &VolumeDisk| {
        let array = halves.iter().find(|half| half.id == it.lv.id).map(|half| &half.array);
        let mirror: Vec<_> =
            halves.iter().filter(|half| Some(&half.array) == array).map(|it| it.volume.clone()).collect();
        let volumes = if mirror.is_empty() { vec![it.lv.volume.to_string()] } else { mirror };
        Target { vdev: domain.disks[it.disk].vdev.clone(), volumes }
    };
    Ok(own.map(target).collect())
}

fn choose(mut targets: Vec<Target>, vdev: Option<&str>) -> Result<Target, String> {
    let all = targets.iter().map(|target| target.vdev.as_str()).collect::<Vec<_>>().join(", ");
    let at = match vdev {
        _ if targets.is_empty() => return Err("has no volume that can grow: read-only and shared ones cannot".into()),
        Some(vdev) => targets.iter().position(|target| target.vdev == vdev),
        None => {
            // Nobody wants to grow the seed for cloud-init that domu-new(8) has made.
            targets.retain(|target| !target.volumes.iter().all(|volume| volume.ends_with("_seed")));
            let is_one_disk =
                targets.first().is_some_and(|first| targets.iter().all(|target| target.volumes == first.volumes));
            is_one_disk.then_some(0)
        }
    };
    let at = at.ok_or_else(|| format!("name one of its disks before the size: {all}"))?;
    Ok(targets.remove(at))
}

/// The sizes of these volumes in bytes.
fn sizes(context: &Context, volumes: &[String]) -> anyhow::Result<Vec<u64>> {
    #[derive(Deserialize)]
    struct Row {
        lv_full_name: String,
        lv_size: String,
    }
    let rows: Vec<Row> = context.vg_tool.report("lvs", "lv_full_name,lv_size")?;
    let size = |volume: &String| {
        let size = rows.iter().find(|row| row.lv_full_name == *volume).and_then(|row| row.lv_size.parse().ok());
        size.with_context(|| format!("{volume}: the volume group has no such volume"))
    };
    volumes.iter().map(size).collect()
}

/// The commands that make an ext4 in the guest use the new space.
fn commands_for_guest(vdev: &str, is_mirror: bool) -> String {
    let disk = format!("/dev/xvd{}", ["xvd", "sd", "hd"].iter().find_map(|it| vdev.strip_prefix(it)).unwrap_or(vdev));
    let is_partition = vdev.ends_with(|c: char| c.is_ascii_digit());
    if is_mirror {
        "mdadm --grow --size=max /dev/md0 && resize2fs /dev/md0".into()
    } else if is_partition {
        format!("resize2fs {disk}")
    } else {
        format!("resize2fs {disk}, or with partitions: growpart {disk} N && resize2fs {disk}N")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_disk_may_be_left_out_if_there_is_only_one() {
        let chosen = |disks: &[(&str, &str)], vdev| {
            let target = |(vdev, volumes): &(&str, &str)| Target {
                vdev: (*vdev).into(),
                volumes: volumes.split(' ').map(String::from).collect(),
            };
            choose(disks.iter().map(target).collect(), vdev).map(|target| target.volumes.join(" "))
        };
        let disks = [("xvda1", "m0 m1"), ("xvda2", "m0 m1"), ("xvdb", "data")];
        assert_eq!(chosen(&disks[..2], None).unwrap(), "m0 m1");
        assert_eq!(chosen(&disks, Some("xvda2")).unwrap(), "m0 m1");
        for vdev in [None, Some("xvdc")] {
            assert_eq!(chosen(&disks, vdev).unwrap_err(), "name one of its disks before the size: xvda1, xvda2, xvdb");
        }
        assert_eq!(chosen(&[("xvdd", "web_seed"), ("xvda", "web")], None).unwrap(), "web");
        assert!(chosen(&[], None).is_err());
    }
}
