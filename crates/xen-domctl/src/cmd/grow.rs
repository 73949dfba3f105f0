//! `xen-domctl grow`: extends the volumes of one disk of a guest.
//!
//! md's superblock may be at the end of each half of the guest's mirror, and can only be moved while the guest does not
//! use that half. So one half after the other is failed, extended, and resynced by its bitmap.

use std::io::Write;
use std::thread::sleep;
use std::time::{Duration, Instant};

use anyhow::Context as _;
use md_format::Superblock;
use nines_cli::{Exit, No, log, now};
use nines_proto::records::Access;
use nines_proto::records::copies::Copy;
use nines_sys::blk::Disk;
use nines_sys::dm::Control;
use replica::KeeperLock;
use serde::Deserialize;
use serde_json::json;
use xen_host::domain::Domain;

use super::backup::lock::clear_away;
use super::heal::rebuild::take_away;
use super::sizes::mebibytes;
use crate::cluster::Cluster;
use crate::context::Context;
use crate::definition::{Definition, copies, running_here};
use crate::mirror::{all_gates, superblock};
use crate::volume::Surveyed;
use crate::volume::disks::Disks;

/// The reason in the record of a half that is out of its mirror for this command.
const GROWING: &str = "it is being extended";
/// How long a stale half may show no resync. An idle guest notices its loss only at its next write.
const BEGINS: Duration = Duration::from_secs(180);
/// How long a resync may stay at the same percentage.
const STUCK: Duration = Duration::from_secs(3600);
const LOOK: Duration = Duration::from_millis(250);

/// A size in bytes.
#[derive(Debug, Clone, Copy)]
pub enum Size {
    To(u64),
    By(u64),
}

/// # Errors
/// `text` is not a size.
pub fn size(text: &str) -> Result<Size, String> {
    let bytes = |text| mebibytes(text).map(|size| u64::from(size) << 20);
    text.strip_prefix('+').map_or_else(|| bytes(text).map(Size::To), |more| bytes(more).map(Size::By))
}

/// One disk as the guest's administrator sees it: a volume, or the halves of a mirror.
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
    let disks = Disks::read(&context.vg_tool, &cluster.client.status()?.node)?;
    // A half stays on its host. Both are checked first, so that the mirror is not degraded in vain.
    let place = |(volume, size): &(&String, u64)| match disks.room_beside(volume) {
        _ if !is_mirror => Ok(Vec::new()),
        (disks, free) if free >= wanted - size => Ok(disks),
        (_, free) => Err(No(format!("{name}: the host of {volume} has only {} MiB free", free >> 20))),
    };
    let places = small.iter().map(place).collect::<Result<Vec<_>, _>>()?;
    for ((volume, _), disks) in small.iter().zip(places) {
        let extend = || context.vg_tool.extend(volume, wanted, &disks);
        let grown =
            if runs && is_mirror { grow_half(context, &mut cluster, (name, volume), wanted, extend) } else { extend() };
        grown.inspect_err(|_| {
            log(format_args!("{name}: to go on later: xen-domctl grow {name} {vdev} {}", wanted >> 20));
        })?;
    }
    let (changed, size) = (present < wanted, self::sizes(context, &volumes)?.into_iter().min().unwrap_or(0));
    let in_guest = left_to_type(&vdev, is_mirror);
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
    let (surveyed, _) = context.vg_tool.survey_degraded(domain, halves)?;
    let own = surveyed.iter().filter(|it| domain.disks[it.disk].access == Access::Write);
    let target = |it: &Surveyed| {
        let array = halves.iter().find(|half| half.id == it.on.id).map(|half| &half.array);
        let mirror: Vec<_> =
            halves.iter().filter(|half| Some(&half.array) == array).map(|it| it.volume.clone()).collect();
        let volumes = if mirror.is_empty() { vec![it.on.volume.to_string()] } else { mirror };
        Target { vdev: domain.disks[it.disk].vdev.clone(), volumes }
    };
    Ok(own.map(target).collect())
}

