//! Finds each host's addresses on the cluster's two networks: the storage network, and an optional second one that keeps
//! the nodes in touch if the first fails. Hosts are matched by subnet, because their NICs may have different names.

use std::fmt;
use std::net::{IpAddr, Ipv4Addr};

use anyhow::{Context, Result};
use nines_cli::No;
use serde::Deserialize;

use crate::survey::{Host, Survey};
use crate::{require, routes};

/// The subnet for a storage network that has no addresses yet. No address is given out in any other subnet, where it might
/// be in use.
const OWN_SUBNET: Address = Address { ip: Ipv4Addr::new(10, 99, 99, 0), bits: 24 };

/// An interface, as `ip -j address` prints it.
#[derive(Debug, Clone, Deserialize)]
pub struct Nic {
    pub ifname: String,
    /// The bridge or bond that it is a port of.
    master: Option<String>,
    #[serde(default)]
    mtu: u32,
    addr_info: Vec<AddressInfo>,
}

#[derive(Debug, Clone, Deserialize)]
struct AddressInfo {
    local: String,
    prefixlen: u32,
    scope: String,
    #[serde(default)]
    dynamic: bool,
}

/// An IPv4 address of a NIC.
struct Assigned {
    address: Address,
    /// It is from DHCP.
    is_leased: bool,
}

impl Nic {
    /// Its static IPv4 addresses.
    pub fn addresses(&self) -> impl Iterator<Item = Address> {
        self.all_addresses().filter(|it| !it.is_leased).map(|it| it.address)
    }

    fn all_addresses(&self) -> impl Iterator<Item = Assigned> {
        let global = self.addr_info.iter().filter(|info| info.scope == "global");
        global.filter_map(|info| {
            let ip = info.local.parse().ok()?;
            Some(Assigned { address: Address { ip, bits: info.prefixlen }, is_leased: info.dynamic })
        })
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Address {
    pub ip: Ipv4Addr,
    bits: u32,
}

impl Address {
    /// Whether its subnet has that address.
    pub fn has(self, ip: Ipv4Addr) -> bool {
        self.shares_subnet_with(Self { ip, bits: 32 })
    }

    fn shares_subnet_with(self, other: Self) -> bool {
        (self.ip.to_bits() ^ other.ip.to_bits()).leading_zeros() >= self.bits.min(other.bits)
    }
}

impl fmt::Display for Address {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}/{}", self.ip, self.bits)
    }
}

/// How the other hosts reach a host.
#[derive(Debug)]
pub struct Links {
    /// The NIC of the first link, which is normally on the storage network.
    pub nic: String,
    pub address: Address,
    /// The NIC does not have the address yet.
    pub is_unset: bool,
    /// The address is from DHCP, which only a witness may use.
    pub is_leased: bool,
    pub mtu: u32,
    /// The host's address on the second network.
    pub second: Option<Ipv4Addr>,
    /// This witness talks to the hosts' second addresses.
    pub is_altnet: bool,
}

impl Links {
    fn on(nic: &Nic, address: Address, second: Option<Ipv4Addr>) -> Self {
        let mtu = nic.mtu;
        let nic = nic.ifname.clone();
        Self { nic, address, is_unset: false, is_leased: false, mtu, second, is_altnet: false }
    }

    /// This node's address on its first link to the other one.
    pub fn toward(&self, other: &Self) -> Ipv4Addr {
        match self.second {
            Some(second) if other.is_altnet => second,
            _ => self.address.ip,
        }
    }

    /// The links of a host that has an address for which `is_wanted` holds.
    fn find(host: &Host, is_wanted: impl Fn(Ipv4Addr) -> bool, second: Option<Ipv4Addr>) -> Option<Self> {
        host.facts.nics.iter().find_map(|nic| {
            let mut usable = nic.all_addresses().filter(|it| host.is_witness || !it.is_leased);
            let Assigned { address, is_leased } = usable.find(|it| is_wanted(it.address.ip))?;
            let second = second.filter(|second| *second != address.ip);
            Some(Self { is_leased, ..Self::on(nic, address, second) })
        })
    }
}

/// The address that the host with this id gets on a storage network without addresses.
pub fn own_address(id: u64) -> Option<Address> {
    let number = u8::try_from(id).ok().filter(|number| *number < 255)?;
    Some(Address { ip: Ipv4Addr::from_bits(OWN_SUBNET.ip.to_bits() + u32::from(number)), ..OWN_SUBNET })
}

