//! The hidden command `cluster-join seal-filter ADDRESSES PORTS`. The script `scripts/dist/seal` uses it to seal a host
//! that has lost the cluster, which means to block its network traffic.
//!
//! It prints two BPF programs for tc(8), first for outgoing Ethernet frames, then for incoming ones. They pass only
//! what Xen's domain 0 needs to become a member again, and ssh from outside.
//!
//! The offsets ignore VLAN tags, because the kernel keeps the tag outside the frame when tc runs a filter. A load past
//! the frame's end would pass the frame, so its length is checked first.

mod bpf;
mod closing;
#[cfg(test)]
mod tests;

use std::io::{ErrorKind, Write};
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

use anyhow::Context;
use bpf::{AND, LOAD_BYTE, LOAD_HALF, LOAD_WORD, RETURN};
use nines_cli::Exit;
use nines_sys::tc::Direction;

pub const VERB: &str = "seal-filter";
const OWN_IPV6: &str = "/proc/net/if_inet6";
/// tc's message has room for 2,040 instructions. Near that length tc drops other parts of it without an error.
const MAX_INSTRUCTIONS: usize = 2000;

/// `TC_ACT_UNSPEC` and `TC_ACT_SHOT` of `linux/pkt_cls.h`.
const NEXT_FILTER: u32 = u32::MAX;
const DROP: u32 = 2;

const IPV4: u32 = 0x0800;
const ARP: u32 = 0x0806;
const IPV6: u32 = 0x86dd;
const LACP: u32 = 0x8809;
const EAPOL: u32 = 0x888e;
const IPV4_WITHOUT_OPTIONS: u32 = 0x45;
const FRAGMENT_OFFSET: u32 = 0x1fff;
const TCP: u32 = 6;
const ICMPV6: u32 = 58;
const NEIGHBOUR_SOLICITATION: u32 = 135;
const NEIGHBOUR_ADVERTISEMENT: u32 = 136;
const SSH: u32 = 22;

/// Where the headers begin in a frame.
const NETWORK: u32 = 14;
const AFTER_IPV4: u32 = NETWORK + 20;
const AFTER_IPV6: u32 = NETWORK + 40;

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Label {
    Arp,
    Ipv4,
    Ipv6,
    OwnAddress,
    NextAddress,
    NotIcmp,
    Pass,
    Drop,
}

type Program = bpf::Program<Label>;

/// The addresses that domain 0 may use, and the cluster's TCP ports.
#[derive(Debug, PartialEq, Eq)]
pub struct Host {
    ipv4: Vec<Ipv4Addr>,
    ipv6: Vec<Ipv6Addr>,
    ports: Vec<u16>,
}

pub fn main(args: &[String]) -> anyhow::Result<Exit> {
    let [addresses, ports] = args else { anyhow::bail!("usage: cluster-join {VERB} ADDRESSES PORTS") };
    let table = match std::fs::read(OWN_IPV6) {
        // The kernel has no IPv6.
        Err(error) if error.kind() == ErrorKind::NotFound => Vec::new(),
        read => read.context(OWN_IPV6)?,
    };
    let host = Host::parse(addresses, ports, &String::from_utf8_lossy(&table))?;
    let [outgoing, incoming] = host.filters_for_tc()?;
    writeln!(nines_cli::stdout(), "{outgoing}\n{incoming}")?;
    Ok(Exit::Ok)
}

/// Whether this is the name of a guest's port, or of its queue in xen-standby. No node is reached through those.
pub fn is_guest_port(name: &str) -> bool {
    let is_numbered = |prefix: &str| name.strip_prefix(prefix).is_some_and(|rest| rest.starts_with(char::is_numeric));
    is_numbered("vif") || is_numbered("standby")
}

fn without_repeats<T: PartialEq>(items: impl Iterator<Item = T>) -> Vec<T> {
    let mut list = Vec::new();
    for item in items {
        if !list.contains(&item) {
            list.push(item);
        }
    }
    list
}

impl Host {
    pub fn new(addresses: &[IpAddr], ports: &[u16]) -> Self {
        // Without an address of each family, a part of the filter could not be reached, which the kernel refuses.
        let mut ipv4 = vec![Ipv4Addr::LOCALHOST];
        let mut ipv6 = vec![Ipv6Addr::LOCALHOST];
        for address in addresses {
            match address {
                IpAddr::V4(address) => ipv4.push(*address),
                IpAddr::V6(address) => ipv6.push(*address),
            }
        }
        Self {
            ipv4: without_repeats(ipv4.into_iter()),
            ipv6: without_repeats(ipv6.into_iter()),
            ports: without_repeats(ports.iter().copied()),
        }
    }

    fn filters_for_tc(&self) -> anyhow::Result<[Program; 2]> {
        let filters = [Direction::Out, Direction::In].map(|direction| self.filter(direction));
        anyhow::ensure!(
            filters.iter().all(|filter| filter.instructions.len() <= MAX_INSTRUCTIONS),
            "{} addresses are too many for one filter of tc",
            self.ipv4.len() + self.ipv6.len()
        );
        Ok(filters)
    }

