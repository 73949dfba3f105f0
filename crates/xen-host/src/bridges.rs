//! Makes the bridge of a VLAN when a guest needs it, and keeps a guest's MTU from changing that of its bridge.
//!
//! Xen's script `vif-bridge` cannot tag a guest's frames. So each VLAN has a bridge of its own, whose name describes it:
//! `xenbr0v30` is VLAN 30 on the NIC of `xenbr0`. On a host that cannot make that bridge, the guest does not start. It never
//! lands in another network.

use std::fs;
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context, bail, ensure};

use crate::notes::{Guard, RunDir};
use crate::program::Program;

const INTERFACES: &str = "/sys/class/net";
/// Has a line `NAME | ID | LOWER` for each VLAN interface.
const VLANS: &str = "/proc/net/vlan/config";
/// The interface group that tells our bridges from those of the administrator.
const GROUP: &str = "99999";
/// The MAC address of the host's end of each guest's NIC. It is the highest one, because a bridge takes the lowest of its ports.
const GUEST_PORT_ADDRESS: &str = "fe:ff:ff:ff:ff:ff";
const LONGEST_NAME: usize = 15;
const IP_TIMEOUT: Duration = Duration::from_secs(30);

/// The untagged bridge and the VLAN that a bridge's name stands for.
#[must_use]
pub fn vlan_of(bridge: &str) -> Option<(&str, u16)> {
    let (base, digits) = bridge.rsplit_once('v')?;
    let is_plain = bridge.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"_.-".contains(&byte));
    let id: u16 = digits.parse().ok()?;
    let is_valid_id = (1..4095).contains(&id) && !digits.starts_with('0');
    let is_valid_base = is_plain && base.starts_with(char::is_alphanumeric);
    if is_valid_id && is_valid_base { Some((base, id)) } else { None }
}

/// Whether this host has a Linux bridge of that name.
#[must_use]
pub fn exists(bridge: &str) -> bool {
    path(bridge).join("bridge").exists()
}

fn path(interface: &str) -> PathBuf {
    Path::new(INTERFACES).join(interface)
}

fn read(interface: &Path, file: &str) -> String {
    fs::read_to_string(interface.join(file)).unwrap_or_default().trim_end().into()
}

fn ip(words: &[&str]) -> anyhow::Result<()> {
    Program::named("ip").ask(&[&["link"], words].concat(), IP_TIMEOUT).map(drop)
}

/// Keeps other processes from changing a bridge meanwhile.
fn lock() -> anyhow::Result<Guard> {
    RunDir::open()?.lock_hidden("bridges.lock")
}

/// The ports of a bridge that do not lead to guests.
fn uplinks(interfaces: &Path, bridge: &str) -> Vec<String> {
    let ports = fs::read_dir(interfaces.join(bridge).join("brif")).into_iter().flatten().flatten();
    let is_guests = |port: &Path| port.join("tun_flags").exists() || read(port, "address") == GUEST_PORT_ADDRESS;
    ports.filter_map(|port| port.file_name().into_string().ok()).filter(|it| !is_guests(&interfaces.join(it))).collect()
}

/// Whether this bridge exists, and somebody else has made it.
#[must_use]
pub fn is_foreign(bridge: &str) -> bool {
    let group = read(&path(bridge), "netdev_group");
    !group.is_empty() && group != GROUP
}

/// Whether this is a bridge of ours without an uplink. A VLAN's interface goes away with the bond below it.
#[must_use]
pub fn is_unfinished(bridge: &str) -> bool {
    read(&path(bridge), "netdev_group") == GROUP && uplinks(Path::new(INTERFACES), bridge).is_empty()
}

/// Makes or completes the bridge, if its name is that of a VLAN.
pub fn provide(bridge: &str) -> anyhow::Result<()> {
    let Some((base, id)) = vlan_of(bridge) else { return Ok(()) };
    let is_complete = path(bridge).exists() && !is_unfinished(bridge);
    if is_complete || !exists(base) {
        return Ok(());
    }
    let _lock = lock()?;
    make(bridge, base, &id.to_string()).with_context(|| format!("cannot set up VLAN {id} of {base}"))
}

fn make(bridge: &str, base: &str, id: &str) -> anyhow::Result<()> {
    ensure!(bridge.len() <= LONGEST_NAME, "{bridge} is too long for the name of a bridge");
    let vlans = fs::read_to_string(VLANS).unwrap_or_default();
    let (nic, port) = port_for(Path::new(INTERFACES), &vlans, base, id)?;
    for (name, kind) in [(&*port, &["link", &nic, "type", "vlan", "id", id][..]), (bridge, &["type", "bridge"])] {
        if !path(name).exists() {
            ip(&[&["add", "name", name, "group", GROUP], kind].concat())?;
        }
        // The host takes no part in the guests' network. This fails if it has no IPv6.
        let _ = fs::write(format!("/proc/sys/net/ipv6/conf/{name}/disable_ipv6"), "1");
        fs::write(format!("/proc/sys/net/ipv4/conf/{name}/rp_filter"), "1")?;
        ip(&["set", "dev", name, "arp", "off", "up"])?;
    }
    ip(&["set", "dev", &port, "master", bridge])
}