/// The links of all hosts, in the survey's order. `network` is the NIC of the command line.
pub fn links(survey: &Survey, network: Option<&str>) -> Result<Vec<Links>> {
    let local = survey.local();
    let known = configured(survey, local, None)?;
    let (nic, subnet) = match &known {
        Some(links) => (network.unwrap_or(&links.nic), links.address),
        None => {
            let nic = find_nic(local, network.unwrap_or_default()).with_context(|| local.name.clone())?;
            (nic.ifname.as_str(), nic.addresses().next().unwrap_or(OWN_SUBNET))
        }
    };
    let second = second_address(survey, known.as_ref(), subnet);

    let mut all: Vec<Links> = Vec::new();
    for host in &survey.hosts {
        let links = match configured(survey, host, Some(nic))? {
            Some(links) if host.is_alone => Links { second: second.map(|address| address.ip), ..links },
            Some(links) => links,
            None => of_new_host(host, nic, subnet, second, all.first()).with_context(|| host.name.clone())?,
        };
        let ip = links.address.ip;
        require!(all.iter().all(|other| other.address.ip != ip), "{}: another host has {ip} too", host.name);
        all.push(links);
    }

    for (at, host) in survey.hosts.iter().enumerate().filter(|(_, host)| host.is_witness) {
        all[at].is_altnet = routes::is_altnet(survey, &all, host, &all[at]);
    }
    // Its /etc/hosts may lack the storage addresses.
    require!(!all[0].is_altnet, "this host is a witness: run this on a host with a disk");
    Ok(all)
}

/// This host's address on the second network. `known` are its links in cluster.conf, and `storage` is the first network.
fn second_address(survey: &Survey, known: Option<&Links>, storage: Address) -> Option<Address> {
    let local = survey.local();
    let mut others =
        addresses(local).map(|(_, address)| address).filter(|address| !address.shares_subnet_with(storage));
    match known {
        Some(links) if links.second.is_some() || !local.is_alone => {
            others.find(|address| Some(address.ip) == links.second)
        }
        _ if survey.hosts.len() == 1 => None,
        // The bridges of Docker and libvirt have the same address on every host, and lead nowhere.
        _ => others.find(|&own| {
            survey.xen_hosts().skip(1).all(|host| address_in(host, own).is_some_and(|(_, theirs)| theirs.ip != own.ip))
        }),
    }
}

/// The links of a host that cluster.conf does not have yet. `local` are those of this host, unless this is it.
fn of_new_host(
    host: &Host,
    nic: &str,
    storage: Address,
    second_subnet: Option<Address>,
    local: Option<&Links>,
) -> Result<Links> {
    let second = second_subnet.and_then(|subnet| address_in(host, subnet)).map(|(_, address)| address.ip);
    let on_storage = choose(host, nic, storage, second);
    if on_storage.is_ok() || !host.is_witness {
        return on_storage;
    }

    // A witness can do without the storage network: see `routes`.
    let on_second = second_subnet.and_then(|subnet| Links::find(host, |ip| subnet.has(ip), None));
    match local {
        None => on_storage,
        // No other route can lead to an address that this run gives out. A default route would hide the error.
        Some(local) if local.is_unset => on_storage.or_else(|error| on_second.ok_or(error)),
        Some(local) => routed(host, local.address.ip, second).or_else(|error| on_second.ok_or(error)),
    }
}

fn addresses(host: &Host) -> impl Iterator<Item = (&Nic, Address)> {
    host.facts.nics.iter().flat_map(|nic| nic.addresses().map(move |address| (nic, address)))
}

fn address_in(host: &Host, subnet: Address) -> Option<(&Nic, Address)> {
    addresses(host).find(|(_, address)| address.shares_subnet_with(subnet))
}

fn find_nic<'a>(host: &'a Host, name: &str) -> Result<&'a Nic> {
    let names: Vec<&str> = host.facts.nics.iter().map(|nic| nic.ifname.as_str()).collect();
    let nic = host.facts.nics.iter().find(|nic| nic.ifname == name);
    nic.with_context(|| format!("has no NIC {name}, only {}: name one with --network", names.join(", ")))
}

/// The links of a host that is in cluster.conf already. `None`: it is not. A host on the command line that has lost an
/// address in [`OWN_SUBNET`] gets it back on `nic`.
fn configured(survey: &Survey, host: &Host, nic: Option<&str>) -> Result<Option<Links>> {
    if host.is_new {
        return Ok(None);
    }
    let Some(conf) = &survey.conf else { return Ok(None) };
    let resolved = conf.find(&host.name)?.resolve(conf.port)?;
    let is_on = |ring: usize, ip: Ipv4Addr| resolved[ring].iter().any(|socket| socket.ip() == IpAddr::V4(ip));
    let second = addresses(host).map(|(_, address)| address.ip).find(|ip| is_on(1, *ip));
    let lacks = || No(format!("{}: does not have {} as a static IPv4 address", host.name, resolved[0][0].ip()));
    if let Some(links) = Links::find(host, |ip| is_on(0, ip), second) {
        return Ok(Some(links));
    }
    let is_ours = host.is_named && own_address(host.id).is_some_and(|own| is_on(0, own.ip));
    let nic = match nic {
        Some(nic) if is_ours => nic,
        _ => return Err(lacks().into()),
    };
    let links = choose(host, nic, OWN_SUBNET, second).with_context(|| host.name.clone())?;
    if !links.is_unset {
        return Err(lacks().into());
    }
    Ok(Some(links))
}

