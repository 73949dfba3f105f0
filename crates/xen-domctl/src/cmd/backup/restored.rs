//! `xen-domctl restored-file`: gives the domain file of a backup its new name and volumes. Comments and layout stay.

use std::io::{self, Write};

use nines_cli::Exit;
use nines_proto::records::Volume;
use xen_host::file::edit_strings;

use super::name_in;
use crate::cluster::registry::new_uuid;

#[derive(Debug, clap::Args)]
pub struct Changes {
    pub(super) old_name: String,
    pub(super) name: String,
    /// The first five bytes of the new Ethernet addresses
    pub(super) mac: String,
    /// Pairs of an old and a new volume
    pub(super) volumes: Vec<Volume>,
}

/// Reads the file from standard input.
pub fn print_file(changes: &Changes) -> anyhow::Result<Exit> {
    write!(nines_cli::stdout(), "{}", changes.apply(&io::read_to_string(io::stdin())?, &new_uuid()?))?;
    Ok(Exit::Ok)
}

impl Changes {
    /// Edits the domain file. A renamed domain may run beside its original, so it gets a new UUID and MAC addresses.
    pub(super) fn apply(&self, file: &str, uuid: &str) -> String {
        let mut cards = 0..;
        edit_strings(file, |key, text| match key {
            "name" => Some(self.name.clone()),
            "disk" => self.disk(text),
            _ if self.name == self.old_name => None,
            "uuid" => Some(uuid.into()),
            "vif" => self.vif(text, cards.next()?),
            _ => None,
        })
    }

    fn disk(&self, text: &str) -> Option<String> {
        self.volumes.as_chunks().0.iter().find_map(|[old, new]| {
            name_in(text, old).map(|name| format!("{}/dev/{new}{}", &text[..name.start], &text[name.end..]))
        })
    }

    fn vif(&self, text: &str, card: usize) -> Option<String> {
        let (before, rest) = text.split_once("mac=")?;
        let after = rest.trim_start_matches(|c: char| c.is_ascii_hexdigit() || c == ':');
        Some(format!("{before}mac={}:{:02}{after}", self.mac, card % 100))
    }
}
