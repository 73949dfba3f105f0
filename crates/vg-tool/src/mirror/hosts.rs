//! Which host has each disk of a group, so that the legs of a mirrored volume lie on different hosts.

use std::collections::BTreeMap;
use std::fs;

use lvm2_edit::disks;
use lvm2_format::mirrored::Mirrored;
use lvm2_format::{Lv, Vg};
use nines_proto::ctl::Client;
use nines_proto::records::hosts_by_mac;
use nines_proto::records::keys;

use crate::opened::Opened;
use crate::scan::Found;
use crate::session::Session;

/// The node that has each Ethernet address, as the xen-keepers have reported it. Empty if cluster-join does not answer.
#[must_use]
pub fn nodes_by_mac() -> BTreeMap<String, String> {
    let snapshot = Client::connect(None).and_then(|mut client| client.snapshot(keys::HOST));
    snapshot.map(|(status, entries, _)| hosts_by_mac(&status, &entries)).unwrap_or_default()
}

/// A name for the host of a disk; empty for this host. An AoE disk belongs to the node that has its target's Ethernet
/// address. If no node has it, the address serves as the name.
#[must_use]
pub fn host_of(disk: &Found, nodes: &BTreeMap<String, String>) -> String {
    let Ok(folder) = fs::canonicalize(&disk.device.sysfs) else { return String::new() };
    // A partition has no file `mac` in sysfs, so also look in the folder of its disk.
    let mac = folder.ancestors().take(2).find_map(|folder| fs::read_to_string(folder.join("mac")).ok());
    mac.map(|mac| nodes.get(mac.trim()).map_or(mac.trim(), String::as_str).to_owned()).unwrap_or_default()
}

/// The host of each physical volume of the group.
#[must_use]
pub fn hosts(opened: &Opened) -> Vec<String> {
    let nodes = opened.cluster.as_ref().map(|_| nodes_by_mac()).unwrap_or_default();
    let host = |device: &Option<usize>| device.map(|device| host_of(&opened.world.pvs[device], &nodes));
    opened.group().devices.iter().map(|device| host(device).unwrap_or_default()).collect()
}

/// The node whose disk has the start of a volume. `hosts` is the result of [`hosts`].
#[must_use]
pub fn home_of(opened: &Opened, hosts: &[String], vg: &Vg, lv: &Lv) -> String {
    let host = disks(vg, lv).first().map(|pv| &hosts[*pv]).filter(|host| !host.is_empty());
    host.or(opened.cluster.as_ref().map(|cluster| &cluster.node)).cloned().unwrap_or_default()
}

/// Warns if all legs of the volume `name` are on the disks of one host.
pub fn warn_of_one_host(session: &Session, vg: &Vg, name: &str, hosts: &[String]) {
    let Some(mirrored) = vg.lv(name).and_then(|lv| Mirrored::of(vg, lv)).filter(|_| vg.is_clustered()) else { return };
    let mut used = mirrored.legs.iter().flat_map(|leg| disks(vg, leg.image)).map(|pv| &hosts[pv]);
    if used.next().is_some_and(|first| used.all(|host| host == first)) {
        session.say.warning(format_args!("All legs of {}/{name} are on the disks of one host.", vg.name));
    }
}
