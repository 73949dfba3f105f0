//! This host's network cards, and whether they have a link.

use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};

const INTERFACES: &str = "/sys/class/net";

/// The Ethernet addresses of this host's cards, as the aoe driver writes them. Bridges and other interfaces without a
/// device are left out, because several hosts may use the same address for them.
pub fn cards() -> BTreeSet<String> {
    entries(Path::new(INTERFACES)).filter_map(|(_, interface)| card_address(&interface)).collect()
}

/// The bridges that have physical ports, but no carrier on any of them.
pub fn unplugged() -> BTreeSet<String> {
    unplugged_in(Path::new(INTERFACES))
}

fn unplugged_in(interfaces: &Path) -> BTreeSet<String> {
    let bridges = entries(interfaces).filter(|(_, interface)| interface.join("bridge").exists());
    bridges.filter(|(_, bridge)| has_carrier(bridge) == Some(false)).map(|(name, _)| name).collect()
}

/// Whether the interface reaches the network through a card. `None`: it has no card. A bridge, a bond and a VLAN have a
/// link `lower_NAME` to each interface below them.
fn has_carrier(interface: &Path) -> Option<bool> {
    let lower = entries(interface).filter(|(name, _)| name.starts_with("lower_"));
    let below = card_address(interface).is_some() || lower.filter_map(|(_, lower)| has_carrier(&lower)).max()?;
    // The file cannot be read while the interface is set down.
    Some(below && fs::read_to_string(interface.join("carrier")).is_ok_and(|carrier| carrier.trim() == "1"))
}

/// The Ethernet address of the interface, if it is a card.
fn card_address(interface: &Path) -> Option<String> {
    let address = fs::read_to_string(interface.join("address")).ok()?.trim().replace(':', "");
    // Xen gives this address to the host's end of every guest's network card.
    (address != "feffffffffff" && interface.join("device").exists()).then_some(address)
}

fn entries(folder: &Path) -> impl Iterator<Item = (String, PathBuf)> {
    let entries = fs::read_dir(folder).into_iter().flatten().flatten();
    entries.map(|entry| (entry.file_name().to_string_lossy().into_owned(), entry.path()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_bridge_is_unplugged_when_none_of_its_cards_has_a_carrier() {
        let folder = tempfile::tempdir().unwrap();
        let path = |name: &str| folder.path().join(name);
        for (name, kind, lower) in [
            ("eth0", "device", ""),
            ("eth1", "device", ""),
            ("vif1.0", "device", ""),
            ("bond0", "bonding", "eth0 eth1"),
            ("bond0.7", "", "bond0"),
            ("plain", "bridge", "eth0 vif1.0"),
            ("bonded", "bridge", "bond0.7 vif1.0"),
            ("private", "bridge", "vif1.0"),
        ] {
            fs::create_dir_all(path(name).join(kind)).unwrap();
            fs::write(path(name).join("carrier"), "1\n").unwrap();
            fs::write(path(name).join("address"), "02:00:00:00:00:01\n").unwrap();
            for lower in lower.split_whitespace() {
                std::os::unix::fs::symlink(path(lower), path(name).join(format!("lower_{lower}"))).unwrap();
            }
        }
        fs::write(path("vif1.0/address"), "fe:ff:ff:ff:ff:ff\n").unwrap();
        let pull = |name: &str| {
            fs::write(path(name).join("carrier"), "0\n").unwrap();
            Vec::from_iter(unplugged_in(folder.path())).join(" ")
        };
        assert_eq!(pull("private"), "");
        assert_eq!(pull("eth0"), "plain");
        assert_eq!(pull("eth1"), "bonded plain");
    }
}
