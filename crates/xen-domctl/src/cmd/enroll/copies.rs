//! Decides whether `xen-domctl enroll` has a new domain's volumes mirrored by default: it does if another host has room
//! for a second copy. Also refuses `--copies` for volumes that cannot be mirrored.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use nines_cli::{No, log};
use nines_proto::records::copies::Entry;
use nines_proto::records::{Access, Enrolment};
use replica::guest_md::State;
use serde::Deserialize;
use xen_host::domain::Domain;
use xen_plan::Situation;

use crate::cluster::Cluster;
use crate::context::Context;
use crate::guest_md::inactive;
use crate::volume::VolumeDisk;
use crate::volume::disks::Disks;

/// A row of `lvs`.
#[derive(Deserialize)]
struct Size {
    lv_full_name: String,
    lv_size: String,
}

/// A volume that needs a second copy.
struct Single<'a> {
    group: &'a str,
    bytes: u64,
    /// The hosts with a part of it.
    homes: Vec<&'a str>,
}

/// Whether the keeper is to mirror the domain's plain volumes, which are those that are not a raid1 yet.
pub fn are_wanted(
    context: &Context,
    cluster: &mut Cluster,
    situation: &Situation,
    domain: &Domain,
    volume_disks: &[VolumeDisk],
) -> anyhow::Result<bool> {
    let plain: Vec<_> = volume_disks.iter().filter(|disk| !disk.lv.mirrored).collect();
    if plain.is_empty() || shared(domain, volume_disks).is_some() {
        return Ok(false);
    }
    // So the keeper mirrors the volumes when a second host comes.
    if situation.is_alone() {
        return Ok(true);
    }
    // A shelf outside the cluster gets no copies from a keeper.
    let mut homes = situation.groups.values().flat_map(|group| group.hosts.keys());
    if !homes.any(|home| situation.nodes.contains_key(home)) {
        return Ok(false);
    }

    let record = Entry::get(&mut cluster.client, &domain.name).map_err(anyhow::Error::msg)?.map(|entry| entry.record);
    let is_half = |id: &str| record.as_ref().is_some_and(|record| record.copy(id).is_some());
    let mut volumes = inactive::volumes(domain, &plain)?;
    volumes.retain(|volume| matches!(volume.state, State::Single) && !is_half(&volume.id));
    if volumes.is_empty() {
        return Ok(false);
    }

    let disks = Disks::read(&context.vg_tool, situation)?;
    let sizes: Vec<Size> = context.vg_tool.report("lvs", "lv_full_name,lv_size")?;
    let hosts = || situation.nodes.keys().map(String::as_str);
    let mut singles = Vec::new();
    let is_single = |row: &&Size| volumes.iter().any(|volume| volume.name == row.lv_full_name);
    for Size { lv_full_name, lv_size } in sizes.iter().filter(is_single) {
        let homes = hosts().filter(|host| disks.of_host(host).any(|disk| disk.volumes.contains(lv_full_name)));
        let group = lv_full_name.split('/').next().unwrap_or_default();
        singles.push(Single { group, bytes: lv_size.parse()?, homes: homes.collect() });
    }

    let places = singles.iter().flat_map(|single| hosts().map(|host| (single.group, host)));
    let free = places.map(|(group, host)| ((group, host), disks.free_bytes(group, host))).collect();
    let has_room = all_fit(singles, free);
    if !has_room {
        let name = &domain.name;
        log(format_args!(
            "{name}: keeps one copy, because no other host has room for a second; later: xen-domctl set {name} --copies 2"
        ));
    }
    Ok(has_room)
}

/// Whether each volume fits on a host that has no part of it. `free` has the bytes by group and host.
fn all_fit<'a>(mut singles: Vec<Single<'a>>, mut free: BTreeMap<(&'a str, &'a str), u64>) -> bool {
    singles.sort_by_key(|single| Reverse(single.bytes));
    for single in singles {
        let others =
            free.iter_mut().filter(|((group, host), _)| *group == single.group && !single.homes.contains(host));
        match others.map(|(_, bytes)| bytes).max() {
            // A leg also needs an extent for its bitmap.
            Some(bytes) if *bytes > single.bytes => *bytes -= single.bytes,
            _ => return false,
        }
    }
    true
}

/// A plain volume that other domains may use too.
fn shared<'a>(domain: &Domain, volume_disks: &'a [VolumeDisk]) -> Option<&'a VolumeDisk> {
    volume_disks.iter().find(|disk| domain.disks[disk.disk].access != Access::Write && !disk.lv.mirrored)
}

/// Refuses `--copies` for a domain that shares a volume. A volume that its host mirrors is active on one host only.
pub fn check(domain: &Domain, volume_disks: &[VolumeDisk], enrolment: &Enrolment) -> Result<(), No> {
    if enrolment.copies.is_none_or(|copies| copies <= 1) {
        return Ok(());
    }
    match shared(domain, volume_disks) {
        None => Ok(()),
        Some(VolumeDisk { lv, .. }) => Err(No(format!(
            "{}: --copies would mirror {}, which other hosts may use too; use vg-tool lvconvert -m for the other volumes",
            domain.name, lv.volume
        ))),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn all_second_copies_must_fit_on_other_hosts_of_the_same_group() {
        let fit = |sizes: &[u64], on_b: u64, on_c: u64| {
            let singles = sizes.iter().map(|&bytes| Single { group: "vg", bytes, homes: vec!["a"] });
            let free = [(("vg", "a"), 900), (("vg", "b"), on_b), (("vg", "c"), on_c), (("ssd", "b"), 900)];
            all_fit(singles.collect(), free.into())
        };
        assert!(fit(&[100], 101, 0) && fit(&[10, 100], 101, 11));
        assert!(!fit(&[100], 100, 100) && !fit(&[10, 100], 105, 0));
    }
}
