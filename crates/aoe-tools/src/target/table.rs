//! Formats the counters of `aoe-stat --target` as tables for people: one of exports and clients, and one of interfaces.

use nines_cli::{aligned, clean};
use nines_proto::aoe::statistics::{Client, Latency};

use super::Report;

const CLIENTS: [&str; 13] = [
    "EXPORT",
    "CLIENT",
    "READS",
    "BYTES",
    "WRITES",
    "BYTES",
    "FLUSHES",
    "OTHERS",
    "ERRORS",
    "REPEATED",
    "IGNORED",
    "QUEUE",
    "READ AND WRITE TIMES 50%/99%/99.9%/MAX",
];
const INTERFACES: [&str; 6] = ["INTERFACE", "STATE", "MTU", "SENT", "UNSENT", "DROPPED"];

pub(super) fn text(reports: &[Report]) -> String {
    let mut text = String::new();
    for Report { socket, exports, interfaces } in reports {
        if reports.len() > 1 {
            text.push_str(&format!("{}:\n", clean(&socket.display().to_string())));
        }
        let mut rows = vec![CLIENTS.map(str::to_owned).to_vec()];
        for export in exports {
            rows.push(row(&export.export, &export.all));
            // Leave out the line of a client that would only repeat the export's total.
            if export.clients.len() > 1 || export.clients.iter().any(|client| client.client != export.all.client) {
                rows.extend(export.clients.iter().map(|client| row("", client)));
            }
        }
        text.push_str(&aligned(&rows, &[0, 1, CLIENTS.len() - 1]));
        for export in exports.iter().filter(|export| export.write_back) {
            let name = clean(&export.export);
            text.push_str(&format!("{name}: --write-back: writes are answered before they are on stable storage\n"));
        }
        for export in exports.iter().filter(|export| !export.doubles.is_empty()) {
            let name = clean(&export.export);
            let who = export.doubles.join(", ");
            let who = clean(&who);
            text.push_str(&format!("{name}: ANOTHER DISK answers from this address, of {who}: end one of the two\n"));
        }
        let mut rows = vec![INTERFACES.map(str::to_owned).to_vec()];
        rows.extend(interfaces.iter().map(|it| {
            let state = if it.mtu == 0 {
                "gone"
            } else if it.running {
                "up"
            } else {
                "down"
            };
            let numbers = [it.mtu, it.sent, it.unsent, it.dropped].map(|number| number.to_string());
            [vec![it.interface.clone(), state.to_owned()], numbers.to_vec()].concat()
        }));
        text.push_str(&aligned(&rows, &[0, 1]));
    }
    text
}

fn row(export: &str, it: &Client) -> Vec<String> {
    vec![
        export.to_owned(),
        it.client.clone(),
        it.reads.to_string(),
        bytes(it.bytes_read),
        it.writes.to_string(),
        bytes(it.bytes_written),
        (it.flushes + it.trims).to_string(),
        it.others.to_string(),
        (it.errors + it.refused).to_string(),
        it.duplicates.to_string(),
        it.ignored.to_string(),
        format!("{} of {}", it.queue, it.queue_most),
        format!("{} {}", times(&it.read_latency), times(&it.change_latency)),
    ]
}

fn times(latency: &Latency) -> String {
    if latency.count == 0 {
        return "-".to_owned();
    }
    [latency.p50_ns, latency.p99_ns, latency.p999_ns, latency.max_ns].map(time).join("/")
}

fn time(nanoseconds: u64) -> String {
    match nanoseconds {
        0..1_000 => format!("{nanoseconds}ns"),
        1_000..1_000_000 => scaled(nanoseconds, 1_000, "us"),
        1_000_000..1_000_000_000 => scaled(nanoseconds, 1_000_000, "ms"),
        _ => scaled(nanoseconds, 1_000_000_000, "s"),
    }
}

fn bytes(bytes: u64) -> String {
    match bytes {
        0..1_000 => bytes.to_string(),
        1_000..1_000_000 => scaled(bytes, 1_000, "kB"),
        1_000_000..1_000_000_000 => scaled(bytes, 1_000_000, "MB"),
        1_000_000_000..1_000_000_000_000 => scaled(bytes, 1_000_000_000, "GB"),
        _ => scaled(bytes, 1_000_000_000_000, "TB"),
    }
}

/// Formats a number in this unit, with a decimal if it is less than 10.
fn scaled(number: u64, unit: u64, name: &str) -> String {
    let whole = number / unit;
    if whole < 10 { format!("{whole}.{}{name}", number % unit * 10 / unit) } else { format!("{whole}{name}") }
}
