//! The key `xen/host/NODE`: what a xen-keeper says about its host.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};

use super::processor::{GuestCpu, HostCpu};
use super::{Need, keys, value_of};
use crate::ctl::{KeyEntry, MemberState, Status};

#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub struct Report {
    /// The memory that all enrolled domains on this host can have together, in MiB. Unlike free memory it stays the
    /// same when a domain starts or moves, so it is seldom written.
    #[serde(default)]
    pub room: u64,
    /// Domains that ran here without being enrolled when `room` was measured. `room` does not include their memory.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub strangers: BTreeSet<String>,
    /// The Ethernet addresses of this host's cards. With them, other hosts find out whose disks they see over AoE.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub macs: BTreeSet<String>,
    /// Domains that this host could not start.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub refused: BTreeMap<String, Refusal>,
    /// Why this host starts no domain at all.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub no_starts: String,
    /// The things that enrolled domains need and this host lacks.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub lacks: Vec<Need>,
    /// A hash of the enrolled domains' needs from which `lacks` was computed. Other hosts compare it with the present
    /// hash to see whether `lacks` is up to date.
    #[serde(default)]
    pub checked: u32,
    /// Bridges that enrolled domains need, and whose network cables are all unplugged on this host.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub unplugged: BTreeSet<String>,
    /// What this host's processor offers to guests.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub cpu: Option<HostCpu>,
    /// The domains that run here and use features that some other host lacks.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub tied: Vec<Tied>,
    /// The boot of the host in which this report was written.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub boot: Option<Boot>,
    /// The host's clock when the report was written, in seconds since 1970.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub time: Option<u64>,
    /// The hosts whose clocks differ from this host's, each with how many seconds it is ahead.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub clocks: BTreeMap<String, i64>,
    /// The disks of this host that SMART calls failing.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub failing_disks: Vec<String>,
    /// The domains of this host whose rebuild is due, and could not be begun. Other rebuilds do not wait for them.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub not_rebuilt: BTreeSet<String>,
    #[serde(flatten)]
    pub unknown: Map<String, Value>,
}

/// Running domains that have booted with the same processor.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Tied {
    pub cpu: GuestCpu,
    pub domains: Vec<String>,
}

/// A keeper's facts about the present boot of its host. They distinguish a cluster's cold start from a lost host.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub struct Boot {
    pub id: String,
    /// The nodes that this host has not reached since it has booted.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub unmet: BTreeSet<String>,
    /// Until when this host waits for these nodes, in seconds since its boot. `None`: it does not wait any more.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub waits_until: Option<u64>,
    /// Start and end of the time that the host was down before this boot, in seconds since 1970.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub off: Option<(u64, u64)>,
    #[serde(flatten)]
    pub unknown: Map<String, Value>,
}

/// Why a host could not start a domain.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Refusal {
    pub why: String,
    /// How often the start has failed in the last ten minutes. A refusal before the start does not count.
    #[serde(default)]
    pub failures: usize,
}

/// The host that has each Ethernet address, and so the disks of the AoE target with that address.
#[must_use]
pub fn hosts_by_mac(status: &Status, entries: &[KeyEntry]) -> BTreeMap<String, String> {
    // A card may have been moved from a dead host to another one. Then the report of the member counts.
    let mut members: Vec<_> = status.members.iter().collect();
    members.sort_by_key(|member| (matches!(member.state, MemberState::Member | MemberState::Lost), &member.name));
    let mut hosts = BTreeMap::new();
    for member in members {
        let report: Report = value_of(entries, &keys::host(&member.name)).unwrap_or_default();
        hosts.extend(report.macs.into_iter().map(|mac| (mac, member.name.clone())));
    }
    hosts
}
