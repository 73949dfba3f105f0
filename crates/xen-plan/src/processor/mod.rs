//! Whether a running guest can go on with another host's processor. A guest asks for the features once, when it boots.
//! Xen moves it to a processor without them all the same, and the guest faults when it next uses one.

mod features;
mod level;
mod names;

use std::collections::BTreeMap;
use std::fmt;

use nines_proto::ctl::MemberState;
use serde::{Deserialize, Serialize};

use crate::keys::{Report, Tied};
use crate::situation::Situation;

pub use features::Features;
pub use level::Level;
pub use names::Register;

/// Longest list of tied domains in a report, in bytes, because the size of a key is limited. The target still refuses a
/// domain that is left out.
const TIED: usize = 4 << 10;
/// What a [`GuestCpu`] takes of that at most.
const CPU: usize = 250;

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
    fn offer(&self, pv: bool) -> Option<&Offer> {
        if pv { self.pv.as_ref() } else { self.hvm.as_ref() }
    }

    /// The processor of a guest of this host that sees these features. A `cpuid` setting can show a guest another vendor
    /// or bits that the host lacks. They do not count, so an equal host never refuses the guest.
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

impl Situation {
    fn report(&self, node: &str) -> Option<&Report> {
        Some(&self.nodes.get(node)?.report.as_ref()?.value)
    }

    /// The hosts whose keepers have reported their processors.
    fn cpus(&self) -> impl Iterator<Item = (&String, &HostCpu)> {
        self.nodes.keys().filter_map(|node| Some((node, self.report(node)?.cpu.as_ref()?)))
    }

    /// Why the domain cannot move to `node`. A domain that does not run, or whose host is lost, boots with any processor.
    #[must_use]
    pub fn mismatch(&self, domain: &str, node: &str) -> Option<Mismatch> {
        let from = &self.held.get(domain)?.node;
        if from == node || self.nodes.get(from)?.state != MemberState::Member {
            return None;
        }
        let tied = self.report(from)?.tied.iter().find(|tied| tied.domains.iter().any(|name| name == domain))?;
        self.report(node)?.cpu.as_ref()?.mismatch(&tied.cpu)
    }

    /// Those of this host's guests that some host could not take. Between equal hosts there are none, so their reports
    /// do not change when a domain starts or moves.
    pub(crate) fn tied(&self, guests: &BTreeMap<String, GuestCpu>) -> Vec<Tied> {
        let (mut all, mut length) = (Vec::<Tied>::new(), 0);
        for (domain, cpu) in guests.iter().filter(|(_, cpu)| self.cpus().any(|(_, host)| host.mismatch(cpu).is_some()))
        {
            let same = all.iter_mut().find(|tied| tied.cpu == *cpu);
            length += domain.len() + 3 + if same.is_some() { 0 } else { CPU };
            match same {
                _ if length > TIED => break,
                Some(tied) => tied.domains.push(domain.clone()),
                None => all.push(Tied { cpu: cpu.clone(), domains: vec![domain.clone()] }),
            }
        }
        all
    }

    /// Whether this host's report has what [`Self::tied`] says of its guests.
    pub(crate) fn has_reported(&self, guests: &BTreeMap<String, GuestCpu>) -> bool {
        self.report(&self.node).map_or(&[][..], |report| &report.tied) == self.tied(guests)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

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
