//! The processors of hosts and of their guests, as they stand in a host's report, a migration and a saved domain.

mod features;
mod names;

use std::fmt;

use serde::{Deserialize, Serialize};

pub use features::Features;
pub use names::Register;

/// What a host's processor offers to guests.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct HostCpu {
    /// Such as `GenuineIntel`.
    pub vendor: String,
    /// For the types pvh and hvm. `None`: this Xen cannot run them.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub hvm: Option<Offer>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub pv: Option<Offer>,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Offer {
    /// What a guest boots with, unless its file has a `cpuid`.
    pub default: Features,
    /// What a guest may have. Xen hides some features from new guests, and keeps them for those that arrive.
    pub max: Features,
}

/// The processor that a guest has booted with.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct GuestCpu {
    pub vendor: String,
    pub pv: bool,
    pub features: Features,
}

/// Why a guest cannot go on with a host's processor.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Mismatch {
    /// The instructions that call the hypervisor differ, and no setting hides that.
    Vendor {
        host: String,
        guest: String,
    },
    Lacks(Features),
}

impl fmt::Display for Mismatch {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Vendor { host, guest } => write!(f, "the processor is {host}, and the guest has booted on {guest}"),
            Self::Lacks(features) => write!(f, "the processor lacks {features}, which the guest has booted with"),
        }
    }
}

impl HostCpu {
    #[must_use]
    pub fn offer(&self, pv: bool) -> Option<&Offer> {
        if pv { self.pv.as_ref() } else { self.hvm.as_ref() }
    }

    /// The processor of a guest of this host that sees these features. A `cpuid` setting can show a guest another
    /// vendor or bits that the host lacks. They do not count, so an equal host never refuses the guest.
    #[must_use]
    pub fn guest(&self, pv: bool, seen: &Features) -> Option<GuestCpu> {
        Some(GuestCpu { vendor: self.vendor.clone(), pv, features: seen.within(&self.offer(pv)?.max) })
    }

    /// `None`: the guest can go on here, or it is of a type that xl refuses here.
    #[must_use]
    pub fn mismatch(&self, guest: &GuestCpu) -> Option<Mismatch> {
        if self.vendor != guest.vendor {
            return Some(Mismatch::Vendor { host: self.vendor.clone(), guest: guest.vendor.clone() });
        }
        let lacking = guest.features.without(&self.offer(guest.pv)?.max);
        (!lacking.is_empty()).then_some(Mismatch::Lacks(lacking))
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
        let (host, guest) = (report.cpu.unwrap(), &report.tied[0].cpu);
        assert_eq!(host.mismatch(guest), None);
        let told = |guest: GuestCpu| host.mismatch(&guest).unwrap().to_string();
        assert_eq!(
            told(GuestCpu { pv: true, ..guest.clone() }),
            "the processor lacks vme, which the guest has booted with"
        );
        assert_eq!(
            told(GuestCpu { vendor: "W".into(), ..guest.clone() }),
            "the processor is V, and the guest has booted on W"
        );
        assert_eq!(host.mismatch(&host.guest(true, &guest.features).unwrap()), None);
    }
}
