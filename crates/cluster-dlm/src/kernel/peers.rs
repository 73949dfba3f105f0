//! Tells the kernel's DLM the addresses of the nodes. Each node has a directory under `comms` in configfs.
//!
//! The daemon must also know for which boot of a node it has set the address. configfs has no field for a boot id, so
//! these are in `/run/cluster-dlm`.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::path::{Path, PathBuf};
use std::{fs, io};

use anyhow::Context;
use dlm_host::presence::DIRECTORY;
use nix::libc;

use super::{CLUSTER, make, numbers, remove, set, unless};

fn comms() -> PathBuf {
    Path::new(CLUSTER).join("comms")
}

fn comm(node: u32) -> PathBuf {
    comms().join(node.to_string())
}

fn boot_file(node: u32) -> PathBuf {
    Path::new(DIRECTORY).join(format!("boot-{node}"))
}

fn is_local(node: u32) -> bool {
    fs::read_to_string(comm(node).join("local")).is_ok_and(|text| text.trim() == "1")
}

/// The other nodes and their boot ids. The id is empty if a previous run was killed while adding or removing the node.
pub(super) fn list() -> BTreeMap<u32, String> {
    let others = numbers(&comms()).into_iter().filter(|node| !is_local(*node));
    others.map(|node| (node, fs::read_to_string(boot_file(node)).unwrap_or_default())).collect()
}

/// Gives the kernel this host's cluster, node id and address, once. From then on the kernel accepts lockspaces.
pub fn set_identity(cluster: &str, node: u32, address: IpAddr) -> anyhow::Result<()> {
    if is_local(node) {
        return Ok(());
    }
    set(&Path::new(CLUSTER).join("cluster_name"), cluster)?;
    // Without this setting, GFS2 expects a separate daemon to report dead hosts.
    set(&Path::new(CLUSTER).join("recover_callbacks"), "1")?;
    add(node, address)?;
    set(&comm(node).join("local"), "1")
}

pub fn add_peer(node: u32, boot: &str, address: IpAddr) -> anyhow::Result<()> {
    add(node, address)?;
    fs::write(boot_file(node), boot).with_context(|| boot_file(node).display().to_string())
}

fn add(node: u32, address: IpAddr) -> anyhow::Result<()> {
    remove_peer(node)?;
    make(&comm(node))?;
    set(&comm(node).join("nodeid"), node.to_string())?;
    set(&comm(node).join("addr"), socket_address(address))
}

pub fn remove_peer(node: u32) -> anyhow::Result<()> {
    unless(io::ErrorKind::NotFound, fs::remove_file(boot_file(node)), &boot_file(node))?;
    remove(&comm(node))
}

pub(super) fn remove_all() -> anyhow::Result<()> {
    numbers(&comms()).into_iter().try_for_each(remove_peer)
}

/// The address as a `struct sockaddr_storage` without a port.
fn socket_address(address: IpAddr) -> [u8; 128] {
    let (family, offset, octets) = match address {
        IpAddr::V4(address) => (libc::AF_INET, 4, address.octets().to_vec()),
        IpAddr::V6(address) => (libc::AF_INET6, 8, address.octets().to_vec()),
    };
    let mut bytes = [0; 128];
    bytes[..2].copy_from_slice(&u16::try_from(family).unwrap_or_default().to_ne_bytes());
    bytes[offset..offset + octets.len()].copy_from_slice(&octets);
    bytes
}
