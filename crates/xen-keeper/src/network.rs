//! Reads this host's network interfaces from sysfs, for the host's report: their Ethernet addresses, and which bridges have
//! lost their link to the network.

use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};

pub const INTERFACES: &str = "/sys/class/net";
/// Files that name the interfaces of this host's AoE target and of its aoe driver.
const STORAGE: [&str; 2] = ["/etc/cluster/exports", "/sys/module/aoe/parameters/aoe_iflist"];
/// How many addresses are reported besides those of the NICs. The report must fit into one key of the cluster's store.
const MAX_OTHER_ADDRESSES: usize = 32;

/// The Ethernet addresses that this host's AoE frames can come from, as the aoe driver writes them.
pub fn addresses() -> BTreeSet<String> {
    let storage = STORAGE.map(|path| fs::read(path).unwrap_or_default()).join(&b'\n');
    // An editor may have saved the table of exports as UTF-16. Without its zero bytes it has the same words.
    addresses_in(Path::new(INTERFACES), &String::from_utf8_lossy(&storage).replace('\0', ""))
}

/// The NICs' permanent addresses, which identify the machine. A bond's address does not: it moves with the system disk.
/// A container has no NICs, and is known by its [`addresses`].
pub fn nic_addresses() -> BTreeSet<String> {
    let own = |(_, nic): (String, PathBuf)| {
        let present = nic_address(&nic)?;
        let permanent = fs::read_to_string(nic.join("bonding_slave/perm_hwaddr"));
        Some(permanent.map_or(present, |text| text.trim().replace(':', "")))
    };
    let nics: BTreeSet<String> = entries(Path::new(INTERFACES)).filter_map(own).collect();
    if nics.is_empty() { addresses() } else { nics }
}

/// The addresses of the NICs, of the interfaces that `storage` names, and of the bridges, bonds and VLANs above a
/// NIC. Other interfaces are left out, because several hosts may use the same address for them.
fn addresses_in(interfaces: &Path, storage: &str) -> BTreeSet<String> {
    let words =
        || storage.lines().flat_map(|line| line.split([' ', '\t', '\r', ',', '"']).take_while(|word| *word != "#"));
    let (nics, others): (Vec<_>, Vec<_>) = entries(interfaces).partition(|(_, path)| nic_address(path).is_some());
    let (named, mut others): (Vec<_>, Vec<_>) =
        others.into_iter().partition(|(name, _)| words().any(|word| word == name));
    others.retain(|(_, path)| has_carrier(path).is_some());
    others.sort();
    let others = named.into_iter().chain(others).take(MAX_OTHER_ADDRESSES);
    nics.into_iter().chain(others).filter_map(|(_, path)| address(&path)).collect()
}

/// The bridges that do not lead to the network, although they have a NIC or have had one. A bridge that has never had
/// one is private on purpose. To remember which bridges have had a NIC, this function makes a file for each
/// of them in the folder `wired`.
pub fn unplugged(interfaces: &Path, wired: &Path) -> BTreeSet<String> {
    // Each bridge that has had a NIC counts as unplugged, until it is found with a carrier.
    let mut unplugged: BTreeSet<_> = entries(wired).map(|(name, _)| name).collect();
    for (name, bridge) in entries(interfaces).filter(|(_, interface)| interface.join("bridge").exists()) {
        let Some(has_carrier) = has_carrier(&bridge) else { continue };
        let was_wired = unplugged.remove(&name);
        if !was_wired {
            // The next look tries again.
            let _ = fs::create_dir_all(wired).and_then(|()| fs::write(wired.join(&name), ""));
        }
        if !has_carrier {
            unplugged.insert(name);
        }
    }
    // It may have become a bridge of Open vSwitch.
    unplugged.retain(|name| !interfaces.join(name).exists() || interfaces.join(name).join("bridge").exists());
    unplugged
}

/// Whether this port of a bridge is down, or blocked by spanning tree (Linux, `BR_STATE_FORWARDING`).
fn is_blocked(port: &Path) -> bool {
    fs::read_to_string(port.join("brport/state")).is_ok_and(|state| state.trim() != "3")
}

/// Whether the interface reaches the network through a NIC. `None`: it has no NIC. A bridge, a bond and a VLAN have a
/// link `lower_NAME` to each interface below them.
fn has_carrier(interface: &Path) -> Option<bool> {
    let lower = entries(interface).filter(|(name, _)| name.starts_with("lower_"));
    let is_bridge = interface.join("bridge").exists();
    let passes_frames = |(_, lower): (_, PathBuf)| {
        let has_link = has_carrier(&lower)?;
        Some(has_link && !(is_bridge && is_blocked(&lower)))
    };
    // `max` is true if any lower interface passes frames, and `None` if none of them has a NIC.
    let below = if nic_address(interface).is_some() { true } else { lower.filter_map(passes_frames).max()? };
    // The file cannot be read while the interface is set down.
    Some(below && fs::read_to_string(interface.join("carrier")).is_ok_and(|carrier| carrier.trim() == "1"))
}

