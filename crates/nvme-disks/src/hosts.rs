//! The cluster's hosts and their IP addresses, and the packet filter that lets only these hosts reach the exported
//! disks. The hosts are read from cluster.conf itself, because disks must be served even while cluster-join is not
//! running.

use std::collections::BTreeMap;
use std::net::{IpAddr, UdpSocket};
use std::path::PathBuf;
use std::process::Command;

use anyhow::{Context, ensure};
use cluster_conf::{Conf, file};
use nines_sys::proc::unblock_signals;
use transport::nvme::PORT;

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Hosts {
    /// This host's name.
    pub own: String,
    /// This host's address.
    pub address: IpAddr,
    /// All other nodes but the witnesses. `None`: the name has no address.
    pub others: BTreeMap<String, Option<IpAddr>>,
    /// The ids of all nodes.
    pub ids: BTreeMap<String, u64>,
    /// The file with the cluster's key.
    pub key: PathBuf,
}

impl Hosts {
    /// Reads cluster.conf. `former` is the result of the last call: a name that cannot be resolved now keeps its
    /// address from there.
    pub fn read(former: Option<&Self>) -> anyhow::Result<Self> {
        let path = file::path();
        let name = path.display().to_string();
        let text = file::read(&path)?;
        let conf = Conf::parse(&name, &text)?;
        Self::of(&name, &conf, former)
    }

    fn of(file: &str, conf: &Conf, former: Option<&Self>) -> anyhow::Result<Self> {
        let mut others = BTreeMap::new();
        let mut second_addresses = BTreeMap::new();
        for node in conf.nodes.iter().filter(|node| !node.witness) {
            let [found, second] = node.resolve(0).unwrap_or_default().map(|all| Some(all.first()?.ip()));
            second_addresses.insert(node.name.clone(), second);
            others.insert(node.name.clone(), found.or_else(|| former?.address_of(&node.name).ok()));
        }

        let own = match former {
            Some(former) => Some((former.own.clone(), former.address)),
            None => find_own(&others, &second_addresses),
        };
        let (own, address) = own.with_context(|| format!("{file}: no node has an address of this host"))?;
        ensure!(
            !address.is_loopback(),
            "this host's name {own} resolves to {address}: give it its real address in /etc/hosts"
        );
        others.remove(&own);
        let ids = conf.nodes.iter().map(|node| (node.name.clone(), node.id.0)).collect();
        Ok(Self { own, address, others, ids, key: conf.key() })
    }

    pub fn own_id(&self) -> Option<u64> {
        self.ids.get(&self.own).copied()
    }

    pub fn address_of(&self, node: &str) -> anyhow::Result<IpAddr> {
        self.others.get(node).context("no such host in cluster.conf")?.context("the host's name does not resolve")
    }

    /// Lets only the other hosts reach the kernel's target, and only root on this host reach theirs. The kernel's own
    /// sockets belong to root.
    pub fn filter(&self) -> anyhow::Result<()> {
        let family = |address: &IpAddr| if address.is_ipv4() { "ip" } else { "ip6" };
        let known: String =
            self.others.values().flatten().map(|it| format!("{} saddr {it} accept; ", family(it))).collect();
        let target = |it: &IpAddr| format!("{} daddr {it} tcp dport {PORT} meta skuid != 0 drop; ", family(it));
        let targets: String = self.others.values().flatten().map(target).collect();
        let table = "table inet fivenines_nvme";
        let rules = format!(
            "add {table}; delete {table}; {table} {{ chain hosts {{ {known}drop; }}; \
             chain output {{ type filter hook output priority 0; {targets}}}; \
             chain input {{ type filter hook input priority 0; {} daddr {} tcp dport {PORT} jump hosts; }}; }}",
            family(&self.address),
            self.address
        );

        let output = unblock_signals(Command::new("nft").arg(rules))
            .output()
            .context("cannot run nft (apt-get install nftables)")?;
        ensure!(
            output.status.success(),
            "nft: {}",
            String::from_utf8_lossy(&output.stderr).lines().next().unwrap_or("")
        );
        Ok(())
    }
}

/// This host's name and first address, from the first and second addresses of all hosts.
fn find_own(
    first_addresses: &BTreeMap<String, Option<IpAddr>>,
    second_addresses: &BTreeMap<String, Option<IpAddr>>,
) -> Option<(String, IpAddr)> {
    let is_own = |address: IpAddr| UdpSocket::bind((address, 0)).is_ok();
    let hosts = || first_addresses.iter().filter_map(|(name, address)| Some((name.clone(), (*address)?)));
    let by_first = hosts().find(|(_, address)| is_own(*address));
    // A NIC without a carrier may have no address, such as that of a cable to a dead host.
    by_first.or_else(|| hosts().find(|(name, _)| second_addresses[name].is_some_and(is_own)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_host_starts_while_it_has_only_its_second_address() {
        let text = r#"<cluster name="c" config_version="1"><clusternodes>
            <clusternode name="203.0.113.1"><altname name="203.0.113.11"/></clusternode>
            <clusternode name="203.0.113.2"><altname name="127.0.0.1"/></clusternode></clusternodes></cluster>"#;
        let hosts = Hosts::of("c", &Conf::parse("c", text).unwrap(), None).unwrap();
        assert_eq!((hosts.own_id(), hosts.address.to_string()), (Some(2), "203.0.113.2".into()));
        crate::wire::listen((hosts.address, 0).into()).unwrap();
    }
}
