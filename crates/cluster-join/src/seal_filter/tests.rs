//! Runs the filters on frames, as the kernel would. `tests/cluster/seal.sh` has the real kernel run them.

use super::bpf::{IF_AT_LEAST, IF_EQUAL, JUMP, LOAD_LENGTH};
use super::*;

const TABLE: &str = "00000000000000000000000000000001 01 80 10 80 lo
fd770000000000000000000000000001 03 40 00 80 xenbr0
fe80000000000000a8c1abfffe12f4d9 03 40 20 80 xenbr0
";
/// This host's address, a guest's, and that of the other side.
const FAMILIES: [[&str; 3]; 2] = [["192.168.200.1", "192.168.200.50", "192.0.2.9"], ["fd77::1", "fd77::50", "fd77::2"]];

fn host() -> Host {
    Host::parse("127.0.0.1 192.168.200.1 fd77::2 10.77.0.2", " 5405 6000", TABLE).unwrap()
}

fn passes(filter: &Program, frame: &[u8]) -> bool {
    let mut next = 0;
    let mut loaded = 0;
    loop {
        let bpf::Instruction { code, skip_if_true, skip_if_false, value } = filter.instructions[next];
        let load = |length: usize| {
            let bytes = frame.get(value as usize..value as usize + length);
            bytes.expect("the kernel would pass this frame").iter().fold(0, |sum, byte| sum << 8 | u32::from(*byte))
        };
        let skip = |is_true| usize::from(if is_true { skip_if_true } else { skip_if_false });
        next += 1;
        match code {
            LOAD_WORD => loaded = load(4),
            LOAD_HALF => loaded = load(2),
            LOAD_BYTE => loaded = load(1),
            LOAD_LENGTH => loaded = frame.len().try_into().unwrap(),
            AND => loaded &= value,
            JUMP => next += value as usize,
            IF_EQUAL => next += skip(loaded == value),
            IF_AT_LEAST => next += skip(loaded >= value),
            RETURN => return value != 2,
            _ => panic!("opcode {code}"),
        }
    }
}

fn leaves(frame: &[u8]) -> bool {
    passes(&host().filter(Direction::Out), frame)
}

fn arrives(frame: &[u8]) -> bool {
    passes(&host().filter(Direction::In), frame)
}

fn ethernet(kind: u16, parts: &[&[u8]]) -> Vec<u8> {
    [&[2; 12][..], &kind.to_be_bytes(), &parts.concat()].concat()
}

fn ip(from: &str, to: &str, protocol: u8, data: &[u8]) -> Vec<u8> {
    match (from.parse().unwrap(), to.parse().unwrap()) {
        (IpAddr::V4(from), IpAddr::V4(to)) => {
            ethernet(0x0800, &[&[0x45, 0, 0, 0, 0, 0, 0x40, 0, 64, protocol, 0, 0], &from.octets(), &to.octets(), data])
        }
        (IpAddr::V6(from), IpAddr::V6(to)) => {
            ethernet(0x86dd, &[&[0x60, 0, 0, 0, 0, 0, protocol, 64], &from.octets(), &to.octets(), data])
        }
        _ => panic!("two families"),
    }
}

fn tcp(from: (&str, u16), to: (&str, u16)) -> Vec<u8> {
    ip(from.0, to.0, 6, &[from.1.to_be_bytes(), to.1.to_be_bytes()].concat())
}

fn arp(from: &str, to: &str) -> Vec<u8> {
    let [from, to] = [from, to].map(|it| it.parse::<Ipv4Addr>().unwrap().octets());
    ethernet(0x0806, &[&[0, 1, 8, 0, 6, 4, 0, 1], &[2; 6], &from, &[0; 6], &to])
}

#[test]
fn the_filters_are_those_of_version_0_5_0() {
    let text = format!("{}\n{}\n", host().filter(Direction::Out), host().filter(Direction::In));
    assert_eq!(text, include_str!("../../../../tests/golden/cluster/seal-filter.txt"));
}

