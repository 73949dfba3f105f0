//! Refuses to destroy the data of a domain that is enrolled with `--protect`.

use lvm2_format::{Lv, Vg};
use nines_cli::clean;
use nines_proto::records::{Enrolment, keys};

use crate::args::stop::{Context, Result, Stop};
use crate::changes::guest_md;
use crate::changes::opened::Opened;
use crate::cluster::lock::Cluster;

/// Checks the volumes that `new` lacks or has made smaller.
///
/// # Errors
/// One of them is protected.
pub fn check_change(opened: &mut Opened, new: &Vg) -> Result<()> {
    let old = opened.vg();
    for (lv, refusal) in refusals(opened.cluster.as_mut(), &old, &suffering(&old, new))? {
        // Halves of a guest's mirror are exempt: a half can be rebuilt, and an enrolled domain keeps its last half in sync.
        if !guest_md::is_half(opened, lv)? {
            return Err(refusal);
        }
    }
    Ok(())
}

/// The same for a restore of the metadata.
///
/// # Errors
/// One of them is protected.
pub fn check_restore(cluster: Option<&mut Cluster>, old: &Vg, new: &Vg) -> Result<()> {
    refusals(cluster, old, &suffering(old, new))?.pop().map_or(Ok(()), |(_, refusal)| Err(refusal))
}

fn suffering<'a>(old: &'a Vg, new: &Vg) -> Vec<&'a Lv> {
    old.lvs
        .iter()
        .filter(|lv| new.lvs.with_id(lv.id).is_none_or(|after| new.sectors(after) < old.sectors(lv)))
        .collect()
}

/// Checks a volume that is about to be overwritten.
///
/// # Errors
/// It is protected.
pub fn check_volume(opened: &mut Opened, vg: &Vg, lv: &Lv) -> Result<()> {
    refusals(opened.cluster.as_mut(), vg, &[lv])?.pop().map_or(Ok(()), |(_, refusal)| Err(refusal))
}

fn refusals<'a>(cluster: Option<&mut Cluster>, vg: &Vg, lvs: &[&'a Lv]) -> Result<Vec<(&'a Lv, Stop)>> {
    let Some(cluster) = cluster.filter(|_| !lvs.is_empty()) else { return Ok(Vec::new()) };
    let mut refusals = Vec::new();
    for entry in cluster.client.keys(keys::DOMAIN, true).at(&vg.name)?.1 {
        let Ok(Enrolment { protect: true, volumes, .. }) = serde_json::from_str(&entry.value) else { continue };
        let domain = clean(&entry.key[keys::DOMAIN.len()..]);
        for lv in lvs.iter().filter(|lv| volumes.contains(&format!("{}/{}", vg.name, lv.name))) {
            let refusal =
                Stop::failed(format_args!("{}/{} is a disk of the protected domain {domain}.", vg.name, lv.name));
            refusals.push((*lv, refusal.then(format_args!("Run this first: xen-domctl set {domain} --reset protect"))));
        }
    }
    Ok(refusals)
}
