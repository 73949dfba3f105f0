//! The counters of an AoE target, as aoe-vblade reports them on its control socket and `aoe-stat --target` prints them.

use serde::{Deserialize, Serialize};

/// The counters of one export.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Export {
    /// The export's AoE address, such as `e7.3`.
    pub export: String,
    /// Writes are answered before they are durable.
    pub write_back: bool,
    /// Frames addressed to this export.
    pub frames: u64,
    /// Reads, writes, flushes and trims that have failed on the disk.
    pub disk_errors: u64,
    /// Frames that were cut short, or came from an address that no host can have.
    pub malformed: u64,
    /// Frames from hosts not on the mask list.
    pub masked: u64,
    /// Frames from denied hosts, which the export ignores.
    pub denied: u64,
    /// Config queries that got no answer because the config string did not match.
    pub tests_failed: u64,
    /// Requests that got no answer because it would be longer than the MTU.
    pub too_long: u64,
    /// The sums over all clients.
    pub all: Client,
    /// The counters of each client.
    pub clients: Vec<Client>,
    /// Other targets that answer at this address with a different disk.
    #[serde(default)]
    pub doubles: Vec<String>,
}

/// The counters of one client of an export.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Client {
    /// The client's Ethernet address; `others` for the sum of the clients after the first 64, `all` for the sum of all
    /// clients.
    pub client: String,
    /// Reads carried out.
    pub reads: u64,
    /// Bytes that these reads returned.
    pub bytes_read: u64,
    /// Writes carried out.
    pub writes: u64,
    /// Bytes that these writes stored.
    pub bytes_written: u64,
    /// Flushes carried out.
    pub flushes: u64,
    /// Trims carried out.
    pub trims: u64,
    /// Requests that were answered without disk I/O.
    pub others: u64,
    /// Requests that failed because the disk failed.
    pub errors: u64,
    /// Requests answered with an error because they were wrong or not allowed.
    pub refused: u64,
    /// Retransmissions: requests that repeat a request of the same client which is still under way.
    pub duplicates: u64,
    /// Frames that got no answer.
    pub ignored: u64,
    /// Requests under way.
    pub queue: u32,
    /// The most requests that were under way at once.
    pub queue_most: u32,
    /// How long reads took, from receiving the frame to sending the answer.
    pub read_latency: Latency,
    /// How long writes, flushes and trims took.
    pub change_latency: Latency,
}

/// Latencies in nanoseconds. A percentile is off by one sixteenth at most.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Latency {
    /// How many requests were measured.
    pub count: u64,
    /// The median.
    pub p50_ns: u64,
    /// The 99th percentile.
    pub p99_ns: u64,
    /// The 99.9th percentile.
    pub p999_ns: u64,
    /// The highest latency.
    pub max_ns: u64,
}

/// The counters of one interface.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Interface {
    /// The interface's name.
    pub interface: String,
    /// The interface is up and has a carrier.
    pub running: bool,
    /// The largest payload of a frame; 0 when the interface is gone.
    pub mtu: u64,
    /// Frames sent.
    pub sent: u64,
    /// Frames that the interface refused to send.
    pub unsent: u64,
    /// Frames the kernel dropped because the socket's buffer was full.
    pub dropped: u64,
    /// Frames that are not AoE.
    pub malformed: u64,
}