    /// Only the IPv4 addresses among `addresses` count. `table` has those of IPv6, as in [`OWN_IPV6`].
    fn parse(addresses: &str, ports: &str, table: &str) -> anyhow::Result<Self> {
        let port = |word: &str| word.parse().with_context(|| format!("{word:?} is not a TCP port"));
        let ipv6 = |line: &str| u128::from_str_radix(line.get(..32)?, 16).ok().map(Ipv6Addr::from);
        let is_of_host = |line: &&str| !line.split_whitespace().next_back().is_some_and(is_guest_port);
        Ok(Self {
            ipv4: without_repeats(addresses.split_whitespace().filter_map(|word| word.parse().ok()).rev()),
            ipv6: without_repeats(table.lines().filter(is_of_host).filter_map(ipv6)),
            ports: ports.split_whitespace().rev().map(port).collect::<anyhow::Result<_>>()?,
        })
    }

    fn filter(&self, direction: Direction) -> Program {
        // The offset of this host's side in a header that has the source's field and the destination's.
        let own = |source, destination| NETWORK + if direction == Direction::Out { source } else { destination };
        let mut program = Program::new();
        // Without LACP and 802.1X a switch may not let the port work again.
        program.add(LOAD_HALF, 12).when(LACP, Label::Pass).when(EAPOL, Label::Pass);
        program.when(ARP, Label::Arp).when(IPV4, Label::Ipv4).when(IPV6, Label::Ipv6).jump(Label::Drop);

        program.place(Label::Arp).when_shorter(NETWORK + 28, Label::Drop);
        self.require_own_ipv4(&mut program, own(14, 24), Label::Pass);

        program.place(Label::Ipv4).when_shorter(AFTER_IPV4 + 4, Label::Drop);
        program.add(LOAD_BYTE, NETWORK).unless(IPV4_WITHOUT_OPTIONS, Label::Drop);
        program.add(LOAD_BYTE, NETWORK + 9).unless(TCP, Label::Drop);
        program.add(LOAD_HALF, NETWORK + 6).add(AND, FRAGMENT_OFFSET).unless(0, Label::Drop);
        self.require_own_ipv4(&mut program, own(12, 16), Label::OwnAddress);
        self.pass_own_ports(program.place(Label::OwnAddress), direction, AFTER_IPV4);

        program.place(Label::Ipv6).when_shorter(AFTER_IPV6 + 4, Label::Drop);
        // A neighbour asks for an address at a multicast address.
        if direction == Direction::In {
            pass_neighbour_discovery(&mut program);
        }
        self.require_own_ipv6(&mut program, own(8, 24));
        pass_neighbour_discovery(program.place(Label::OwnAddress));
        self.pass_own_ports(program.unless(TCP, Label::Drop), direction, AFTER_IPV6);

        program.place(Label::Pass).add(RETURN, NEXT_FILTER).place(Label::Drop).add(RETURN, DROP);
        program
    }

    fn require_own_ipv4(&self, program: &mut Program, offset: u32, then: Label) {
        program.add(LOAD_WORD, offset);
        for address in &self.ipv4 {
            program.when(address.to_bits(), then);
        }
        program.jump(Label::Drop);
    }

    fn require_own_ipv6(&self, program: &mut Program, offset: u32) {
        for address in &self.ipv6 {
            for (word, offset) in address.octets().as_chunks().0.iter().zip((offset..).step_by(4)) {
                program.add(LOAD_WORD, offset).unless(u32::from_be_bytes(*word), Label::NextAddress);
            }
            program.jump(Label::OwnAddress).place(Label::NextAddress);
        }
        program.jump(Label::Drop);
    }

    /// Passes the cluster's connections in both directions, and ssh only if this host is the server.
    fn pass_own_ports(&self, program: &mut Program, direction: Direction, header: u32) {
        let source = header;
        let destination = header + 2;
        program.add(LOAD_HALF, if direction == Direction::Out { source } else { destination }).when(SSH, Label::Pass);
        for port in self.ports.iter().copied().map(u32::from) {
            program.add(LOAD_HALF, source).when(port, Label::Pass).add(LOAD_HALF, destination).when(port, Label::Pass);
        }
        program.jump(Label::Drop);
    }
}

/// Decides about all of `ICMPv6`. Other packets go on, with their protocol loaded.
fn pass_neighbour_discovery(program: &mut Program) {
    program.add(LOAD_BYTE, NETWORK + 6).unless(ICMPV6, Label::NotIcmp).add(LOAD_BYTE, AFTER_IPV6);
    program.when(NEIGHBOUR_SOLICITATION, Label::Pass).when(NEIGHBOUR_ADVERTISEMENT, Label::Pass);
    program.jump(Label::Drop).place(Label::NotIcmp);
}
