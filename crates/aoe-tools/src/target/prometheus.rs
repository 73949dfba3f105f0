//! Formats the counters for Prometheus, for the textfile collector of its node exporter.

use std::fmt::Write;

use nines_proto::aoe::statistics::{Client, Export, Interface, Latency};

use super::Report;

/// The name and the value of a label.
type Label<'l> = (&'static str, &'l str);

/// A metric that each client has: its name, its type, and its values, each with a label.
struct ByClient {
    name: &'static str,
    kind: &'static str,
    help: &'static str,
    /// The name of the label that tells the metric's values apart.
    label: &'static str,
    /// Returns each value of that label, with the client's number for it.
    values: fn(&Client) -> Vec<(&'static str, u64)>,
}

const BY_CLIENT: [ByClient; 5] = [
    ByClient {
        name: "aoe_target_requests_total",
        kind: "counter",
        help: "Requests carried out.",
        label: "operation",
        values: |it| {
            vec![
                ("read", it.reads),
                ("write", it.writes),
                ("flush", it.flushes),
                ("trim", it.trims),
                ("other", it.others),
            ]
        },
    },
    ByClient {
        name: "aoe_target_bytes_total",
        kind: "counter",
        help: "Bytes read and written.",
        label: "operation",
        values: |it| vec![("read", it.bytes_read), ("write", it.bytes_written)],
    },
    ByClient {
        name: "aoe_target_troubles_total",
        kind: "counter",
        help: "Requests the disk failed, refused for what they asked, repeated while under way, or not answered.",
        label: "trouble",
        values: |it| {
            vec![("failed", it.errors), ("refused", it.refused), ("repeated", it.duplicates), ("ignored", it.ignored)]
        },
    },
    ByClient {
        name: "aoe_target_queue",
        kind: "gauge",
        help: "Requests under way now, and the most there were.",
        label: "when",
        values: |it| vec![("now", it.queue.into()), ("most", it.queue_most.into())],
    },
    ByClient {
        name: "aoe_target_latency_count",
        kind: "counter",
        help: "Requests whose time was taken.",
        label: "operation",
        values: |it| vec![("read", it.read_latency.count), ("change", it.change_latency.count)],
    },
];

pub(super) fn text(reports: &[Report]) -> String {
    let mut text = String::new();
    for metric in BY_CLIENT {
        head(&mut text, metric.name, metric.kind, metric.help);
        for_clients(reports, |export, client| {
            for (value, number) in (metric.values)(client) {
                let labels = [("export", export), ("client", &*client.client), (metric.label, value)];
                sample(&mut text, metric.name, &labels, number);
            }
        });
    }
    latencies(&mut text, reports);
    durability(&mut text, reports);
    doubles(&mut text, reports);
    frames(&mut text, reports);
    text
}

fn durability(text: &mut String, reports: &[Report]) {
    const NAME: &str = "aoe_target_write_back";
    head(text, NAME, "gauge", "1 where writes are answered before they are on stable storage.");
    for it in reports.iter().flat_map(|one| &one.exports) {
        sample(text, NAME, &[("export", &it.export)], u8::from(it.write_back));
    }
}

fn doubles(text: &mut String, reports: &[Report]) {
    const NAME: &str = "aoe_target_doubles";
    head(text, NAME, "gauge", "Targets that answer from the address of this one with another disk.");
    for it in reports.iter().flat_map(|one| &one.exports) {
        sample(text, NAME, &[("export", &it.export)], it.doubles.len());
    }
}

/// Calls `each` for every client. The sum of all clients is left out, because Prometheus can compute it.
fn for_clients(reports: &[Report], mut each: impl FnMut(&str, &Client)) {
    for Export { export, clients, .. } in reports.iter().flat_map(|one| &one.exports) {
        for client in clients {
            each(export, client);
        }
    }
}

fn latencies(text: &mut String, reports: &[Report]) {
    const NAME: &str = "aoe_target_latency_seconds";
    head(
        text,
        NAME,
        "gauge",
        "From the taking of a frame to the sending of its answer; percentile 100 is the longest.",
    );
    for_clients(reports, |export, client| {
        for (operation, times) in [("read", &client.read_latency), ("change", &client.change_latency)] {
            let Latency { count, p50_ns, p99_ns, p999_ns, max_ns } = *times;
            if count == 0 {
                continue;
            }
            for (percentile, time) in [("50", p50_ns), ("99", p99_ns), ("99.9", p999_ns), ("100", max_ns)] {
                let labels = [
                    ("export", export),
                    ("client", &*client.client),
                    ("operation", operation),
                    ("percentile", percentile),
                ];
                let seconds = time / 1_000_000_000;
                let rest = time % 1_000_000_000;
                sample(text, NAME, &labels, format_args!("{seconds}.{rest:09}"));
            }
        }
    });
}

fn frames(text: &mut String, reports: &[Report]) {
    const REFUSED: &str = "aoe_target_frames_refused_total";
    head(text, REFUSED, "counter", "Frames that got no answer, and why.");
    for it in reports.iter().flat_map(|one| &one.exports) {
        let reasons = [
            ("malformed", it.malformed),
            ("masked", it.masked),
            ("denied", it.denied),
            ("test", it.tests_failed),
            ("too_long", it.too_long),
        ];
        for (reason, number) in reasons {
            sample(text, REFUSED, &[("export", &it.export), ("reason", reason)], number);
        }
    }
    // Two targets may use the same interface, so the socket is a label, too.
    const FRAMES: &str = "aoe_target_interface_frames_total";
    head(text, FRAMES, "counter", "Frames of an interface: sent, not taken by it, dropped by the kernel, no AoE.");
    for Report { socket, interfaces, .. } in reports {
        let socket = socket.display().to_string();
        for Interface { interface, sent, unsent, dropped, malformed, .. } in interfaces {
            for (fate, number) in [("sent", sent), ("unsent", unsent), ("dropped", dropped), ("malformed", malformed)] {
                sample(text, FRAMES, &[("socket", &*socket), ("interface", interface), ("fate", fate)], number);
            }
        }
    }
}

fn head(text: &mut String, name: &str, kind: &str, help: &str) {
    let _ = write!(text, "# HELP {name} {help}\n# TYPE {name} {kind}\n");
}

fn sample(text: &mut String, name: &str, labels: &[Label<'_>], value: impl std::fmt::Display) {
    text.push_str(name);
    for (at, (label, what)) in labels.iter().enumerate() {
        let what = what.replace('\\', "\\\\").replace('"', "\\\"").replace('\n', "\\n");
        let _ = write!(text, "{}{label}=\"{what}\"", if at == 0 { '{' } else { ',' });
    }
    let _ = writeln!(text, "}} {value}");
}