#[test]
fn only_the_cluster_and_logins_from_outside_pass() {
    let open = [(5405, 40000), (40000, 5405), (40000, 6000), (22, 40000)];
    // ssh to others, NVMe/TCP as target and as initiator, and a migration.
    let shut = [(40000, 22), (4420, 40000), (40000, 4420), (40000, 8002)];
    for [own, guest, other] in FAMILIES {
        for ports in open.into_iter().chain(shut) {
            for address in [own, guest] {
                let here = (address, ports.0);
                let there = (other, ports.1);
                let expected = address == own && open.contains(&ports);
                assert_eq!(
                    [leaves(&tcp(here, there)), arrives(&tcp(there, here))],
                    [expected; 2],
                    "{here:?} {there:?}"
                );
            }
        }
        let udp = |from, to| ip(from, to, 17, &[5405u16.to_be_bytes(); 2].concat());
        assert!(!leaves(&udp(own, other)) && !arrives(&udp(other, own)));
    }
}

#[test]
fn the_host_finds_its_neighbours_and_a_guest_does_not() {
    let [own, guest, other] = FAMILIES[0];
    assert!(leaves(&arp(own, other)) && arrives(&arp(other, own)));
    assert!(!leaves(&arp(guest, own)) && !arrives(&arp(own, guest)));
    let [own, guest, other] = FAMILIES[1];
    let icmp = |from, to, kind| ip(from, to, 58, &[kind, 0, 0, 0]);
    assert!(leaves(&icmp(own, other, 136)) && arrives(&icmp(other, "ff02::1:ff00:1", 135)));
    assert!(!leaves(&icmp(guest, other, 136)));
    assert!(!leaves(&icmp(own, other, 128)) && !arrives(&icmp(other, own, 128)), "ping");
}

#[test]
fn of_all_other_frames_only_those_for_the_switch_pass() {
    for filter in [Direction::Out, Direction::In].map(|direction| host().filter(direction)) {
        let passed: Vec<_> = (0..=u16::MAX).filter(|kind| passes(&filter, &ethernet(*kind, &[&[0; 60]]))).collect();
        assert_eq!(passed, [0x8809, 0x888e]);
    }
}

#[test]
fn bytes_that_only_look_like_our_ports_do_not_pass() {
    let whole = tcp(("192.168.200.1", 5405), ("192.0.2.9", 5405));
    for (offset, byte, what) in [(14, 0x46, "options"), (21, 1, "a later fragment")] {
        let mut frame = whole.clone();
        frame[offset] = byte;
        assert!(!leaves(&frame), "{what}");
    }
}

#[test]
fn a_frame_that_is_cut_short_is_dropped() {
    let mut frames = FAMILIES.map(|[own, ..]| tcp((own, 5405), (own, 5405))).to_vec();
    frames.push(arp("192.168.200.1", "192.168.200.1"));
    for frame in frames {
        for length in 14..=frame.len() {
            assert_eq!([leaves(&frame[..length]), arrives(&frame[..length])], [length == frame.len(); 2]);
        }
    }
}

#[test]
fn jumps_reach_past_many_addresses() {
    let mut host = host();
    host.ipv4.extend((0..500).map(Ipv4Addr::from_bits));
    host.ipv6.extend((2..100).map(Ipv6Addr::from_bits));
    for [own, guest, other] in FAMILIES {
        let passed = [own, guest].map(|from| passes(&host.filter(Direction::Out), &tcp((from, 5405), (other, 1))));
        assert_eq!(passed, [true, false]);
    }
}

#[test]
fn the_ports_of_guests_and_repeated_addresses_add_nothing() {
    let ports: Vec<String> = (0..1000).map(|id| format!("fe80{id:028x} 09 40 20 80 vif{id}.0\n")).collect();
    let table = format!("{TABLE}{}{TABLE}", ports.concat());
    let crowded = Host::parse("127.0.0.1 192.168.200.1 fd77::2 10.77.0.2", " 5405 6000", &table).unwrap();
    assert_eq!(crowded, host());
}

#[test]
fn a_filter_that_tc_would_cut_short_is_refused() {
    let mut host = host();
    assert!(host.filters_for_tc().is_ok());
    host.ipv6.extend((2..148).map(Ipv6Addr::from_bits));
    assert!(host.filters_for_tc().is_err());
}
