//! Rewrites the domain file from a backup for the restored domain, which may have another name and other volumes.
//! Comments and layout stay.

use nines_proto::records::Volume;
use xen_host::file::edit_strings;

use crate::backup::survey::name_in;

/// What differs between the domain in the backup and the restored one.
#[derive(Debug)]
pub struct Changes {
    pub old_name: String,
    pub name: String,
    /// The first five bytes of the new Ethernet addresses. `None`: the old ones stay.
    pub mac: Option<String>,
    /// Each old volume, and the new one.
    pub volumes: Vec<(Volume, Volume)>,
}

impl Changes {
    /// Edits the domain file. A renamed domain may run beside its original, so it gets a new UUID and MAC addresses.
    pub fn apply(&self, file: &str, uuid: &str) -> String {
        let mut nics = 0..;
        edit_strings(file, |key, text| match key {
            "name" => Some(self.name.clone()),
            "disk" => self.disk(text),
            _ if self.name == self.old_name => None,
            "uuid" => Some(uuid.into()),
            "vif" => {
                let nic = nics.next()?;
                self.vif(text, nic)
            }
            _ => None,
        })
    }

    /// The specification of a disk with its new volume. `None`: it has none of the old volumes.
    fn disk(&self, text: &str) -> Option<String> {
        self.volumes.iter().find_map(|(old, new)| {
            name_in(text, old).map(|name| format!("{}/dev/{new}{}", &text[..name.start], &text[name.end..]))
        })
    }

    /// The specification of the NIC number `nic` with its new address. `None`: it stays as it is.
    fn vif(&self, text: &str, nic: usize) -> Option<String> {
        let (before, rest) = text.split_once("mac=")?;
        let after = rest.trim_start_matches(|c: char| c.is_ascii_hexdigit() || c == ':');
        let prefix = self.mac.as_ref()?;
        Some(format!("{before}mac={prefix}:{:02}{after}", nic % 100))
    }
}
