//! The control socket of `aoe-vblade`: one JSON object a line in each direction. Each request gets one answer, in the
//! order of the requests. aoe-vblade(8) documents the requests.

use super::statistics;
use serde::{Deserialize, Serialize};

/// The usual folder for targets' sockets, one for each target; `aoe-stat --target` looks here.
pub const FOLDER: &str = "/run/aoe-vblade";

/// Longest request, in bytes. After a longer line the client gets an error, and its connection is closed.
pub const MAX_REQUEST: usize = 4096;

/// A client's request. An export is named by its address, such as `e7.3`; a request that names none
/// applies to all exports.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(tag = "request", rename_all = "kebab-case", deny_unknown_fields)]
pub enum Request {
    /// List the exports, with the hosts that may use them.
    Exports,
    /// Report counters and latencies.
    Statistics {
        /// The export's address. `None` means all exports.
        #[serde(default)]
        export: Option<String>,
    },
    /// Ignore everything this host sends from now on. The answer comes once none of its earlier
    /// requests can touch a disk any more.
    Deny {
        /// The export's address. `None` means all exports, also those that are added later.
        export: Option<String>,
        /// The host's Ethernet address.
        mac: String,
    },
    /// Undo [`Deny`](Self::Deny).
    Admit {
        /// The export's address. `None` means all exports.
        export: Option<String>,
        /// The host's Ethernet address.
        mac: String,
    },
    /// Answer once every request that has arrived until now is done.
    Settle {
        /// The export's address. `None` means all exports.
        export: Option<String>,
    },
    /// Change the mask list, which names the hosts that are served. An empty list serves every host.
    Mask {
        /// The export's address. `None` means all exports.
        export: Option<String>,
        /// Hosts to add.
        #[serde(default)]
        add: Vec<String>,
        /// Hosts to remove.
        #[serde(default)]
        delete: Vec<String>,
    },
}

/// The answer to a [`Request`].
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(tag = "answer", rename_all = "kebab-case")]
pub enum Answer {
    /// The change was made.
    Done,
    /// The answer to [`Request::Exports`].
    Exports {
        /// Sorted by address.
        exports: Vec<Export>,
        /// Sorted by address.
        #[serde(default, skip_serializing_if = "Vec::is_empty")]
        refused: Vec<Refused>,
    },
    /// The answer to [`Request::Statistics`].
    Statistics {
        /// Sorted by address.
        exports: Vec<statistics::Export>,
        /// Every interface that the target uses.
        interfaces: Vec<statistics::Interface>,
    },
    /// The request was refused or not understood, and nothing changed. Or the change was made, but could not be saved
    /// in the state folder.
    Error {
        /// Why.
        error: String,
    },
}

/// An export, as the answer to [`Request::Exports`] describes it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Export {
    /// Such as `e7.3`.
    pub export: String,
    /// The file or block device.
    pub path: String,
    /// The interfaces it is served on.
    pub interfaces: Vec<String>,
    /// Its size, in sectors of 512 bytes.
    pub sectors: u64,
    /// Writes are refused.
    pub read_only: bool,
    /// Writes are answered before they are durable.
    pub write_back: bool,
    /// How many messages it can queue.
    pub buffers: u16,
    /// The mask list: hosts that are served. When empty, every host is.
    pub mask: Vec<String>,
    /// Hosts that have reserved it.
    pub reserved: Vec<String>,
    /// Hosts that are denied.
    pub denied: Vec<String>,
    /// The config string, in hexadecimal.
    pub config: String,
    /// Other targets that answer at this address with a different disk.
    #[serde(default)]
    pub doubles: Vec<String>,
}

/// An export that is not served, because its disk is not the physical volume that the address had before.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Refused {
    /// Such as `e7.3`.
    pub export: String,
    /// The file or block device.
    pub path: String,
    /// The physical volume that the address had.
    pub expected: String,
    /// The physical volume that is there. `None`: the disk has no label.
    pub found: Option<String>,
}
