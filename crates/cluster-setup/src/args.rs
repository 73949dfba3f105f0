//! The command line of `cluster-setup`, and the parsers of its host and disk arguments.

use std::path::PathBuf;

use clap::{Parser, Subcommand};

const EXAMPLES: &str = "\
Run it as root on one of the hosts. Without --write it only prints what it would do.
After an interruption, type the same command again.

Examples:
  cluster-setup create --write --network eth1 node1:/dev/sdb node2:/dev/sdb --witness node3
  cluster-setup alerts --write admin@example.com
  cluster-setup add --write node4:/dev/sdb
  cluster-setup replace --write node2 /dev/sdc
  cluster-setup fence --write node2 ipmilan ip=192.0.2.102 lanplus=1 username=admin --password-file secret

Begin with one host and its volume group vg0, and add the others later:
  cluster-setup create --write --network eth1 --vg vg0 node1:/dev/sdb
  cluster-setup add --write node2:/dev/sdb --witness node3

Move a cluster from AoE to NVMe/TCP:
  cluster-setup transport --write nvme";

const REPLACEMENTS: &str = "\
Examples:
  cluster-setup replace node2 /dev/sdc             the dead disk of node2
  cluster-setup replace node2:/dev/sdb /dev/sdc    a disk that still works
  cluster-setup replace node2 node4:/dev/sdb       a host, dead or running
  cluster-setup replace node2 node2:/dev/sdb       under its old name, or reinstalled with its data disk
  cluster-setup replace node3 tiny                 a witness";

/// make a cluster over ssh, and add or replace hosts, disks and fence devices
#[derive(Debug, Parser)]
#[command(name = "cluster-setup", version, after_help = EXAMPLES)]
pub struct Args {
    /// Make the changes; without it, only print the steps
    #[arg(long, global = true)]
    pub write: bool,
    /// Print one JSON object a line
    #[arg(long, global = true)]
    pub json: bool,
    #[command(subcommand)]
    pub command: Command,
}

#[derive(Debug, Subcommand)]
pub enum Command {
    /// Make a cluster of this host, alone or with others, on blank disks or on its own volume group
    #[command(mut_arg("network", |network| network.required(true)))]
    Create {
        /// The cluster's name, at most 15 characters
        #[arg(long, default_value = "xen", value_parser = name)]
        name: String,
        /// The protocol with which the hosts share their disks [default: nvme]
        #[arg(long)]
        transport: Option<Transport>,
        #[command(flatten)]
        hosts: Hosts,
    },
    /// Add hosts, disks or a witness to the running cluster
    Add {
        #[command(flatten)]
        hosts: Hosts,
    },
    /// Replace a disk, a host or a witness, while the guests run
    #[command(after_help = REPLACEMENTS)]
    Replace(Replacement),
    /// Have all nodes tell you of trouble, instead of their root, and send a test from each
    Alerts {
        /// A mail address or a webhook's URL; - reads it from standard input
        #[arg(value_name = "ADDRESS|URL")]
        to: String,
    },
    /// Give a node a fence device; in a pair, this resets the node to prove the device
    Fence(Device),
    /// Change the transport of the running cluster, one host at a time
    Transport { to: Transport },
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, clap::ValueEnum)]
pub enum Transport {
    /// ATA over Ethernet, as in the paper: needs one Ethernet segment, and jumbo frames to be fast
    Aoe,
    /// NVMe/TCP: for SSDs, fast links and the private VLAN of rented servers
    Nvme,
}

impl std::fmt::Display for Transport {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(if *self == Self::Aoe { "aoe" } else { "nvme" })
    }
}

#[derive(Debug, clap::Args)]
pub struct Hosts {
    /// A host's ssh name or address, and its blank disks
    #[arg(value_name = "HOST:DISK[,DISK...]", value_parser = host, required_unless_present = "witness")]
    pub hosts: Vec<Named>,
    /// A machine that only votes; it needs neither Xen nor a disk
    #[arg(long, value_name = "HOST", value_parser = name)]
    pub witness: Option<String>,
    /// The NIC of the private storage network; it gets an address if it has none
    #[arg(long, value_name = "INTERFACE", value_parser = name)]
    pub network: Option<String>,
    /// The volume group [default: the only clustered one, or a new one called vg]; `create' takes over
    /// this host's group of that name, with its volumes
    #[arg(long, value_name = "GROUP", value_parser = name)]
    pub vg: Option<String>,
    /// Do not use Xen's watchdog for fencing
    #[arg(long)]
    pub no_watchdog: bool,
}

