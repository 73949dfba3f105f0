use proptest::prelude::*;

use super::frontend::Frontend;
use super::ring::{Pending, Ring};

const LISTING: &str = include_str!("../../tests/xenstore-ls.4.17");
const RING: &[u8] = include_bytes!("../../tests/ring-write.linux-6.1");

fn pending(bytes: &[u8], is_32_bit: bool) -> Pending {
    Ring { bytes, is_32_bit }.pending().pop_last().unwrap_or(Pending::Harmless)
}

/// A ring of one page. The guest has consumed `taken` responses; one response for each of `operations` is left.
fn ring(slot: usize, taken: u32, operations: &[u8]) -> Vec<u8> {
    let mut bytes = vec![3; 4096];
    let mut count = taken;
    for operation in operations {
        bytes[64 + count as usize % 32 * slot + 8] = *operation;
        count = count.wrapping_add(1);
    }
    for (at, number) in [(0, count), (8, count), (12, taken.wrapping_add(1))] {
        bytes[at..at + 4].copy_from_slice(&number.to_le_bytes());
    }
    bytes
}

#[test]
fn a_running_guest_waits_only_while_a_request_has_no_response() {
    let mut bytes = ring(112, u32::MAX, &[1]);
    assert!(!Ring { bytes: &bytes, is_32_bit: false }.has_unanswered());
    bytes[0] += 1;
    assert!(Ring { bytes: &bytes, is_32_bit: false }.has_unanswered());
    assert!(!Ring { bytes: &bytes[..9], is_32_bit: false }.has_unanswered());
}

fn listing(frontend: &Frontend) -> String {
    let mut keys = vec![("state".to_owned(), "4".to_owned())];
    let queues = frontend.rings.len();
    let order = frontend.rings[0].len().ilog2();
    keys.push(("protocol".into(), if frontend.is_32_bit { "x86_32-abi" } else { "x86_64-abi" }.into()));
    keys.extend((queues > 1).then(|| ("multi-queue-num-queues".into(), queues.to_string())));
    keys.extend((order > 0).then(|| ("ring-page-order".into(), order.to_string())));
    for (queue, grants) in frontend.rings.iter().enumerate() {
        let folder = if queues > 1 { format!("queue-{queue}/") } else { String::new() };
        for (page, grant) in grants.iter().enumerate() {
            let page = if order > 0 { page.to_string() } else { String::new() };
            keys.push((format!("{folder}ring-ref{page}"), grant.to_string()));
        }
    }
    keys.iter()
        .map(|(key, value)| format!("/local/domain/7/device/vbd/{}/{key} = \"{value}\"\n", frontend.device))
        .collect()
}

#[test]
fn the_ring_of_a_linux_guest_shows_its_write() {
    assert_eq!(Ring { bytes: RING, is_32_bit: false }.slots(), 32);
    assert_eq!(pending(RING, false), Pending::Write);
    for length in 0..64 + 112 {
        assert_eq!(pending(&RING[..length], false), Pending::Flush, "{length}");
    }
}

#[test]
fn a_request_without_a_response_counts_as_the_worst() {
    let mut bytes = ring(112, 9, &[]);
    assert_eq!(pending(&bytes, false), Pending::Harmless);
    bytes[0] += 1;
    assert_eq!(pending(&bytes, false), Pending::Unanswered);
    assert_eq!(pending(&ring(112, 9, &[0; 33]), false), Pending::Flush);
}

#[test]
fn a_listing_cut_at_any_length_gives_the_right_rings_or_none() {
    let whole = Frontend::parse(LISTING, 2050).unwrap();
    assert_eq!(whole.rings, [[9]]);
    assert_eq!(Frontend::parse(LISTING, 1), None);
    for length in 0..LISTING.len() {
        assert!(Frontend::parse(&LISTING[..length], 2050).is_none_or(|cut| cut.rings == whole.rings), "{length}");
    }
}

#[test]
fn a_guest_cannot_name_rings_without_end() {
    let sound = listing(&Frontend { device: 1, rings: vec![vec![8, 9]; 2], is_32_bit: false });
    for key in ["multi-queue-num-queues", "ring-page-order"] {
        let hostile = format!("{sound}/local/domain/7/device/vbd/1/{key} = \"4294967295\"\n");
        assert_eq!(Frontend::parse(&hostile, 1), None);
    }
}

proptest! {
    #[test]
    fn the_worst_untaken_response_counts(
        taken in prop_oneof![0..99_u32, u32::MAX - 40..],
        operations in prop::collection::vec(prop::sample::select(vec![0, 0, 0, 0, 5, 1, 2, 3]), 0..=6),
        is_32_bit: bool,
    ) {
        let wanted = match () {
            () if operations.contains(&2) || operations.contains(&3) => Pending::Flush,
            () if operations.contains(&1) => Pending::Write,
            () if operations.contains(&0) => Pending::Read,
            () => Pending::Harmless,
        };
        prop_assert_eq!(pending(&ring(if is_32_bit { 108 } else { 112 }, taken, &operations), is_32_bit), wanted);
    }

    #[test]
    fn every_layout_of_rings_reads_back(device: u32, queues in 1..5_u32, order in 0..=4_u32, is_32_bit: bool) {
        let rings = (0..queues).map(|queue| (0..1 << order).map(|page| queue * 100 + page).collect()).collect();
        let frontend = Frontend { device, rings, is_32_bit };
        prop_assert_eq!(Frontend::parse(&listing(&frontend), device), Some(frontend));
    }
}
