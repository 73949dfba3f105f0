//! The CPU features of this host and its guests. They change only at a boot, so each is queried once.

use std::collections::BTreeMap;

use nines_cli::log;
use nines_proto::records::processor::{GuestCpu, HostCpu};
use xen_host::processor;

#[derive(Debug, Default)]
pub struct Cpus {
    host: Option<HostCpu>,
    /// The guests' features, by the domain's name and id. A guest that reboots gets a new id.
    guests: BTreeMap<(String, u32), GuestCpu>,
    /// The last logged error, so that the same error is not logged again.
    trouble: String,
}

impl Cpus {
    /// Updates the cache from this host's domains: each has its name, its id, and whether xl has finished building it.
    pub fn update<'a>(&mut self, domains: impl Iterator<Item = (&'a str, u32, bool)>) {
        if self.host.is_none() {
            self.host = self.logged(processor::of_host());
        }
        let Some(host) = self.host.clone() else { return };
        let mut known = std::mem::take(&mut self.guests);
        for (name, id, is_built) in domains {
            let key = (name.to_owned(), id);
            let cpu = match known.remove(&key) {
                None if is_built => self.logged(processor::of_guest(&host, name, id)),
                cached => cached,
            };
            if let Some(cpu) = cpu {
                self.guests.insert(key, cpu);
            }
        }
    }

    fn logged<T>(&mut self, result: anyhow::Result<T>) -> Option<T> {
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
