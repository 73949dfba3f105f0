//! Metrics of the load: each host's free memory, and the counters of this host's guests. A boot or a move resets them.

use std::time::Duration;

use nines_proto::records::Enrolment;
use xen_host::load::{CARD, DISK, Device};
use xen_host::row::{Row, parse_list};
use xen_host::xl::Xl;
use xen_plan::{Board, Situation};

use super::metrics::Metrics;

/// An xl that hangs must not hold up the other metrics.
const XL_TIMEOUT: Duration = Duration::from_secs(20);

pub fn add(out: &mut Metrics, situation: &Situation) {
    let board = Board::new(situation);
    out.family("node_free_memory_bytes", "The memory that further domains could have on the host.");
    for (node, _) in situation.nodes.iter().filter(|(name, node)| node.report.is_some() && situation.is_member(name)) {
        out.add("node_free_memory_bytes", &[("node", node)], board.free(node).saturating_mul(1 << 20));
    }

    let has_guests = situation.held.values().any(|holder| holder.node == situation.node);
    let mut guests = if has_guests { list_guests().unwrap_or_default() } else { Vec::new() };
    guests.retain(|row| situation.is_on(&row.name, &situation.node));
    out.family("domain_cpu_seconds_total", "Processor time of a guest of this host.");
    for row in &guests {
        out.add("domain_cpu_seconds_total", &[("domain", &row.name)], row.time);
    }
    for (kind, counters, devices) in [("disk", DISK, Device::disks()), ("card", CARD, Device::cards())] {
        for counter @ (what, ..) in counters {
            let name = format!("domain_{kind}_{what}_total");
            out.family(&name, &format!("The {} of a {kind} of a guest of this host.", what.replace('_', " ")));
            for device in &devices {
                if let Some((row, count)) = guests.iter().find(|row| row.id == device.id).zip(device.count(counter)) {
                    out.add(&name, &[("domain", &row.name), (kind, &label(&device.number))], count);
                }
            }
        }
    }

    add_limits(out, situation, "bytes", |enrolment| enrolment.disk_rate);
    add_limits(out, situation, "requests", |enrolment| enrolment.disk_iops.map(Into::into));
}

fn list_guests() -> anyhow::Result<Vec<Row>> {
    let table = Xl::from_env().program.ask(&["list", "-v"], XL_TIMEOUT)?;
    parse_list(&table)
}

fn add_limits(out: &mut Metrics, situation: &Situation, what: &str, limit: fn(&Enrolment) -> Option<u64>) {
    let name = format!("domain_disk_limit_{what}_per_second");
    out.family(&name, &format!("The most {what} that each disk of the enrolled domain may read, and write."));
    for (domain, enrolled) in &situation.domains {
        if let Some(limit) = limit(&enrolled.value) {
            out.add(&name, &[("domain", domain)], limit);
        }
    }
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
