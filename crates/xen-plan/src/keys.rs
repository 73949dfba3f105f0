//! The keys through which keepers and `xen-domctl` share what they know. They belong to the cluster: a host that owned
//! a key would have to be fenced when it is lost. Fields that this version does not know are written back unchanged.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;

use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};

use crate::processor::{GuestCpu, HostCpu};

/// Longest enrolment, in bytes. The value of a key can have 16 KiB. The rest is for changes of the state and its
/// reason.
pub const MAX_ENROLMENT: usize = 15 << 10;
/// How long domains wait for a host after a cold start, in seconds.
pub const COLD_START: u64 = 60;
/// All keys below begin with this.
pub const PREFIX: &str = "xen/";
pub(crate) const DOMAIN: &str = "xen/domain/";
pub(crate) const HOST: &str = "xen/host/";
pub(crate) const MAINTENANCE: &str = "xen/maintenance/";
pub(crate) const COPIES: &str = "xen/copies/";
pub(crate) const MIRRORS: &str = "xen/mirrors/";
pub(crate) const OUTAGES: &str = "xen/outages/";
/// The keys of saved domains begin with this.
pub const SAVED: &str = "xen/saved/";
pub(crate) const PLAN: &str = "xen/plan";

/// Why an enrolment has its domain as stopped while `xen-domctl enroll` asks the other hosts whether they could run it.
/// It stays only if that command is interrupted.
pub const BEING_ENROLLED: &str = "its enrolment was interrupted";

/// The key of an enrolled domain.
#[must_use]
pub fn domain(name: &str) -> String {
    format!("{DOMAIN}{name}")
}

/// The key of an enrolled domain's outages.
#[must_use]
pub fn outages(name: &str) -> String {
    format!("{OUTAGES}{name}")
}

/// The key of a saved domain.
#[must_use]
pub fn saved(name: &str) -> String {
    format!("{SAVED}{name}")
}

/// The key of what a keeper says about its host.
#[must_use]
pub fn host(node: &str) -> String {
    format!("{HOST}{node}")
}

/// The key of a host's maintenance.
#[must_use]
pub fn maintenance(node: &str) -> String {
    format!("{MAINTENANCE}{node}")
}

/// `xen/domain/NAME`: a domain that the cluster keeps running.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub struct Enrolment {
    /// The text of the domain file.
    pub file: String,
    /// The guest's memory according to the domain file, in MiB.
    pub memory: u64,
    #[serde(default)]
    pub vcpus: u64,
    #[serde(default)]
    pub state: Wanted,
    /// Why the domain is not to run, for people.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub why: String,
    /// Domains of a lower class start first.
    #[serde(default)]
    pub class: u32,
    /// Domains of higher classes wait for this domain, but not longer than this, in seconds.
    #[serde(default)]
    pub delay: u64,
    /// Hosts that are taken before others, the best one first.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub prefer: Vec<String>,
    /// Domains that should not run on the same host as this domain, if that is possible.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub apart: Vec<String>,
    /// No memory is kept free for this domain in case a host is lost.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub best_effort: bool,
    /// A TCP port that takes connections while the guest works.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub probe: Option<SocketAddr>,
    /// What each boot of the domain needs of its host.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub needs: Vec<Need>,
    #[serde(flatten)]
    pub unknown: Map<String, Value>,
}

impl Enrolment {
    /// What the domain takes of a host's memory, in MiB. Beside the guest's own memory libxl reserves 1 MiB a vcpu and
    /// two pages for each MiB (Xen 4.17 `libxl__get_required_paging_memory`).
    #[must_use]
    pub fn takes(&self) -> u64 {
        self.memory.saturating_add(self.memory / 128).saturating_add(self.vcpus).saturating_add(1)
    }

    /// The bridges of the domain's network cards.
    pub fn bridges(&self) -> impl Iterator<Item = &str> {
        self.needs.iter().filter(|need| need.kind == "bridge").map(|need| need.name.as_str())
    }
}

/// The reason for giving up a domain when `node` has left the cluster while it had the domain. The domain's lock is
/// free then, but nobody knows whether the domain has ended. So no keeper may start it.
#[must_use]
pub fn left_with(node: &str) -> String {
    format!("{node} has left the cluster while it had the domain: make sure that it has ended there")
}

/// Whether a domain is to run.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Wanted {
    #[default]
    Up,
    /// A person has stopped it, or it was powered off inside.
    Stopped,
    /// It failed too often.
    GivenUp,
}

