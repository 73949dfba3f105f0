//! Which host has each disk of a group, so that the legs of a mirrored volume lie on different hosts.

use std::fs;

use lvm2_edit::disks;
use lvm2_format::Vg;
use lvm2_format::mirrored::Mirrored;
use nines_proto::ctl::Client;
use nines_proto::records::hosts_by_mac;
use nines_proto::records::keys;

use crate::opened::Opened;
use crate::session::Session;

/// A name for the host of each physical volume; empty for this host. An AoE disk belongs to the node whose xen-keeper
/// has reported its target's Ethernet address. If no node has, the address serves as the name.
#[must_use]
pub fn hosts(opened: &Opened) -> Vec<String> {
    let ask = |_| Client::connect(None).ok()?.snapshot(keys::HOST).ok();
    let hosts = opened.cluster.as_ref().and_then(ask).map(|(status, entries, _)| hosts_by_mac(&status, &entries));
    let hosts = hosts.unwrap_or_default();
    let host = |device: &Option<usize>| {
        let folder = fs::canonicalize(&opened.world.pvs[(*device)?].device.sysfs).ok()?;
        // A partition has no file `mac`, but its disk has.
        let mac = folder.ancestors().take(2).find_map(|folder| fs::read_to_string(folder.join("mac")).ok())?;
        Some(hosts.get(mac.trim()).cloned().unwrap_or(mac))
    };
    opened.group().devices.iter().map(|device| host(device).unwrap_or_default()).collect()
}

/// Warns if the loss of one host would take all legs of the volume `name`.
pub fn warn_of_one_host(session: &Session, vg: &Vg, name: &str, hosts: &[String]) {
    let Some(mirrored) = vg.lv(name).and_then(|lv| Mirrored::of(vg, lv)).filter(|_| vg.is_clustered()) else { return };
    let mut used = mirrored.legs.iter().flat_map(|leg| disks(vg, leg.image)).map(|pv| &hosts[pv]);
    if used.next().is_some_and(|first| used.all(|host| host == first)) {
        session.say.warning(format_args!("All legs of {}/{name} are on the disks of one host.", vg.name));
    }
}
