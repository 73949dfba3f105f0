//! Metrics of the load: each host's free memory, and the counters of this host's guests. A boot or a move resets them.

use std::fs;
use std::path::PathBuf;
use std::time::Duration;

use xen_host::row::parse_list;
use xen_host::xl::Xl;
use xen_plan::{Board, Situation};

use super::metrics::Metrics;

/// An xl that hangs must not hold up the other metrics.
const LIMIT: Duration = Duration::from_secs(20);

/// The metric, its file in a device's `statistics`, and the factor.
type Counter = (&'static str, &'static str, u64);
const DISK: [Counter; 4] = [
    ("read_bytes", "rd_sect", 512),
    ("written_bytes", "wr_sect", 512),
    ("reads", "rd_req", 1),
    ("writes", "wr_req", 1),
];
/// What the host's end of a card sends, the guest receives.
const CARD: [Counter; 4] = [
    ("received_bytes", "tx_bytes", 1),
    ("sent_bytes", "rx_bytes", 1),
    ("received_packets", "tx_packets", 1),
    ("sent_packets", "rx_packets", 1),
];

pub fn add(out: &mut Metrics, situation: &Situation) {
    let board = Board::new(situation);
    out.family("node_free_memory_bytes", "The memory that further domains could have on the host.");
    for (node, _) in situation.nodes.iter().filter(|(name, node)| node.report.is_some() && situation.is_member(name)) {
        out.add("node_free_memory_bytes", &[("node", node)], board.free(node).saturating_mul(1 << 20));
    }
    let has_guests = situation.held.values().any(|holder| holder.node == situation.node);
    let table = has_guests.then(|| parse_list(&Xl::from_env().program.ask(&["list", "-v"], LIMIT)?));
    let mut guests = table.and_then(Result::ok).unwrap_or_default();
    guests.retain(|row| situation.is_on(&row.name, &situation.node));
    out.family("domain_cpu_seconds_total", "Processor time of a guest of this host.");
    guests.iter().for_each(|row| out.add("domain_cpu_seconds_total", &[("domain", &row.name)], row.time));
    let kinds = [
        ("disk", DISK, devices("/sys/bus/xen-backend/devices", "vbd-")),
        ("card", CARD, devices("/sys/class/net", "vif")),
    ];
    for (kind, counters, devices) in kinds {
        for (what, file, factor) in counters {
            let name = format!("domain_{kind}_{what}_total");
            out.family(&name, &format!("The {} of a {kind} of a guest of this host.", what.replace('_', " ")));
            for (id, number, folder) in &devices {
                let count = fs::read_to_string(folder.join(file)).ok().and_then(|text| text.trim().parse::<u64>().ok());
                if let Some((row, count)) = guests.iter().find(|row| row.id == *id).zip(count) {
                    out.add(&name, &[("domain", &row.name), (kind, &label(number))], count.saturating_mul(factor));
                }
            }
        }
    }
}

/// The domain's id, the device's number and its statistics, for entries such as `vbd-7-51712` and `vif7.0`.
fn devices(folder: &str, prefix: &str) -> Vec<(u32, String, PathBuf)> {
    let device = |path: PathBuf| {
        let (id, number) = path.file_name()?.to_str()?.strip_prefix(prefix)?.split_once(['-', '.'])?;
        Some((id.parse().ok()?, number.into(), path.join("statistics")))
    };
    fs::read_dir(folder).into_iter().flatten().flatten().filter_map(|entry| device(entry.path())).collect()
}

/// Names the disks xvda to xvdp and their partitions, as xen-vbd-interface(7) numbers them.
fn label(number: &str) -> String {
    let Ok([202, minor]) = number.parse().map(u16::to_be_bytes) else { return number.into() };
    let partition = if minor % 16 == 0 { String::new() } else { (minor % 16).to_string() };
    format!("xvd{}{partition}", char::from(b'a' + minor / 16))
}

#[test]
fn disks_have_the_guests_names() {
    assert_eq!(["51712", "51738", "768", "0-emu"].map(label), ["xvda", "xvdb10", "768", "0-emu"]);
}
