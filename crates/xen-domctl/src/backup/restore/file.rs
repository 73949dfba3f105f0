//! Gives the domain file of a backup its new name and volumes. Comments and layout stay.

use nines_proto::records::Volume;
use xen_host::file::edit_strings;

use crate::backup::survey::name_in;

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
            "vif" => self.vif(text, nics.next()?),
            _ => None,
        })
    }

    fn disk(&self, text: &str) -> Option<String> {
        self.volumes.iter().find_map(|(old, new)| {
            name_in(text, old).map(|name| format!("{}/dev/{new}{}", &text[..name.start], &text[name.end..]))
        })
    }

    fn vif(&self, text: &str, nic: usize) -> Option<String> {
        let (before, rest) = text.split_once("mac=")?;
        let after = rest.trim_start_matches(|c: char| c.is_ascii_hexdigit() || c == ':');
        Some(format!("{before}mac={}:{:02}{after}", self.mac.as_ref()?, nic % 100))
    }
}
