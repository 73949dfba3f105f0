//! Prepares the network for a guest that starts on this host, and lets the network find the guest after a failover. The
//! guest's NICs keep their MAC addresses, so the ARP caches of its neighbours stay right. A broadcast tells the
//! switches the new port.

use std::time::Duration;

use nines_cli::{No, clean, log};
use nines_sys::packet::link::Link;
use nines_sys::packet::{Instruction, PacketSocket};
use xen_host::domain::Domain;
use xen_host::needs::{self, bridge_of, vif_value};
use xen_host::program::Program;

const RARP: u16 = 0x8035;
const BRIDGE_TIMEOUT: Duration = Duration::from_secs(10);

/// Prepares this host's bridges for the NICs of the domain `name`, and warns of an MTU that they do not carry. `vifs`
/// has xl's specification of each NIC.
pub fn prepare(name: &str, vifs: &[String]) -> anyhow::Result<()> {
    let needs = needs::of_cards(vifs);
    needs::provide(&needs).map_err(|error| No(format!("{name}: {error:#}")))?;
    for need in needs.iter().filter(|need| need.kind == "mtu" && !needs::is_here(need)) {
        log(format_args!(
            "{name}: its large network frames will be lost: this host lacks the MTU {}",
            clean(&need.name)
        ));
    }
    Ok(())
}

/// As [`prepare`], for a network that a person has just named. Nothing else would notice a bridge that no host has, so this
/// returns a message if one is missing here.
pub fn prepare_named(name: &str, vifs: &[String]) -> anyhow::Result<Option<String>> {
    prepare(name, vifs)?;
    let missing = needs::of_cards(vifs).into_iter().find(|need| need.kind == "bridge" && !needs::is_here(need));
    Ok(missing.map(|need| {
        format!("{name}: this host has no bridge {}, and cannot make it: see ip link show type bridge", need.name)
    }))
}

/// Gives each NIC without `mac=` an address that is the same at every start. xl would choose a random one. NICs are
/// numbered for each bridge, so that adding or removing a NIC changes no address in other networks.
pub fn fix_addresses(domain: &mut Domain, uuid: &str) {
    let mut vifs = domain.vifs();
    let mut bridges = Vec::new();
    for vif in vifs.iter_mut().filter(|vif| vif_value(vif, "mac").is_none()) {
        let bridge = vif_value(vif, "bridge").unwrap_or_default().to_owned();
        let number = bridges.iter().filter(|other| **other == bridge).count() % 256;
        let hash = crc32fast::hash(format!("{uuid} {bridge}").as_bytes());
        let middle = hash.to_be_bytes().map(|byte| format!("{byte:02x}")).join(":");
        *vif = format!("mac=aa:{middle}:{number:02x},{vif}").trim_end_matches([',', ' ']).to_owned();
        bridges.push(bridge);
    }
    if !bridges.is_empty() {
        domain.set_vifs(&vifs);
    }
}

/// Broadcasts a frame from the address of each NIC. Until the guest itself sends one, switches would otherwise deliver
/// its traffic to its former host. A NIC with `vlan=` is left out, because the frame would be in the wrong VLAN.
pub fn announce(domain: &Domain) {
    for vif in domain.vifs().iter().filter(|vif| vif_value(vif, "vlan").is_none()) {
        let Some(mac) = vif_value(vif, "mac") else { continue };
        let Some(bridge) = bridge_of(vif) else { continue };
        let Some(frame) = announcement(mac) else { continue };
        let Ok(link) = Link::named(&bridge) else { continue };
        let announced = broadcast(&link, &frame).and_then(|()| forget_port(&bridge, mac));
        if let Err(error) = announced {
            log(format_args!(
                "{}: its MAC address {mac} is not announced on {bridge}, so the guest may be unreachable until it sends: {error:#}",
                domain.name
            ));
        }
    }
}

fn broadcast(link: &Link, frame: &[u8]) -> anyhow::Result<()> {
    let socket = PacketSocket::open(RARP, &[Instruction::Refuse])?;
    socket.bind(link.index)?;
    socket.send(frame)?;
    Ok(())
}

/// A reverse ARP request (RFC 903), which needs no IP address. QEMU announces its guests with the same kind of frame.
fn announcement(mac: &str) -> Option<Vec<u8>> {
    let bytes: Vec<u8> = mac.split(':').map(|byte| u8::from_str_radix(byte, 16).ok()).collect::<Option<_>>()?;
    let mac: [u8; 6] = bytes.try_into().ok()?;
    // Ethernet, IPv4, the lengths of their addresses, and the operation.
    let header = [0, 1, 8, 0, 6, 4, 0, 3];
    let no_ip = [0; 4];
    let padding = [0; 18];
    Some([&[0xff; 6][..], &mac, &RARP.to_be_bytes(), &header, &mac, &no_ip, &mac, &no_ip, &padding].concat())
}

/// A Linux bridge learns nothing from its own host's frames. If it has seen the guest behind its uplink, it would drop
/// the guest's traffic from there. Without that entry it sends the traffic to all ports.
fn forget_port(bridge: &str, mac: &str) -> anyhow::Result<()> {
    let program = Program::from_env("IPROUTE_BRIDGE", "bridge");
    // This fails if the bridge has no such entry.
    let Ok(entry) = program.ask(&["-json", "fdb", "get", mac, "br", bridge], BRIDGE_TIMEOUT) else { return Ok(()) };
    let entry: serde_json::Value = serde_json::from_str(&entry)?;
    // An entry that an administrator has added has the state `static` or `permanent`.
    match (entry[0]["ifname"].as_str(), entry[0]["state"].as_str()) {
        (Some(port), Some("" | "stale")) => {
            program.ask(&["fdb", "del", mac, "dev", port, "master"], BRIDGE_TIMEOUT).map(drop)
        }
        _ => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Another result would change the addresses of existing guests.
    #[test]
    fn an_address_depends_only_on_the_uuid_the_bridge_and_the_place_on_that_bridge() {
        let fixed = |vifs: &str| {
            let file = xen_host::file::parse(format!("name = 'web'; kernel = '/k'; vif = [{vifs}]").as_bytes());
            let mut domain = Domain::resolved(&file.unwrap()).unwrap();
            fix_addresses(&mut domain, "8f07fe28-753f-2729-d76d-bdbd892f949a");
            domain.vifs()
        };
        let all = fixed("'', 'bridge=b, mac=02:00:00:00:00:01', 'bridge=b', 'bridge=b'");
        assert_eq!(all[..2], ["mac=aa:3a:46:59:e5:00", "bridge=b, mac=02:00:00:00:00:01"]);
        assert_eq!(all[2..], ["mac=aa:a1:e4:bf:57:00,bridge=b", "mac=aa:a1:e4:bf:57:01,bridge=b"]);
        assert_eq!(fixed("'bridge=b'"), all[2..3]);
    }

    #[test]
    fn only_an_ethernet_address_is_announced() {
        assert_eq!(announcement("AA:00:00:00:00:01").unwrap().len(), 60);
        assert_eq!(["", "aa:00", "aa:00:00:00:00:1ff", "-h"].map(announcement), [None, None, None, None]);
    }
}