/// The NIC of the bridge `base`, and the name for the VLAN's interface on it. That interface takes all frames of its
/// VLAN, so nobody else on this host may be using them.
fn port_for(interfaces: &Path, vlans: &str, base: &str, id: &str) -> anyhow::Result<(String, String)> {
    const REMEDY: &str = "make a bridge for the VLAN on each host, and name that bridge";
    ensure!(
        read(&interfaces.join(base), "bridge/vlan_filtering") != "1",
        "the bridge {base} filters VLANs itself: {REMEDY}"
    );
    let [nic] = &uplinks(interfaces, base)[..] else { bail!("the bridge {base} has no NIC, or several: {REMEDY}") };
    let port = format!("vlan{id}-{}", read(&interfaces.join(nic), "ifindex"));
    for line in vlans.lines() {
        let [name, own, lower] = line.split('|').map(str::trim).collect::<Vec<_>>()[..] else { continue };
        let is_same_vlan = own == id && (lower == nic || lower == base);
        ensure!(name != nic, "the bridge {base} is in VLAN {own} already: {REMEDY}");
        ensure!(name == port || !is_same_vlan, "this host uses VLAN {id} on its interface {name}: {REMEDY}");
    }
    Ok((nic.clone(), port))
}

/// Makes the host's end of a new NIC a port of the bridge.
pub fn add_guest_port(port: &str, bridge: &str, mtu: u32) -> anyhow::Result<()> {
    let mtu = mtu.to_string();
    ip(&["set", "dev", port, "address", GUEST_PORT_ADDRESS, "mtu", &mtu, "master", bridge, "up"])
}

/// Takes a guest's port out of its bridge. The kernel may remove the interface at any moment, which does that too.
pub fn remove_guest_port(port: &str) -> anyhow::Result<()> {
    if !path(port).exists() {
        return Ok(());
    }
    let removed = ip(&["set", "dev", port, "down", "nomaster"]);
    if path(port).exists() { removed } else { Ok(()) }
}

/// Puts a guest's port into the bridge that it was in.
pub fn put_back(port: &str, bridge: &str) -> anyhow::Result<()> {
    ensure!(exists(bridge), "there is no Linux bridge {bridge}");
    // The port would get the default VLAN, which may be another guest's network.
    ensure!(
        read(&path(bridge), "bridge/vlan_filtering") != "1",
        "{bridge} filters VLANs: migrate or restart the guest"
    );
    keep_mtu(bridge, mtu(port).unwrap_or(u32::MAX))?;
    ip(&["set", "dev", port, "master", bridge])
}

/// The largest packet that passes the bridge and its NICs.
#[must_use]
pub fn carries(bridge: &str) -> Option<u32> {
    uplinks(Path::new(INTERFACES), bridge).iter().filter_map(|nic| mtu(nic)).chain(mtu(bridge)).min()
}

pub(crate) fn mtu(interface: &str) -> Option<u32> {
    read(&path(interface), "mtu").parse().ok()
}

/// Prepares for a NIC of this MTU. A bridge takes the least MTU of its ports until its own was changed once, so the NIC
/// would lower that of the host, and of the guests that start later.
pub fn keep_mtu(bridge: &str, nic_mtu: u32) -> anyhow::Result<()> {
    if !exists(bridge) {
        return Ok(());
    }
    let _lock = lock()?;
    let Some(own) = mtu(bridge).filter(|own| *own > nic_mtu) else { return Ok(()) };
    // A step down would lower the host's VLANs on the bridge for good.
    for size in [own + 1, own] {
        ip(&["set", "dev", bridge, "mtu", &size.to_string()])?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_name_stands_for_a_vlan_only_in_one_spelling() {
        assert_eq!(["xenbr0v30", "vmbr1v4094"].map(vlan_of), [Some(("xenbr0", 30)), Some(("vmbr1", 4094))]);
        assert_eq!(["xenbr0", "v3", "bv0", "bv03", "bv+3", "bv4095", "../bv3", "-bv3"].map(vlan_of), [None; 8]);
    }

    #[test]
    fn a_vlan_that_the_host_uses_is_not_taken_from_it() {
        let folder = tempfile::tempdir().unwrap();
        let add = |port: &str, file: &str, text: &str| {
            ["", "br/brif"].iter().for_each(|it| fs::create_dir_all(folder.path().join(it).join(port)).unwrap());
            fs::write(folder.path().join(port).join(file), text).unwrap();
        };
        let port = |vlans| port_for(folder.path(), vlans, "br", "30").map_or_else(|it| it.to_string(), |it| it.1);
        add("web", "address", "fe:ff:ff:ff:ff:ff\n");
        assert!(port("").contains("no NIC"));
        add("eth0", "ifindex", "2\n");
        assert_eq!(port("VLAN Dev name\t | VLAN ID\nvlan30-2  | 30  | eth0\na | 3 | eth0\nb | 30 | eth1"), "vlan30-2");
        assert!(port("san | 30 | eth0").contains("interface san") && port("san | 30 | br").contains("interface san"));
        assert!(port("eth0 | 7 | bond0").contains("in VLAN 7"));
    }
}
