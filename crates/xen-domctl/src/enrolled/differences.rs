//! Compares a running domain with its enrolled file. A failover starts the domain from that file, so each difference is
//! a change that the guest would see then.

use std::collections::BTreeSet;
use std::fmt;

use serde::Serialize;
use xen_host::domain::Domain;
use xen_host::file::Value;

/// One setting, disk or NIC that differs. `None`: that side does not have it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct Difference {
    pub key: String,
    pub enrolled: Option<String>,
    pub running: Option<String>,
}

impl fmt::Display for Difference {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let [enrolled, running] = [&self.enrolled, &self.running].map(|side| side.as_deref().unwrap_or("none"));
        write!(f, "{}: runs with {running}, enrolled with {enrolled}", self.key)
    }
}

/// xen-domctl adds these keys to a running domain if the file lacks them.
const ADDED: [&str; 4] = ["uuid", "tsc_mode", "maxmem", "maxvcpus"];

/// `stale` has the specifications of the stale mirror copies. The guest may lack those until they are resynced.
pub fn differences(enrolled: &Domain, running: &Domain, stale: &[String]) -> Vec<Difference> {
    let mut found = Vec::new();
    let mut note = |key: &str, enrolled: Option<String>, running: Option<String>| {
        if enrolled != running {
            found.push(Difference { key: key.into(), enrolled, running });
        }
    };

    let keys: BTreeSet<_> = enrolled.settings.iter().chain(&running.settings).map(|(key, _)| key.as_str()).collect();
    for key in keys.into_iter().filter(|key| !["disk", "vif"].contains(key)) {
        if enrolled.get(key).is_some() || !ADDED.contains(&key) {
            note(key, enrolled.get(key).map(plain), running.get(key).map(plain));
        }
    }

    for vdev in enrolled.disks.iter().chain(&running.disks).map(|disk| &disk.vdev).collect::<BTreeSet<_>>() {
        let [wanted, present] = [enrolled, running]
            .map(|domain| domain.disks.iter().find(|disk| disk.vdev == *vdev).map(|disk| disk.specification.clone()));
        if present.is_some() || wanted.as_ref().is_none_or(|disk| !stale.contains(disk)) {
            note("disk", wanted, present);
        }
    }

    let mut unmatched = running.vifs();
    for vif in enrolled.vifs() {
        match unmatched.iter().position(|nic| has_parts(nic, &vif)) {
            Some(at) => {
                unmatched.remove(at);
            }
            None => note("vif", Some(vif), None),
        }
    }
    for nic in unmatched {
        note("vif", None, Some(nic));
    }
    found
}

/// A value without quotes. xl reads `"512"` and `512` alike.
pub fn plain(value: &Value) -> String {
    if let Value::Text(text) = value { text.clone() } else { value.to_string() }
}

/// The parts of a NIC's specification, such as `bridge=xenbr0`. Ethernet addresses are in lowercase.
pub fn parts(vif: &str) -> impl Iterator<Item = String> {
    let parts = vif.split(',').map(str::trim).filter(|part| !part.is_empty());
    parts.map(|part| if part.starts_with("mac=") { part.to_ascii_lowercase() } else { part.to_owned() })
}

/// Whether the specification `nic` has every part of the specification `wanted`.
pub fn has_parts(nic: &str, wanted: &str) -> bool {
    parts(wanted).all(|part| parts(nic).any(|own| own == part))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn between(enrolled: &str, running: &str) -> Vec<String> {
        let domain = |lines: &str| {
            let file = xen_host::file::parse(format!("name = 'web'; kernel = '/k'; {lines}").as_bytes());
            Domain::resolved(&file.unwrap()).unwrap()
        };
        let stale = ["phy:/dev/vg/m1,xvda2,w".to_owned()];
        differences(&domain(enrolled), &domain(running), &stale).iter().map(ToString::to_string).collect()
    }

    #[test]
    fn what_xen_domctl_adds_or_leaves_out_by_itself_is_no_difference() {
        let enrolled = "memory = '64'; vif = ['bridge=br0', 'mac=AA:00:00:00:00:01']
            disk = ['phy:vg/m0,xvda1,w', 'phy:vg/m1,xvda2,w']";
        let running = "memory = 64; maxmem = 128; tsc_mode = 'native'; disk = ['phy:/dev/vg/m0,xvda1,w']
            vif = ['mac=00:16:3e:00:00:02,bridge=br0', 'mac=aa:00:00:00:00:01']";
        assert_eq!(between(enrolled, running), [""; 0]);
    }

    #[test]
    fn settings_disks_and_cards_differ_one_by_one() {
        let enrolled = "memory = 64; maxmem = 256; vif = ['bridge=br0']; disk = ['phy:vg/a,xvda,w']";
        let running = "memory = 32; cap = 50; vif = ['bridge=br1']; disk = ['phy:vg/b,xvdb,w']";
        let wanted = [
            "cap: runs with 50, enrolled with none",
            "maxmem: runs with none, enrolled with 256",
            "memory: runs with 32, enrolled with 64",
            "disk: runs with none, enrolled with phy:/dev/vg/a,xvda,w",
            "disk: runs with phy:/dev/vg/b,xvdb,w, enrolled with none",
            "vif: runs with none, enrolled with bridge=br0",
            "vif: runs with bridge=br1, enrolled with none",
        ];
        assert_eq!(between(enrolled, running), wanted);
    }
}
