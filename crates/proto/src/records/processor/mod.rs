//! Describes the CPUs of hosts and guests, and decides whether a running guest can continue on another host. A guest
//! would crash on a CPU that lacks a feature which it uses. Hosts' reports, migrations and saved domains have these
//! types.

mod features;
mod names;

use std::fmt;

use serde::{Deserialize, Serialize};

pub use features::Features;
pub use names::Register;

/// What a host's CPU offers to guests.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct HostCpu {
    /// Such as `GenuineIntel`.
    pub vendor: String,
    /// The features for guests of the types pvh and hvm. `None`: this Xen cannot run such guests.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub hvm: Option<Offer>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub pv: Option<Offer>,
}

/// The features that a host offers to one type of guest.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Offer {
    /// The features that a guest boots with, unless its domain file has a `cpuid` setting.
    pub default: Features,
    /// All features that a guest may have. Xen hides some from new guests, but allows them for migrated guests.
    pub max: Features,
}

/// The CPU that a guest has booted with.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct GuestCpu {
    pub vendor: String,
    /// The guest is paravirtualized, and not of the type pvh or hvm.
    pub pv: bool,
    pub features: Features,
}

/// Why a running guest cannot continue on a host's CPU.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Mismatch {
    /// The vendors differ. Their hypercall instructions differ too, and no setting hides that.
    Vendor {
        host: String,
        guest: String,
    },
    Lacks(Features),
}

impl fmt::Display for Mismatch {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Vendor { host, guest } => write!(f, "the CPU is {host}, and the guest has booted on {guest}"),
            Self::Lacks(features) => write!(f, "the CPU lacks {features}, which the guest has booted with"),
        }
    }
}

impl HostCpu {
    #[must_use]
    pub fn offer(&self, pv: bool) -> Option<&Offer> {
        if pv { self.pv.as_ref() } else { self.hvm.as_ref() }
    }

    /// Describes the CPU of a guest on this host that sees the features `seen`. A `cpuid` setting may show the
    /// guest another vendor or extra features. Both are ignored, so that an identical host never refuses the guest.
    #[must_use]
    pub fn guest(&self, pv: bool, seen: &Features) -> Option<GuestCpu> {
        let offer = self.offer(pv)?;
        Some(GuestCpu { vendor: self.vendor.clone(), pv, features: seen.within(&offer.max) })
    }

    /// Why the guest cannot migrate to this host. `None`: it can, or xl refuses this type of guest here anyway.
    #[must_use]
    pub fn mismatch(&self, guest: &GuestCpu) -> Option<Mismatch> {
        if self.vendor != guest.vendor {
            return Some(Mismatch::Vendor { host: self.vendor.clone(), guest: guest.vendor.clone() });
        }
        let offer = self.offer(guest.pv)?;
        let lacking = guest.features.without(&offer.max);
        if lacking.is_empty() { None } else { Some(Mismatch::Lacks(lacking)) }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::records::Report;

    const REPORT: &str = r#"{"room":0,"checked":0,"cpu":{"vendor":"V","hvm":{"default":"1:0","max":"3:0"},"pv":{"default":"1:0","max":"1:0"}},"tied":[{"cpu":{"vendor":"V","pv":false,"features":"3:0"},"domains":["web"]}]}"#;

    #[test]
    fn the_report_stays_as_it_is() {
        let report: Report = serde_json::from_str(REPORT).unwrap();
        assert!(report.unknown.is_empty());
        assert_eq!(serde_json::to_string(&report).unwrap(), REPORT);
    }

    #[test]
    fn a_host_takes_what_xen_keeps_for_arriving_guests_of_that_type() {
        let report: Report = serde_json::from_str(REPORT).unwrap();
        let host = report.cpu.unwrap();
        let guest = &report.tied[0].cpu;
        assert_eq!(host.mismatch(guest), None);
        let told = |guest: GuestCpu| host.mismatch(&guest).unwrap().to_string();
        assert_eq!(told(GuestCpu { pv: true, ..guest.clone() }), "the CPU lacks vme, which the guest has booted with");
        assert_eq!(
            told(GuestCpu { vendor: "W".into(), ..guest.clone() }),
            "the CPU is V, and the guest has booted on W"
        );
        assert_eq!(host.mismatch(&host.guest(true, &guest.features).unwrap()), None);
    }
}
