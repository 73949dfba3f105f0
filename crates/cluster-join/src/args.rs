//! The command line.

use std::path::PathBuf;

use clap::Parser;
use nines_proto::ctl;

/// Keep this host a member of the cluster.
#[derive(Debug, Parser)]
#[command(name = "cluster-join", version, about = "Keep this host a member of the cluster")]
pub struct Args {
    /// The cluster's configuration [default: $CLUSTER_CONF or /etc/cluster/cluster.conf]
    #[arg(long, value_name = "FILE")]
    conf: Option<PathBuf>,
    /// The name of this host's node in the configuration [default: the one with its name or address]
    #[arg(long, value_name = "NAME")]
    pub node: Option<String>,
    /// The directory of the cluster's log [default: /var/lib/cluster]
    #[arg(long, value_name = "DIR", default_value = "/var/lib/cluster", hide_default_value = true)]
    pub state: PathBuf,
    /// The socket for clients [default: /run/cluster/cluster-join.sock]
    #[arg(long, value_name = "PATH", default_value = ctl::SOCKET, hide_default_value = true)]
    pub socket: PathBuf,
    /// The file with the cluster's key [default: cluster.conf's keyfile or /etc/cluster/cluster.key]
    #[arg(long, value_name = "FILE")]
    pub key: Option<PathBuf>,
    /// Let the members of this group read the cluster's state through the socket
    #[arg(long, value_name = "NAME")]
    pub group: Option<String>,
    /// Do not lock the memory, and do not use real-time scheduling
    #[arg(long)]
    pub no_realtime: bool,
    /// An id for the present boot of this host [default: the kernel's boot_id]
    // This option allows several daemons on one machine.
    #[arg(long, value_name = "ID")]
    pub boot: Option<String>,
    /// The directory of programs that look for leftovers, such as running domains [default: /etc/cluster/leftovers.d]
    #[arg(long, value_name = "DIR", default_value = "/etc/cluster/leftovers.d", hide_default_value = true)]
    pub leftovers: PathBuf,
    /// The program that seals this host (blocks its network traffic) instead of a watchdog reset
    /// [default: /etc/cluster/seal]
    #[arg(long, value_name = "FILE", default_value = "/etc/cluster/seal", hide_default_value = true)]
    pub seal: PathBuf,
    /// Write a newline to this descriptor when ready
    #[arg(long, value_name = "N")]
    pub ready_fd: Option<u32>,
}

impl Args {
    /// The path of the configuration.
    pub fn conf(&self) -> PathBuf {
        self.conf.clone().unwrap_or_else(cluster_conf::file::path)
    }
}