/// `xen/saved/NAME`: a domain whose memory is in a file. Only the file with this token can be restored, and the key is
/// deleted before the guest runs again.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub struct Saved {
    pub token: String,
    /// Where the file was written. It may have been copied since.
    pub file: String,
    pub host: String,
    /// Seconds since 1970.
    pub since: u64,
    /// The revision of the key `xen-domctl/NAME`. Every start changes it, also a start by a version that does not know
    /// saved domains.
    pub start: u64,
    #[serde(default)]
    pub disks: Vec<Fingerprint>,
    /// The ids of its volumes. vg-tool merges no snapshot into them.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub volumes: Vec<String>,
    /// The host that has last asked for the domain's lock.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub asked_by: String,
    #[serde(flatten)]
    pub unknown: Map<String, Value>,
}

impl Saved {
    /// Where the domain is and what brings it back, for people.
    #[must_use]
    pub fn told(&self) -> String {
        format!("saved to {} on {}; xen-domctl restore lets it run on", self.file, self.host)
    }
}

/// What was on a disk when its domain was saved.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Fingerprint {
    /// The guest's name for the disk.
    pub vdev: String,
    /// Bytes.
    pub size: u64,
    pub crc: u32,
}

/// One thing that each boot of a domain needs of its host. If a host does not know the kind of thing, it counts the
/// thing as present.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Need {
    /// `file`, `disk`, `bridge`, or `xen` for a part of Xen.
    pub kind: String,
    /// What the domain uses it as, for messages: `kernel`, `vif script`.
    pub what: String,
    pub name: String,
}

/// `xen/plan`: which host is to start which domain. A host removes a domain from the plan when it has started it.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub struct Plan {
    /// The host that is to start each domain, by the domain's name.
    #[serde(default)]
    pub starts: BTreeMap<String, String>,
    /// Hosts that did not begin to start their domains, and the revision of the last report of each. They get no
    /// domains until their next report.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub silent: BTreeMap<String, u64>,
    #[serde(flatten)]
    pub unknown: Map<String, Value>,
}

/// `xen/host/NODE`: what a keeper says about its host.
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
    /// What enrolled domains need and this host lacks.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub lacks: Vec<Need>,
    /// The value of [`crate::Situation::needs_mark`] when the keeper last found out what its host lacks.
    #[serde(default)]
    pub checked: u32,
    /// Bridges that enrolled domains need, and whose cables are all out on this host.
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
    #[serde(flatten)]
    pub unknown: Map<String, Value>,
}

/// Running domains that have booted with the same processor.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Tied {
    pub cpu: GuestCpu,
    pub domains: Vec<String>,
}

/// What a keeper knows about the present boot of its host. It tells a cold start of the cluster from the loss of a host.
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

/// `xen/maintenance/NODE`: a host that is to be empty. After the maintenance the key stays until the last domain that it
/// moved is about to return.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub struct Maintenance {
    pub on: bool,
    /// A person has asked for it, so node-drain does not end it when the host boots.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub lasting: bool,
    /// The domains that the maintenance moves.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub moves: BTreeMap<String, Moved>,
    #[serde(flatten)]
    pub unknown: Map<String, Value>,
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Moved {
    pub to: String,
    /// Why the domain could not be moved there. No other host is left to try.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub failed: String,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_key_of_another_version_keeps_the_fields_that_this_one_does_not_know() {
        let text = r#"{"file":"name='web'","memory":64,"alarm":{"port":80}}"#;
        let mut web: Enrolment = serde_json::from_str(text).unwrap();
        assert_eq!((web.state, web.best_effort), (Wanted::Up, false));
        web.state = Wanted::Stopped;
        let written: Value = serde_json::to_value(&web).unwrap();
        assert_eq!((&written["alarm"]["port"], &written["state"]), (&80.into(), &"stopped".into()));
        let report: Report = serde_json::from_str(r#"{"load":3}"#).unwrap();
        assert_eq!(serde_json::to_string(&report).unwrap(), r#"{"room":0,"checked":0,"load":3}"#);
    }

    #[test]
    fn a_maintenance_reads_back_with_and_without_the_mark_of_a_person() {
        for (text, lasting) in
            [(r#"{"on":true,"moves":{"web":{"to":"n2"}}}"#, false), (r#"{"on":true,"lasting":true}"#, true)]
        {
            let maintenance: Maintenance = serde_json::from_str(text).unwrap();
            assert_eq!((maintenance.lasting, serde_json::to_string(&maintenance).unwrap().as_str()), (lasting, text));
        }
    }
}