#[derive(Debug, clap::Args)]
pub struct Replacement {
    /// The old node, and perhaps one of its disks: by its path, or by the id that cluster-stat names
    #[arg(value_name = "NODE[:DISK]", value_parser = old)]
    pub old: Named,
    /// The new machine's ssh name or address, and its disks; or only new disks of the same host
    #[arg(value_name = "HOST[:DISK,...] | DISK,...", value_parser = new)]
    pub new: Named,
    /// The new machine's NIC on the storage network, if its name differs from this host's
    #[arg(long, value_name = "INTERFACE", value_parser = name)]
    pub network: Option<String>,
    /// Only the disks of this volume group
    #[arg(long, value_name = "GROUP", value_parser = name)]
    pub vg: Option<String>,
}

#[derive(Debug, clap::Args)]
pub struct Device {
    /// The node that the device switches off
    pub node: String,
    /// The fence agent, such as ipmilan or fence_apc_snmp
    #[arg(value_parser = name)]
    pub agent: String,
    /// The agent's options: see STDIN PARAMETERS in its man page
    #[arg(value_name = "NAME=VALUE", value_parser = option)]
    pub options: Vec<(String, String)>,
    /// Take the option `password' from the first line of this file
    #[arg(long, value_name = "FILE")]
    pub password_file: Option<PathBuf>,
}

/// A host of the command line. A witness has no disks.
#[derive(Debug, Clone)]
pub struct Named {
    /// Its name or address for ssh.
    pub target: String,
    pub disks: Vec<String>,
}

/// Accepts a word that is no option to any program, and needs no quotes in any file.
pub fn name(text: &str) -> Result<String, &'static str> {
    let is_plain = text.starts_with(|first: char| first.is_ascii_alphanumeric())
        && text.chars().all(|letter| letter.is_ascii_alphanumeric() || "._-".contains(letter));
    if !is_plain {
        return Err("a name must begin with a letter or digit, and may contain only letters, digits and . _ -");
    }
    Ok(text.to_owned())
}

/// Parses `HOST:DISK[,DISK...]`.
fn host(text: &str) -> Result<Named, &'static str> {
    let (target, disks) = text.split_once(':').unwrap_or((text, ""));
    if !disks.split(',').all(|disk| disk.starts_with('/')) {
        return Err("name a host with its disk, such as node1:/dev/sdb");
    }
    Ok(Named { target: name(target)?, disks: disks.split(',').map(str::to_owned).collect() })
}

/// Parses what `replace` removes: `NODE[:DISK]`.
fn old(text: &str) -> Result<Named, &'static str> {
    match text.split_once(':') {
        Some((target, disk)) => Ok(Named { target: name(target)?, disks: vec![disk.to_owned()] }),
        None => Ok(Named { target: name(text)?, disks: Vec::new() }),
    }
}

/// Parses what `replace` adds: a host, a host with disks, or only disks. The target is empty in the last case.
fn new(text: &str) -> Result<Named, &'static str> {
    if text.split([':', '/']).any(|word| word == "NEW") {
        return Err("NEW is a placeholder: name the new machine or disk; lsblk lists a host's disks");
    }
    if text.starts_with('/') {
        let disks = host(&format!("same:{text}"))?.disks;
        return Ok(Named { target: String::new(), disks });
    }
    if text.contains(':') { host(text) } else { old(text) }
}

fn option(text: &str) -> Result<(String, String), &'static str> {
    match text.split_once('=') {
        None => Err("write an option as NAME=VALUE, such as lanplus=1"),
        Some(("name" | "agent", _)) => Err("cluster-setup sets the options `name' and `agent' itself"),
        Some((key, value)) => Ok((name(key)?, value.to_owned())),
    }
}
