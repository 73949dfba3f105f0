//! The Prometheus metrics about load: each host's free memory, the CPU time and the disk and network traffic of this host's
//! guests, and the limits of the guests' disks. A guest's counters start again at each boot and each migration.

use std::time::Duration;

use nines_proto::records::Enrolment;
use xen_host::load::{CARD, Counter, DISK, Device};
use xen_host::row::{Row, parse_list};
use xen_host::xl::Xl;
use xen_plan::{Board, Situation};

use super::metrics::Metrics;

/// An xl that hangs must not hold up the other metrics.
const XL_TIMEOUT: Duration = Duration::from_secs(20);

/// Adds all metrics of this module to `out`.
pub fn add(out: &mut Metrics, situation: &Situation) {
    add_free_memory(out, situation);

    let guests = local_guests(situation);
    out.family("domain_cpu_seconds_total", "Processor time of a guest of this host.");
    for guest in &guests {
        out.add("domain_cpu_seconds_total", &[("domain", &guest.name)], guest.time);
    }

    let disks = Device::disks();
    let nics = Device::cards();
    for counter in DISK {
        add_counter(out, "disk", counter, &disks, &guests);
    }
    // The metrics' names call a NIC a card.
    for counter in CARD {
        add_counter(out, "card", counter, &nics, &guests);
    }

    add_limits(out, situation, "bytes", |enrolment| enrolment.disk_rate);
    add_limits(out, situation, "requests", |enrolment| enrolment.disk_iops.map(Into::into));
}

/// Adds the free memory of each member whose keeper has reported it.
fn add_free_memory(out: &mut Metrics, situation: &Situation) {
    let placement = Board::new(situation);
    out.family("node_free_memory_bytes", "The memory that further domains could have on the host.");
    for (name, node) in &situation.nodes {
        if node.report.is_some() && situation.is_member(name) {
            let free_mib = placement.free(name);
            out.add("node_free_memory_bytes", &[("node", name)], free_mib.saturating_mul(1 << 20));
        }
    }
}

/// The rows of `xl list` for the domains whose locks this host has. There are none if xl fails.
fn local_guests(situation: &Situation) -> Vec<Row> {
    let has_guests = situation.held.values().any(|holder| holder.node == situation.node);
    if !has_guests {
        return Vec::new();
    }
    let mut guests = list_guests().unwrap_or_default();
    guests.retain(|row| situation.is_on(&row.name, &situation.node));
    guests
}

/// Adds one counter, such as the bytes read, for each of the `devices` that belongs to one of the `guests`.
fn add_counter(out: &mut Metrics, kind: &str, counter: Counter, devices: &[Device], guests: &[Row]) {
    let (counted, _file, _factor) = counter;
    let name = format!("domain_{kind}_{counted}_total");
    out.family(&name, &format!("The {} of a {kind} of a guest of this host.", counted.replace('_', " ")));
    for device in devices {
        let Some(count) = device.count(counter) else { continue };
        let Some(guest) = guests.iter().find(|guest| guest.id == device.id) else { continue };
        out.add(&name, &[("domain", &guest.name), (kind, &label(&device.number))], count);
    }
}

fn list_guests() -> anyhow::Result<Vec<Row>> {
    let table = Xl::from_env().program.ask(&["list", "-v"], XL_TIMEOUT)?;
    parse_list(&table)
}

/// Adds one kind of disk limit for each enrolled domain that has it. `what` is the limit's unit.
fn add_limits(out: &mut Metrics, situation: &Situation, what: &str, limit: fn(&Enrolment) -> Option<u64>) {
    let name = format!("domain_disk_limit_{what}_per_second");
    out.family(&name, &format!("The most {what} that each disk of the enrolled domain may read, and write."));
    for (domain, enrolled) in &situation.domains {
        if let Some(limit) = limit(&enrolled.value) {
            out.add(&name, &[("domain", domain)], limit);
        }
    }
}

/// The guest's name for a device, such as `xvdb1`, if `number` is that of a disk from xvda to xvdp or of one of its
/// partitions. Any other device is labelled by its number. xen-vbd-interface(7) has the numbering.
fn label(number: &str) -> String {
    const XVD_MAJOR: u8 = 202;
    const MINORS_PER_DISK: u8 = 16;

    let Ok(device) = number.parse::<u16>() else { return number.into() };
    let [major, minor] = device.to_be_bytes();
    if major != XVD_MAJOR {
        return number.into();
    }
    let letter = char::from(b'a' + minor / MINORS_PER_DISK);
    match minor % MINORS_PER_DISK {
        0 => format!("xvd{letter}"),
        partition => format!("xvd{letter}{partition}"),
    }
}

#[test]
fn disks_have_the_guests_names() {
    assert_eq!(["51712", "51738", "768", "0-emu"].map(label), ["xvda", "xvdb10", "768", "0-emu"]);
}