/// The Ethernet address of the interface, if it is a NIC.
fn nic_address(interface: &Path) -> Option<String> {
    let is_nic = interface.join("device").exists() && !leads_to_guest(interface);
    if is_nic { address(interface) } else { None }
}

/// Whether this is the host's end of a guest's NIC.
fn leads_to_guest(interface: &Path) -> bool {
    fs::read_to_string(interface.join("device/nodename")).is_ok_and(|name| name.starts_with("backend/"))
}

fn address(interface: &Path) -> Option<String> {
    let address = fs::read_to_string(interface.join("address")).ok()?.trim().replace(':', "");
    // Xen gives the first to the host's end of every guest's NIC. The second is that of lo.
    let is_placeholder = matches!(address.as_str(), "feffffffffff" | "000000000000" | "");
    if is_placeholder { None } else { Some(address) }
}

/// The name and the path of each entry of the folder. A folder that cannot be read has none.
pub fn entries(folder: &Path) -> impl Iterator<Item = (String, PathBuf)> {
    let entries = fs::read_dir(folder).into_iter().flatten().flatten();
    entries.map(|entry| (entry.file_name().to_string_lossy().into_owned(), entry.path()))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A folder as /sys/class/net. The addresses end in the interfaces' numbers, from 0.
    fn interfaces() -> tempfile::TempDir {
        let folder = tempfile::tempdir().unwrap();
        let path = |name: &str| folder.path().join(name);
        let all = [
            ("eth0", "device", ""),
            ("eth1", "device", ""),
            ("vif1.0", "device", ""),
            ("bond0", "bonding", "eth0 eth1"),
            ("bond0.7", "", "bond0"),
            ("plain", "bridge", "eth0 vif1.0"),
            ("bonded", "bridge", "bond0.7 vif1.0"),
            ("private", "bridge", "vif1.0"),
            ("ovs0", "", ""),
        ];
        for (number, (name, kind, lower)) in all.into_iter().enumerate() {
            fs::create_dir_all(path(name).join(kind)).unwrap();
            fs::write(path(name).join("carrier"), "1\n").unwrap();
            fs::write(path(name).join("address"), format!("02:00:00:00:00:0{number}\n")).unwrap();
            for lower in lower.split_whitespace() {
                std::os::unix::fs::symlink(path(lower), path(name).join(format!("lower_{lower}"))).unwrap();
            }
        }
        fs::write(path("vif1.0/address"), "fe:ff:ff:ff:ff:ff\n").unwrap();
        folder
    }

    #[test]
    fn bonds_vlans_and_bridges_above_a_card_are_reported_and_so_is_the_storage_interface() {
        let folder = interfaces();
        let numbers = |storage| addresses_in(folder.path(), storage).iter().map(|mac| &mac[11..]).collect::<String>();
        assert_eq!(numbers(""), "013456");
        assert_eq!(numbers("0 1 eth1,ovs0 /dev/sdb # not private"), "0134568");
    }

    #[test]
    fn a_bridge_is_unplugged_when_none_of_its_cards_has_a_carrier() {
        let folder = interfaces();
        let path = |name: &str| folder.path().join(name);
        let pull = |name: &str| {
            fs::write(path(name).join("carrier"), "0\n").unwrap();
            Vec::from_iter(unplugged(folder.path(), &path("wired"))).join(" ")
        };
        assert_eq!(pull("private"), "");
        assert_eq!(pull("eth0"), "plain");
        assert_eq!(pull("eth1"), "bonded plain");
    }

    #[test]
    fn so_is_one_that_has_lost_its_card_or_blocks_it_or_is_gone() {
        let folder = interfaces();
        let path = |name: &str| folder.path().join(name);
        let look = || Vec::from_iter(unplugged(folder.path(), &path("wired"))).join(" ");
        assert_eq!(look(), "");
        fs::create_dir(path("bond0.7/brport")).unwrap();
        fs::write(path("bond0.7/brport/state"), "4\n").unwrap();
        fs::remove_file(path("plain/lower_eth0")).unwrap();
        assert_eq!(look(), "bonded plain");
        fs::remove_dir_all(path("bonded")).unwrap();
        fs::remove_file(path("wired/plain")).unwrap();
        assert_eq!(look(), "bonded");
    }
}
