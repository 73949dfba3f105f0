//! The key `xen/domain/NAME`: the **enrolment** of a domain, which tells the cluster to keep that domain running.
//!
//! `xen-domctl enroll` writes it, with the domain's configuration and its policy for placement and failover. The
//! xen-keeper of each host reads it, and so can start the domain when its host is lost.

use std::net::SocketAddr;

use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};

use super::Reason;

/// The longest enrolment, in bytes. A value may have 16 KiB, so there is room to add a state and a reason later.
pub const MAX_ENROLMENT: usize = 15 << 10;
/// The default of [`Enrolment::rebuild_after`]. It is long, so that a reboot or a short repair starts no rebuild.
pub const REBUILD_AFTER: u64 = 3600;
/// The value of [`Enrolment::rebuild_after`] that turns automatic rebuilds off.
pub const NEVER: u64 = u32::MAX as u64;

/// A domain that the cluster keeps running.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub struct Enrolment {
    /// The text of the domain file.
    pub file: String,
    /// `xen-domctl set` has changed the text, so the hosts' own files may be out of date.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub edited: bool,
    /// The guest's memory according to the domain file, in MiB.
    pub memory: u64,
    #[serde(default)]
    pub vcpus: u64,
    #[serde(default)]
    pub state: Wanted,
    /// Why the domain is stopped or given up.
    #[serde(default, skip_serializing_if = "Reason::is_none")]
    pub why: Reason,
    /// Set while `xen-domctl stop` or `restart` asks the guest to shut down. The value is the time when the guest's
    /// host got the domain's lock, so that the request does not apply to a later run.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub asked: Option<u64>,
    /// `xen-domctl remove` refuses the domain.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub protect: bool,
    /// Domains of a lower class start first.
    #[serde(default)]
    pub class: u32,
    /// The longest time, in seconds, that the start of domains of higher classes waits for this domain.
    #[serde(default)]
    pub delay: u64,
    /// Preferred hosts, the best one first.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub prefer: Vec<String>,
    /// Anti-affinity: domains that should not run on the same host as this domain, if that is possible.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub apart: Vec<String>,
    /// No memory is reserved for a failover of this domain.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub best_effort: bool,
    /// The domain is to have a paused twin on another host.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub standby: bool,
    /// The address of a health check: a TCP port that accepts connections while the guest works.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub probe: Option<SocketAddr>,
    /// The guest is restarted when its probe has failed for this many seconds. `None`: it is not restarted.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub probe_restart: Option<u32>,
    /// A migration is called off if the guest would stand still for longer than this, in milliseconds.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub max_pause_ms: Option<u64>,
    /// The most bytes that each disk of the guest may read in a second, and write.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub disk_rate: Option<u64>,
    /// The same limit in requests.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub disk_iops: Option<u32>,
    /// How many copies each of the domain's volumes should have. `None`: keep the present number.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub copies: Option<u8>,
    /// Seconds that a host may be absent before its copies are rebuilt elsewhere. `None`: [`REBUILD_AFTER`].
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub rebuild_after: Option<u64>,
    /// The volumes that the domain file names, as VG/LV.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub volumes: Vec<String>,
    /// The domain file names devices of a host, such as PCI cards. Only the preferred hosts are known to have them.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub devices: bool,
    /// The things that a host must have to boot the domain.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub needs: Vec<Need>,
    #[serde(flatten)]
    pub unknown: Map<String, Value>,
}

impl Enrolment {
    #[must_use]
    pub fn has_disk_limit(&self) -> bool {
        self.disk_rate.is_some() || self.disk_iops.is_some()
    }

    /// The host memory that the domain needs, in MiB. In addition to the guest's memory, libxl reserves 1 MiB for each
    /// vcpu and two pages for each MiB (Xen 4.17 `libxl__get_required_paging_memory`).
    #[must_use]
    pub fn takes(&self) -> u64 {
        self.memory.saturating_add(self.memory / 128).saturating_add(self.vcpus).saturating_add(1)
    }

    /// The bridges of the domain's NICs.
    pub fn bridges(&self) -> impl Iterator<Item = &str> {
        self.needs.iter().filter(|need| need.kind == "bridge").map(|need| need.name.as_str())
    }
}

/// The wanted state of an enrolled domain.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Wanted {
    #[default]
    Up,
    /// A person has stopped the domain, or the guest has powered itself off.
    Stopped,
    /// The domain may still run on a host that has left the cluster, so the keepers do not start it. Up to 0.6.0, they
    /// also gave up a domain that had failed too often.
    GivenUp,
}

/// Something that a host must have to boot a domain. A host that does not know the `kind` treats the need as met.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Need {
    /// `file`, `disk`, `bridge`, `mtu`, or `xen` for a part of Xen.
    pub kind: String,
    /// The purpose of the needed thing, for messages: `kernel`, `vif script`.
    pub what: String,
    pub name: String,
}
