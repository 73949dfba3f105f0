//! One inspection: mends the filters, and finds out whether they would cut this host off.
//!
//! The filters are mended each time, which starts no program. The hook starts a dozen, so its answer is kept for a while,
//! unless its [`Circumstances`] have changed.

use std::collections::BTreeSet;
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, Instant};

use anyhow::Context;
use cluster_engine::engine::{FilterFault, Inspection};
use nines_sys::bpf::Variable;
use nix::ifaddrs::getifaddrs;
use nix::net::if_::{InterfaceFlags, if_nametoindex};

use super::nics::Nics;
use super::trial::{self, Answer};
use super::ways_out;
use crate::seal_filter::{Host, is_guest_port};

/// The hook's answer is kept for its run time multiplied by this factor, so the hook gets a hundredth of a CPU.
const KEEP_FACTOR: u32 = 100;
const LONGEST_KEEP: Duration = Duration::from_secs(60);
/// When the lease has ended, an answer may be this old.
const URGENT_KEEP: Duration = Duration::from_secs(5);

const NOTHING_INHERITED: &str = "the earlier run has left no filters";

/// What the hook's answer depends on, as far as it is cheap to see.
#[derive(Debug, PartialEq, Eq)]
struct Circumstances {
    /// Without the guests' ports, which come and go.
    interfaces: BTreeSet<String>,
    /// A NIC on USB is a leak only while it is up.
    interfaces_up: BTreeSet<String>,
    own_addresses: BTreeSet<IpAddr>,
    ways_out: BTreeSet<String>,
    nics_with_other_filters: BTreeSet<u32>,
    facts: Vec<String>,
}

impl Circumstances {
    fn read(inspection: &Inspection, nics: &Nics) -> anyhow::Result<Self> {
        let mut interfaces = BTreeSet::new();
        let mut interfaces_up = BTreeSet::new();
        let mut own_addresses = BTreeSet::new();
        for entry in getifaddrs().context("cannot list the interfaces")? {
            if is_guest_port(&entry.interface_name) {
                continue;
            }
            if let Some(address) = &entry.address {
                own_addresses.extend(address.as_sockaddr_in().map(|address| IpAddr::V4(address.ip())));
                own_addresses.extend(address.as_sockaddr_in6().map(|address| IpAddr::V6(address.ip())));
            }
            if entry.flags.contains(InterfaceFlags::IFF_UP) {
                interfaces_up.insert(entry.interface_name.clone());
            }
            interfaces.insert(entry.interface_name);
        }
        let addresses = inspection.addresses.iter().map(|address| format!("address {address}"));
        Ok(Self {
            interfaces,
            interfaces_up,
            own_addresses,
            ways_out: ways_out::list(Path::new("/sys")),
            nics_with_other_filters: nics.with_other_filters()?,
            facts: addresses.chain(inspection.foreign.iter().cloned()).collect(),
        })
    }

    /// What closed filters still pass. The nodes' addresses count, because a NIC may lose its own with its link.
    fn host(&self, inspection: &Inspection) -> Host {
        let nodes: Vec<SocketAddr> = inspection.addresses.iter().filter_map(|address| address.parse().ok()).collect();
        let addresses: Vec<IpAddr> =
            nodes.iter().map(SocketAddr::ip).chain(self.own_addresses.iter().copied()).collect();
        let ports: Vec<u16> = nodes.iter().map(SocketAddr::port).collect();
        Host::new(&addresses, &ports)
    }
}

struct Kept {
    answer: Answer,
    circumstances: Circumstances,
    given_at: Instant,
    lasts: Duration,
}

pub struct Inspector {
    hook: PathBuf,
    socket: PathBuf,
    deadline: Arc<io::Result<Variable>>,
    nics: Nics,
    kept: Option<Kept>,
}

fn unfit(error: &anyhow::Error) -> FilterFault {
    FilterFault::Unfit(format!("{error:#}"))
}

impl Inspector {
    pub fn new(hook: PathBuf, socket: &Path, deadline: Arc<io::Result<Variable>>) -> Self {
        let nics = Nics::new(socket.with_extension("filters"));
        Self { hook, socket: socket.to_owned(), deadline, nics, kept: None }
    }

    pub fn inspect(&mut self, inspection: &Inspection) -> Result<(), FilterFault> {
        let has_filters = !self.nics.listed().map_err(|error| unfit(&error))?.is_empty();
        if inspection.is_inherited && !has_filters {
            return Err(FilterFault::Unfit(NOTHING_INHERITED.into()));
        }
        let deadline = match &*self.deadline {
            Ok(deadline) => deadline,
            Err(error) => return Err(FilterFault::Unfit(format!("the kernel gives no BPF map: {error}"))),
        };
        let circumstances = Circumstances::read(inspection, &self.nics).map_err(|error| unfit(&error))?;
        let host = circumstances.host(inspection);

        let is_fresh = |kept: &Kept| {
            let lasts = if inspection.is_urgent { kept.lasts.min(URGENT_KEEP) } else { kept.lasts };
            kept.circumstances == circumstances && kept.given_at.elapsed() < lasts
        };
        let kept = match self.kept.take().filter(is_fresh) {
            Some(kept) => kept,
            None => {
                // The hook may be slow, and the filters may be missing or those of an earlier run. An error recurs below.
                if has_filters {
                    let _ = self.nics.attach(&BTreeSet::new(), circumstances.host(inspection), deadline);
                }
                let began = Instant::now();
                let answer = trial::ask(&self.hook, &self.socket, &circumstances.facts);
                let lasts = LONGEST_KEEP.min(began.elapsed() * KEEP_FACTOR);
                Kept { answer, circumstances, given_at: Instant::now(), lasts }
            }
        };
        let Answer { nics, mut verdict } = kept.answer.clone();
        self.kept = Some(kept);
        if verdict.is_ok() && self.socket.with_extension("no-filters").exists() {
            verdict = Err(FilterFault::Unfit("its package is being downgraded or removed".into()));
        }

        // After a refusal the others rely on the filters until the log has the withdrawal.
        if verdict.is_ok() || has_filters {
            let indexes = indexes(&nics).map_err(|error| unfit(&error))?;
            self.nics.attach(&indexes, host, deadline).map_err(|error| FilterFault::Leaks(format!("{error:#}")))?;
        }
        verdict
    }

    pub fn remove(&self) -> anyhow::Result<()> {
        self.nics.detach()
    }
}

fn indexes(nics: &[String]) -> anyhow::Result<BTreeSet<u32>> {
    nics.iter().map(|nic| if_nametoindex(nic.as_str()).with_context(|| nic.clone())).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_host_that_has_inherited_no_filters_gets_none() {
        let directory = tempfile::tempdir().unwrap();
        let socket = directory.path().join("join.sock");
        let mut inspector = Inspector::new(directory.path().join("seal"), &socket, Arc::new(Variable::new()));
        let inspection =
            Inspection { addresses: Vec::new(), foreign: Vec::new(), is_urgent: false, is_inherited: true };
        assert_eq!(inspector.inspect(&inspection), Err(FilterFault::Unfit(NOTHING_INHERITED.into())));
        assert!(inspector.kept.is_none());
    }
}