fn choose(mut targets: Vec<Target>, vdev: Option<&str>) -> Result<Target, String> {
    let all = targets.iter().map(|target| target.vdev.as_str()).collect::<Vec<_>>().join(", ");
    let at = match vdev {
        _ if targets.is_empty() => return Err("has no volume that it alone writes to".into()),
        Some(vdev) => targets.iter().position(|target| target.vdev == vdev),
        None => {
            // Nobody wants to grow the seed for cloud-init that domu-new(8) has made.
            targets.retain(|target| !target.volumes.iter().all(|volume| volume.ends_with("_seed")));
            targets.first().filter(|first| targets.iter().all(|target| target.volumes == first.volumes)).map(|_| 0)
        }
    };
    at.map(|at| targets.remove(at)).ok_or_else(|| format!("name one of its disks before the size: {all}"))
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

/// Has `extend` make one half of a running guest's mirror `size` bytes long, and returns when the mirror is whole.
fn grow_half(
    context: &Context,
    cluster: &mut Cluster,
    (name, volume): (&str, &str),
    size: u64,
    extend: impl FnOnce() -> anyhow::Result<()>,
) -> anyhow::Result<()> {
    let half = wait_until_whole(context, cluster, name, volume)?;
    let (run, _, guard) = context.guard(name)?;
    guard.mark_brief()?;
    let refusal = |why: &str| No(format!("{name}: {volume} cannot leave the guest's mirror: {why}"));
    let gates = all_gates();
    let open_gate = |half: &Copy| gates.iter().find(|gate| gate.id == half.id && gate.holds && !gate.failed);
    let gate = open_gate(&half).filter(|_| KeeperLock::is_running());
    let gate = gate.ok_or_else(|| refusal("its disk has failed, or vg-keeper does not run"))?;
    if Disk::open(&gate.device(), false, false).and_then(|disk| Superblock::for_new_end(&disk, size))?.is_none() {
        return extend();
    }
    if half.taken_back == Some(false) {
        return Err(refusal(NO_POLICY).into());
    }
    // The record may not know yet that the other half has failed. Reading its superblock shows that its disk works.
    let own = superblock(&gate.device())?;
    let works = |other: &Copy| {
        let read = open_gate(other).and_then(|gate| superblock(&gate.device()).ok()?);
        read.zip(own.as_ref()).is_some_and(|(other, own)| own.counts(&other) && !other.lacks_data())
    };
    let others = copies(cluster, name)?.into_iter().filter(|other| other.array == half.array && other.id != half.id);
    let partner = others.into_iter().find(works).ok_or_else(|| refusal("no other half works"))?;
    anyhow::ensure!(!context.is_interrupted(), "{name}: interrupted");
    // vg-keeper never takes a half that needs a full resync for in sync, although the guest still writes to it.
    cluster.change_copies(name, |record| {
        if record.copy(&partner.id).is_some_and(|partner| partner.is_in_sync()) {
            *record = record.with_spoiled(&half.id, now(), GROWING);
        }
    })?;
    cluster.catch_up()?;
    let half = copy(cluster, name, volume)?;
    if half.is_in_sync() {
        return Err(refusal("the other half has just become stale").into());
    }
    log(format_args!("{name}: {volume} is out of the guest's mirror until it is extended"));
    gate.fail(&Control::open()?)?;
    // From now on md gets an error for each write that the half misses, so its bitmap is enough for the resync.
    cluster.change_copies(name, |record| {
        let own = record.copies.iter_mut().filter(|own| own.id == half.id && own.why == GROWING);
        own.for_each(|own| own.overwrite = false);
    })?;
    take_away(context, &run, name, &half).with_context(|| format!("{name}: {volume}"))?;
    extend()?;
    // vg-keeper needs the guard to attach the half again.
    drop(guard);
    wait_until_whole(context, cluster, name, volume).map(drop)
}

const NO_POLICY: &str = "the guest does not take a half back into its mirror by itself: see EXAMPLES in vg-keeper(8)";

fn copy(cluster: &mut Cluster, name: &str, volume: &str) -> anyhow::Result<Copy> {
    let copy = copies(cluster, name)?.into_iter().find(|copy| copy.volume == volume);
    copy.with_context(|| format!("{name}: {volume} is no half of a mirror any more"))
}

/// Waits until all halves of the mirror with `volume` are in sync, and returns that volume's record.
fn wait_until_whole(context: &Context, cluster: &mut Cluster, name: &str, volume: &str) -> anyhow::Result<Copy> {
    let (mut idle_since, mut told) = (Instant::now(), None);
    loop {
        cluster.require_ours(name)?;
        let half = copy(cluster, name, volume)?;
        let Some(stale) = copies(cluster, name)?.into_iter().find(|it| it.array == half.array && !it.is_in_sync())
        else {
            return Ok(half);
        };
        let progress = stale.progress();
        if progress != told {
            idle_since = Instant::now();
        }
        if let Some(progress) = progress.as_ref().filter(|_| progress != told) {
            log(format_args!("{name}: {} is {progress}", stale.volume));
        }
        told = progress;
        let is_ours = stale.why == GROWING;
        let limit = if stale.fill.is_some() { STUCK } else { BEGINS };
        if context.is_interrupted() || !is_ours && stale.fill.is_none() || idle_since.elapsed() >= limit {
            let why = if is_ours && stale.taken_back == Some(false) { NO_POLICY } else { "see xen-domctl copies" };
            return Err(No(format!("{name}: {} is not in sync; {why}", stale.volume)).into());
        }
        sleep(LOOK);
    }
}

/// The commands that make an ext4 in the guest use the new space.
fn left_to_type(vdev: &str, is_mirror: bool) -> String {
    let disk = format!("/dev/xvd{}", ["xvd", "sd", "hd"].iter().find_map(|it| vdev.strip_prefix(it)).unwrap_or(vdev));
    match vdev.ends_with(|c: char| c.is_ascii_digit()) {
        _ if is_mirror => "mdadm --grow --size=max /dev/md0 && resize2fs /dev/md0".into(),
        true => format!("resize2fs {disk}"),
        false => format!("resize2fs {disk}, or with partitions: growpart {disk} N && resize2fs {disk}N"),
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