/// The links of a witness outside the storage network. It needs no AoE, so a route to `target` is enough.
fn routed(host: &Host, target: Ipv4Addr, second: Option<Ipv4Addr>) -> Result<Links> {
    let source = host.shell.call(&["source_for", &target.to_string()])?;
    let lacks = || No(format!("needs a NIC on the storage network, or a route to {target}: see cluster-setup(8)"));
    Ok(Links::find(host, |ip| ip.to_string() == source.trim(), second).ok_or_else(lacks)?)
}

/// The host's address in the storage network `subnet`, or else a new one on `nic`.
fn choose(host: &Host, nic: &str, subnet: Address, second: Option<Ipv4Addr>) -> Result<Links> {
    if let Some((nic, address)) = address_in(host, subnet) {
        require!(address.bits == subnet.bits, "{address} on {} overlaps with the storage network {subnet}", nic.ifname);
        return Ok(Links::on(nic, address, second));
    }
    let is_ours = subnet.bits == OWN_SUBNET.bits && subnet.shares_subnet_with(OWN_SUBNET);
    require!(
        is_ours,
        "needs a static address in the storage network, the subnet of {subnet}. For rented servers, order a private \
         VLAN, and name its NIC with --network"
    );
    let found = find_nic(host, nic)?;
    if let Some(master) = &found.master {
        let why = format!("{nic} is in use, as a port of {master}: name {master}, with a static address on each host");
        return Err(No(why).into());
    }
    let is_free = found.addr_info.iter().all(|info| info.scope == "link");
    require!(is_free, "{nic} is in use: name a free NIC, or give each host a static address in one subnet");
    let address = own_address(host.id).with_context(|| format!("needs a static address in the subnet of {subnet}"))?;
    Ok(Links { is_unset: true, ..Links::on(found, address, second) })
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    /// The links of a new cluster on eth1. Each host is a list of `CARD`, `CARD=ADDRESS/BITS` or `CARD=ADDRESS/BITS/dhcp`,
    /// perhaps after the word `witness`.
    fn chosen(hosts: [&str; 2]) -> String {
        let nic = |text: &str| {
            let words: Vec<&str> = text.split(['=', '/']).collect();
            let info = words.get(2).map(|bits| {
                let bits: u32 = bits.parse().unwrap();
                json!({"local": words[1], "prefixlen": bits, "scope": "global", "dynamic": words.len() > 3})
            });
            serde_json::from_value(json!({"ifname": words[0], "addr_info": info.as_slice()})).unwrap()
        };
        let hosts = hosts.iter().zip(1..).map(|(nics, id)| {
            let mut host = Host { name: format!("n{id}"), id, is_new: true, ..Host::default() };
            host.is_witness = nics.starts_with("witness ");
            host.facts.nics = nics.trim_start_matches("witness ").split(' ').map(nic).collect();
            host
        });
        let survey = Survey { cluster: "c".into(), hosts: hosts.collect(), ..Survey::default() };
        match links(&survey, Some("eth1")) {
            Ok(all) => format!("{} {} {:?}", all[1].nic, all[1].address, all[1].second),
            Err(error) => format!("{error:#}"),
        }
    }

    #[test]
    fn hosts_are_matched_by_subnet_and_only_free_nics_get_an_address() {
        for (hosts, wanted) in [
            (["eth1", "eth1"], "eth1 10.99.99.2/24 None"),
            (["eth1=10.99.99.1/24", "eth1"], "eth1 10.99.99.2/24 None"),
            (["eth1=10.0.0.1/24", "eno2=10.0.0.7/24"], "eno2 10.0.0.7/24 None"),
            (["eth1 d=172.17.0.1/16 b=192.0.2.1/24", "eth1 d=172.17.0.1/16 b=192.0.2.2/24"], "Some(192.0.2.2)"),
            (["eth1 b=192.0.2.1/24", "eth1 b=192.0.2.2/24/dhcp"], "None"),
            (["eth1=10.0.0.1/24", "eth1"], "n2: needs a static address"),
            (["eth1=10.0.0.1/24", "eth1=10.0.0.1/24"], "n2: another host has 10.0.0.1"),
            (["eth1=10.0.0.1/24/dhcp", "eth1"], "n1: eth1 is in use"),
            (["eth1 b=10.1.1.1/8", "eth1"], "n1: 10.1.1.1/8 on b overlaps"),
            (["eth1", "eno1 eno2"], "n2: has no NIC eth1, only eno1, eno2"),
            (["eth1", "witness eno1=192.0.2.9/24"], "n2: has no NIC eth1, only eno1"),
            (["eth1 b=192.0.2.1/24", "witness eno1=192.0.2.9/24/dhcp"], "eno1 192.0.2.9/24 None"),
        ] {
            assert!(chosen(hosts).contains(wanted), "{hosts:?}: {}", chosen(hosts));
        }
    }
}
