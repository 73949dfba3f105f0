//! Which host has each disk of a group, so that the legs of a mirrored volume lie on different hosts.

use std::cell::LazyCell;
use std::collections::BTreeSet;

use lvm2_edit::disks;
use lvm2_format::mirrored::Mirrored;
use lvm2_format::{Lv, Vg};
use nines_proto::records::mirrors::Leg;

use crate::changes::opened::Opened;
use crate::changes::session::Session;
use crate::cluster::homes::{host_of, nodes_by_owner};
use crate::cluster::legs::Record;

/// The host of each physical volume of the group. The name is empty for this host's disks, and for missing disks.
#[must_use]
pub fn hosts(opened: &Opened) -> Vec<String> {
    let nodes = opened.cluster.as_ref().map(|_| nodes_by_owner()).unwrap_or_default();
    let host = |device: &Option<usize>| device.map(|device| host_of(&opened.world.pvs[device], &nodes));
    opened.group().devices.iter().map(|device| host(device).unwrap_or_default()).collect()
}

/// The node whose disk has the start of a volume. `hosts` is the result of [`hosts`].
#[must_use]
pub fn home_of(opened: &Opened, hosts: &[String], vg: &Vg, lv: &Lv) -> String {
    match disks(vg, lv).first() {
        Some(&pv) if !hosts[pv].is_empty() => hosts[pv].clone(),
        _ => opened.cluster.as_ref().map(|cluster| cluster.node.clone()).unwrap_or_default(),
    }
}

/// Warns if all legs of the volume `name` are on the disks of one host.
pub fn warn_of_one_host(session: &Session, vg: &Vg, name: &str, hosts: &[String]) {
    if !vg.is_clustered() {
        return;
    }
    let Some(mirrored) = vg.lv(name).and_then(|lv| Mirrored::of(vg, lv)) else { return };
    let mut used = mirrored.legs.iter().flat_map(|leg| disks(vg, leg.image)).map(|pv| &hosts[pv]);
    if used.next().is_some_and(|first| used.all(|host| host == first)) {
        session.say.warning(format_args!("All legs of {}/{name} are on the disks of one host.", vg.name));
    }
}

/// Warns if a change of a clustered group leaves all copies of `name` on one host. `parts` have them, as placed in `vg`.
pub fn warn_of_last_host(session: &Session, opened: &Opened, vg: &Vg, name: &str, parts: &[&Lv]) {
    let hosts = hosts(opened);
    let used = parts.iter().filter_map(|part| vg.lvs.with_id(part.id)).flat_map(|part| disks(vg, part));
    let used = Vec::from_iter(used.map(|pv| &hosts[pv]).collect::<BTreeSet<_>>());
    if vg.is_clustered()
        && let Some(cluster) = &opened.cluster
        && let [host] = &used[..]
    {
        let host = if host.is_empty() { &cluster.node } else { *host };
        session.say.warning(format_args!("If {host} fails, no copy of {}/{name} will be left.", vg.name));
    }
}

/// Records the names and the hosts of the legs of new, renamed and moved volumes. vg-keeper does that only for active volumes, and
/// the others must be counted and rebuilt too. A failure is left to the next activation.
pub fn record_homes(opened: &Opened, old: &Vg) {
    let vg = opened.vg();
    let hosts = LazyCell::new(|| hosts(opened));
    let is_new = |lv: &&Lv| old.name != vg.name || old.lvs.with_id(lv.id).is_none_or(|was| was.name != lv.name);
    let ids = |vg: &Vg, part: &Lv| disks(vg, part).into_iter().map(|pv| vg.pvs[pv].id).collect::<Vec<_>>();
    let has_moved = |part: &Lv| {
        let is_elsewhere =
            old.lvs.with_id(part.id).is_some_and(|was| ids(old, was).iter().any(|id| !ids(&vg, part).contains(id)));
        is_elsewhere && disks(&vg, part).into_iter().map(|pv| &hosts[pv]).collect::<BTreeSet<_>>().len() == 1
    };
    if !vg.is_clustered() {
        return;
    }
    for lv in &vg.lvs {
        let Some(mirrored) = Mirrored::of(&vg, lv) else { continue };
        if !is_new(&lv) && !mirrored.legs.iter().any(|leg| has_moved(leg.image)) {
            continue;
        }
        let _ = Record::update(&vg, lv, &mirrored, |record| {
            for (Leg { copy, .. }, parts) in record.legs_mut().iter_mut().zip(&mirrored.legs) {
                if !copy.home.is_empty() {
                    continue;
                }
                copy.home = home_of(opened, &hosts, &vg, parts.image);
                copy.size = vg.sectors(parts.image) * 512;
                let devices = disks(&vg, parts.image).into_iter().filter_map(|pv| opened.group().devices[pv]);
                let present: Vec<_> = devices.filter_map(|at| opened.world.pvs[at].device.remote_address()).collect();
                copy.exports.retain(|address| !has_moved(parts.image) || present.contains(address));
            }
            record.put()
        });
    }
}
