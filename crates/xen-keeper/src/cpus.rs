//! Caches the CPU features of this host and of its guests. They decide to which hosts a guest can move. They change only
//! at a boot, so each is queried once.

use std::collections::BTreeMap;

use nines_cli::log;
use nines_proto::records::processor::{GuestCpu, HostCpu};
use xen_host::processor;

use crate::listing::Listed;

#[derive(Debug, Default)]
pub struct Cpus {
    host: Option<HostCpu>,
    /// The guests' features, by the domain's name and id. A guest that reboots gets a new id.
    guests: BTreeMap<(String, u32), GuestCpu>,
    /// The last logged error, so that the same error is not logged again.
    trouble: String,
}

impl Cpus {
    /// Updates the cache from a listing of this host's domains.
    pub fn update(&mut self, domains: &[Listed]) {
        if self.host.is_none() {
            self.host = self.ok_or_log(processor::of_host());
        }
        let Some(host) = self.host.clone() else { return };
        let mut known = std::mem::take(&mut self.guests);
        for listed in domains {
            let Some(id) = listed.id else { continue };
            let key = (listed.name.clone(), id);
            let cpu = match known.remove(&key) {
                None if listed.is_built() => self.ok_or_log(processor::of_guest(&host, &listed.name, id)),
                cached => cached,
            };
            if let Some(cpu) = cpu {
                self.guests.insert(key, cpu);
            }
        }
    }

    fn ok_or_log<T>(&mut self, result: anyhow::Result<T>) -> Option<T> {
        let trouble = match result {
            Ok(value) => return Some(value),
            Err(error) => format!("{error:#}"),
        };
        if self.trouble != trouble {
            log(format_args!(
                "cannot read the CPUs' features, so domains are placed without regard to CPU features: {trouble}"
            ));
            self.trouble = trouble;
        }
        None
    }

    pub fn host(&self) -> Option<HostCpu> {
        self.host.clone()
    }

    pub fn guests(&self) -> BTreeMap<String, GuestCpu> {
        self.guests.iter().map(|((name, _), cpu)| (name.clone(), cpu.clone())).collect()
    }
}
