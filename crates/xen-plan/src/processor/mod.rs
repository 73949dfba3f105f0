//! Whether a running guest can continue on another host's CPU. A guest detects the features once, at boot. Xen
//! also migrates it to a CPU that lacks some of them, and the guest then faults when it uses a missing feature.

mod level;

use std::collections::BTreeMap;

use nines_proto::records::Tied;
use nines_proto::records::processor::{GuestCpu, HostCpu, Mismatch};

use crate::situation::Situation;
pub use level::Level;

/// Size limit, in bytes, of a report's list of the domains that cannot migrate to every host, because the size of a key
/// is limited. A domain that is cut from the list is still refused by an unsuitable destination.
const MAX_TIED_LENGTH: usize = 4 << 10;
/// The most bytes that one [`GuestCpu`] takes in the list that [`MAX_TIED_LENGTH`] limits.
const MAX_CPU_LENGTH: usize = 250;

impl Situation {
    /// The hosts whose keepers have reported their CPUs.
    fn cpus(&self) -> impl Iterator<Item = (&String, &HostCpu)> {
        self.nodes.keys().filter_map(|node| {
            let cpu = self.report(node)?.cpu.as_ref()?;
            Some((node, cpu))
        })
    }

    /// Why the domain cannot migrate to the CPU of `node`. `None` also for a domain that is stopped or whose host
    /// is lost, because a fresh boot works on any CPU.
    #[must_use]
    pub fn mismatch(&self, domain: &str, node: &str) -> Option<Mismatch> {
        let from = &self.held.get(domain)?.node;
        if from == node || !self.is_member(from) {
            return None;
        }
        let tied = self.report(from)?.tied.iter().find(|tied| tied.domains.iter().any(|name| name == domain))?;
        self.report(node)?.cpu.as_ref()?.mismatch(&tied.cpu)
    }

    /// This host's guests that need CPU features which some host lacks. With identical hosts the list is empty,
    /// so their reports do not change when a domain starts or moves.
    pub(crate) fn tied(&self, guests: &BTreeMap<String, GuestCpu>) -> Vec<Tied> {
        let mut all = Vec::<Tied>::new();
        let mut length = 0;
        let fails_somewhere = |cpu: &GuestCpu| self.cpus().any(|(_, host)| host.mismatch(cpu).is_some());
        for (domain, cpu) in guests.iter().filter(|(_, cpu)| fails_somewhere(cpu)) {
            let same = all.iter_mut().find(|tied| tied.cpu == *cpu);
            length += domain.len() + 3 + if same.is_some() { 0 } else { MAX_CPU_LENGTH };
            if length > MAX_TIED_LENGTH {
                break;
            }
            match same {
                Some(tied) => tied.domains.push(domain.clone()),
                None => all.push(Tied { cpu: cpu.clone(), domains: vec![domain.clone()] }),
            }
        }
        all
    }

    /// Whether this host's report contains the present result of [`Self::tied`].
    pub(crate) fn has_reported(&self, guests: &BTreeMap<String, GuestCpu>) -> bool {
        let tied = self.tied(guests);
        match self.report(&self.node) {
            Some(report) => report.tied == tied,
            None => tied.is_empty(),
        }
    }
}
