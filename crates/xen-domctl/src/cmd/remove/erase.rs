//! Overwrites a removed domain's volumes with zeroes, so that the next guest on their extents cannot read its data.

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

use anyhow::{Context as _, ensure};
use nines_cli::{No, log};
use nines_proto::records::{Access, Use};
use nines_sys::blk::{Aligned, Disk};
use serde::Deserialize;

use crate::cluster::Cluster;
use crate::cluster::registry::other_user;
use crate::cmd::snapshot;
use crate::context::Context;
use crate::definition::{Definition, copies};
use crate::progress;
use crate::volume::{Active, CLOSE_TIMEOUT};

/// The length of one write.
const BLOCK: usize = 4 << 20;

/// A row of `vg-tool lvs`.
#[derive(Debug, Default, Deserialize)]
struct Row {
    lv_full_name: String,
    lv_attr: String,
    lv_tags: String,
    vg_uuid: String,
    lv_uuid: String,
    /// For a snapshot, its origin's name without the group.
    origin: String,
}

impl Row {
    /// The id under which the cluster knows the volume.
    fn id(&self) -> String {
        format!("{}{}", self.vg_uuid, self.lv_uuid).replace('-', "")
    }

    fn has_tag(&self, tag: &str) -> bool {
        self.lv_tags.split(',').any(|own| own == tag)
    }

    /// Why zeroes would not reach all of the volume's data. `None`: they would.
    fn obstacle(&self, all: &[Self]) -> Option<&'static str> {
        let name = self.lv_full_name.rsplit('/').next();
        let is_its_snapshot = |other: &Self| other.vg_uuid == self.vg_uuid && Some(other.origin.as_str()) == name;
        // lvs(8) explains the letters of lv_attr.
        match self.lv_attr.as_bytes() {
            _ if all.iter().any(is_its_snapshot) => Some("has snapshots"),
            [b's' | b'S', ..] => Some("is a snapshot"),
            [b'V', .., zeroes, _, _] if *zeroes != b'z' => Some("is in a thin pool that does not zero new blocks"),
            [.., b'p', _] => Some("is on a missing disk"),
            _ => None,
        }
    }

    /// Zeroes would only fill a thin volume's pool. The pool itself zeroes a block before it gives it out again.
    fn is_thin(&self) -> bool {
        self.lv_attr.starts_with('V')
    }

    /// Whether another domain has this volume too. Says so, if yes.
    fn is_of_another(&self, cluster: &mut Cluster, name: &str) -> anyhow::Result<bool> {
        let volume = &self.lv_full_name;
        let Some(other) = other_user(cluster, name, volume, &self.id())? else { return Ok(false) };
        log(format_args!("{name}: {volume} stays, because the domain {other} has it too"));
        Ok(true)
    }
}

fn rows(context: &Context) -> anyhow::Result<Vec<Row>> {
    context.vg_tool.report("lvs", "lv_full_name,lv_attr,lv_tags,vg_uuid,lv_uuid,origin")
}

/// The tag of the volumes that are to be erased with the domain `name`.
fn tag(name: &str) -> String {
    format!("xen-domctl.remove.{name}")
}

/// The domain's snapshots, and the volumes that only it writes to: those of its enrolled file, or else those of its last start and its
/// mirrors. A host's own file does not count, because it may be out of date and name volumes that are to stay.
///
/// # Errors
/// [`No`]: one of them cannot be erased.
pub fn own_volumes(context: &Context, cluster: &mut Cluster, name: &str) -> anyhow::Result<Vec<String>> {
    let access = |used: Use| (used.id, used.access);
    let used: BTreeMap<_, _> = match Definition::find(cluster, name)?.filter(|it| it.enrolment.is_some()) {
        Some(Definition { domain, .. }) => context.vg_tool.uses(&domain)?.into_iter().map(access).collect(),
        None => {
            let halves = copies(cluster, name)?.into_iter().map(|half| (half.id, Access::Write));
            halves.chain(cluster.registered(name)?.value.volumes.into_iter().map(access)).collect()
        }
    };

    let rows = rows(context)?;
    let mut own = Vec::new();
    for row in &rows {
        let access = match used.get(&row.id()) {
            Some(access) => *access,
            None if row.has_tag(&snapshot::tag(name)) => Access::Write,
            None => continue,
        };
        let volume = &row.lv_full_name;
        if access != Access::Write {
            log(format_args!("{name}: {volume} stays, because it is read-only or shared"));
            continue;
        }
        if row.is_of_another(cluster, name)? {
            continue;
        }
        if let Some(why) = row.obstacle(&rows) {
            let hint = "remove the domain without --volumes, and its volumes with vg-tool lvremove";
            return Err(No(format!("{name}: {volume} {why}, so its data cannot be erased; {hint}")).into());
        }
        own.push(volume.clone());
    }
    Ok(own)
}

