//! The key `xen/host/NODE`, in which each host's xen-keeper publishes the host's capacity and its problems. The keepers
//! of all hosts use these reports to choose a host for each domain, and `cluster-stat` shows them.
//!
//! An **enrolled** domain is one that the cluster keeps running.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};

use super::outages::Hang;
use super::processor::{GuestCpu, HostCpu};
use super::{Defect, DefectCause, Need, keys, value_of};
use crate::ctl::{KeyEntry, MemberState, Status};

/// The value of the key.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub struct Report {
    /// The total memory for enrolled domains on this host, in MiB. Unlike free memory, it stays the same when a domain
    /// starts or moves, so the key seldom has to be written.
    #[serde(default)]
    pub room: u64,
    /// Domains that ran here without being enrolled when `room` was measured. `room` does not include their memory.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub strangers: BTreeSet<String>,
    /// The domains that ran with less memory than their enrolment says, each with the difference in MiB. `room`
    /// includes these differences, but the end of such a domain does not free them.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub short: BTreeMap<String, u64>,
    /// The MAC addresses of this host's NICs. Other hosts use them to find out which host serves an AoE disk.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub macs: BTreeSet<String>,
    /// Domains that this host could not start.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub refused: BTreeMap<String, Refusal>,
    /// The domains that keep failing on this host, each with the time of the next try here, in seconds since 1970. Unlike
    /// in `refused`, a domain stays listed during that try, until it runs.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub retries: BTreeMap<String, u64>,
    /// If not empty, this host is the last choice for domains, and this is the reason.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub no_starts: String,
    /// While `no_starts` is set, the domains that run here. After a restart, the keeper knows from this list which
    /// domains have arrived in the meantime.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub still_runs: Option<BTreeSet<String>>,
    /// The daemons and devices that a failover to this host needs, and that do not run or exist here.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub missing: BTreeSet<Part>,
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
    /// What this host's CPU offers to guests.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub cpu: Option<HostCpu>,
    /// The domains on this host that use CPU features which some other host lacks.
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
    /// The disks of this host that are failing according to SMART: the arguments for smartctl, and perhaps a comment
    /// `# (MODEL, serial NUMBER)`. See [`FailingDisk`](super::FailingDisk).
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub failing_disks: Vec<String>,
    /// What else this host has found wrong with its disks, its network or its kernel.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub defects: Vec<Defect>,
    /// The `time` of the report for which `missing` and `defects` were found, see [`Self::without_outdated`].
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub found: Option<u64>,
    /// The domains on this host whose rebuild is due but could not start. Other rebuilds do not wait for them.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub not_rebuilt: BTreeSet<String>,
    /// The domains that hang on this host.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub hung: BTreeMap<String, Hang>,
    /// xl does not answer on this host, in most cases because xenstored is dead.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub xl_fails: bool,
    /// The domains that have kept crashing here, and have not run for ten minutes in one go since.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub crash_loops: BTreeSet<String>,
    #[serde(flatten)]
    pub unknown: Map<String, Value>,
}

impl Report {
    /// Whether `node-setup --trials` has found that the firewall forwards nothing on this bridge.
    #[must_use]
    pub fn drops_packets_of(&self, bridge: &str) -> bool {
        let cause = DefectCause::NoForwarding { bridge: bridge.to_owned() };
        self.defects.iter().any(|defect| defect.cause == cause)
    }

    /// This report as a keeper writes it at `time`.
    #[must_use]
    pub fn at(self, time: u64) -> Self {
        let found = if self.missing.is_empty() && self.defects.is_empty() { None } else { Some(time) };
        Self { time: Some(time), found, ..self }
    }

    /// This report as a keeper leaves it when it ends. It has no time, so the next keeper writes a new one at once,
    /// whatever its version.
    #[must_use]
    pub fn ended(self) -> Self {
        let mut report = Self { time: None, found: Some(0), ..self.without_outdated() };
        report.missing.insert(Part::XenKeeper);
        report
    }

    /// `missing` and `defects` count only for the time in `found`. A stored report may have them from an earlier one.
    #[must_use]
    pub fn without_outdated(self) -> Self {
        let is_outdated = matches!((self.found, self.time), (Some(found), Some(time)) if found != time);
        if is_outdated { Self { missing: BTreeSet::new(), defects: Vec::new(), found: None, ..self } } else { self }
    }
}

/// A part of a host that a failover needs.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Part {
    /// The keeper adds this to its report when it ends.
    XenKeeper,
    /// The device that cluster.conf names. Without it the host gets no lock.
    Watchdog,
    VgKeeper,
    /// A part that this version does not know.
    #[serde(other)]
    Other,
}

/// Running domains that have booted with the same CPU.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Tied {
    pub cpu: GuestCpu,
    pub domains: Vec<String>,
}

/// Facts about a host's present boot. Keepers use them to tell a cold start of the cluster from a lost host.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub struct Boot {
    pub id: String,
    /// The nodes that this host has not reached since it has booted.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub unmet: BTreeSet<String>,
    /// When this host stops waiting for the nodes in `unmet`, in seconds since its boot. `None`: it has stopped.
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

/// Maps the words by which the transports know a host to its name: Ethernet addresses for AoE, and the name itself.
#[must_use]
pub fn hosts_by_owner(status: &Status, entries: &[KeyEntry]) -> BTreeMap<String, String> {
    // A NIC may have moved from a dead host to a member. Members come last, so that their reports win.
    let mut members: Vec<_> = status.members.iter().collect();
    members.sort_by_key(|member| (matches!(member.state, MemberState::Member | MemberState::Lost), &member.name));
    let mut hosts = BTreeMap::new();
    for member in members {
        let report: Report = value_of(entries, &keys::host(&member.name)).unwrap_or_default();
        for mac in report.macs {
            hosts.insert(mac, member.name.clone());
        }
        hosts.insert(member.name.clone(), member.name.clone());
    }
    hosts
}