pub fn mark(context: &Context, name: &str, volumes: &[String]) -> anyhow::Result<()> {
    if volumes.is_empty() { Ok(()) } else { context.vg_tool.change("lvchange", &["--addtag", &tag(name)], volumes) }
}

/// Erases and removes the volumes that [`mark`] has tagged, and returns their names.
pub fn erase_marked(context: &Context, cluster: &mut Cluster, name: &str) -> anyhow::Result<Vec<String>> {
    let rows = rows(context)?;
    let mut erased = Vec::new();
    for row in rows.iter().filter(|row| row.has_tag(&tag(name))) {
        let volume = &row.lv_full_name;
        if !row.is_of_another(cluster, name)? {
            erase(context, row, &rows)
                .with_context(|| format!("{name}: {volume} is not removed; repeat the command to go on"))?;
            erased.push(volume.clone());
        }
    }
    Ok(erased)
}

/// Erases and removes one volume.
pub fn erase_volume(context: &Context, volume: &str) -> anyhow::Result<()> {
    let rows = rows(context)?;
    rows.iter().filter(|row| row.lv_full_name == volume).try_for_each(|row| erase(context, row, &rows))
}

fn erase(context: &Context, row: &Row, all: &[Row]) -> anyhow::Result<()> {
    let volume = &row.lv_full_name;
    ensure!(!context.is_interrupted(), "interrupted");
    // Xen's back end does not open a disk exclusively, so the open below would not notice a guest.
    ensure!(row.lv_attr.as_bytes().get(5) != Some(&b'o'), "the volume is in use on this host");
    if let Some(why) = row.obstacle(all) {
        anyhow::bail!("the volume {why}");
    }
    if !row.is_thin() {
        let used = Use::alone(volume.parse().map_err(anyhow::Error::msg)?);
        context.vg_tool.set(&used, Active::Exclusive, None)?;
        let zeroed = zero(context, volume);
        let deactivated = context.vg_tool.set_all(&[used], Active::No, CLOSE_TIMEOUT);
        deactivated.and(zeroed)?;
    }
    context.vg_tool.change("lvremove", &["--yes"], std::slice::from_ref(volume))
}

fn zero(context: &Context, volume: &str) -> anyhow::Result<()> {
    let disk = Disk::open_exclusive(&Path::new("/dev").join(volume))?;
    let zeroes = Aligned::new(0, BLOCK);
    let done = AtomicU64::new(0);
    log(format_args!("{volume}: overwriting {} MiB", disk.size() >> 20));
    progress::during(
        volume,
        disk.size() >> 20,
        || Some(done.load(Relaxed)),
        || {
            for offset in (0..disk.size()).step_by(BLOCK) {
                ensure!(!context.is_interrupted(), "interrupted");
                let length = usize::try_from(disk.size() - offset).map_or(BLOCK, |left| left.min(BLOCK));
                disk.write_aligned(offset, &zeroes[..length])?;
                done.store(offset, Relaxed);
            }
            Ok(disk.sync()?)
        },
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_volumes_whose_data_zeroes_can_reach_are_erased() {
        let row = |attr: &str| Row { lv_attr: attr.into(), lv_full_name: "vg/own".into(), ..Row::default() };
        for attr in ["-wi-------", "rwi-a-r---", "Vwi-a-tz--"] {
            assert_eq!(row(attr).obstacle(&[Row::default()]), None, "{attr}");
            let snapshot = Row { origin: "own".into(), ..Row::default() };
            assert_eq!(row(attr).obstacle(&[snapshot]), Some("has snapshots"));
        }
        for attr in ["swi-a-s---", "Vwi-a-t---", "-wi-----p-", "rwi-a-r-p-"] {
            assert!(row(attr).obstacle(&[]).is_some(), "{attr}");
        }
    }
}
