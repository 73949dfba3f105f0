//! Makes an export's access settings outlast the export.
//!
//! The settings, called its **state**, are the mask list, the reservation, the config string and the denied hosts. They
//! are changed at run time, by hosts or over the control socket. If they were lost when an export is reopened, a fenced
//! host could write again. So the next export at the same AoE address inherits them. With `--state`, they are also
//! saved in files, and survive the end of the process.

use std::collections::BTreeMap;

use nines_cli::log;
use nines_proto::aoe::Address;
use nines_proto::mac::Mac;

use crate::denied::DeniedEverywhere;
use crate::export::Export;
use crate::state_files::{SavedTarget, StateFolder};

/// The state of removed exports, the hosts that are denied every export, and the folder in which both are saved.
#[derive(Debug)]
pub(super) struct State {
    /// Without a folder, everything is forgotten when the process ends.
    folder: Option<StateFolder>,
    /// For each address, the state of the export that was last removed from it.
    removed: BTreeMap<Address, SavedTarget>,
    /// The hosts that every new export has to deny.
    denied: DeniedEverywhere,
    /// `denied` has changed since it was saved.
    denied_changed: bool,
    /// The exports come from a table (`--config`), so more can be added. Only then is `denied` loaded and saved.
    has_table: bool,
}

impl State {
    /// Loads the hosts that are denied every export, if there are both a folder and a table.
    ///
    /// # Errors
    /// The file of the hosts that are denied every export is invalid.
    pub fn new(folder: Option<StateFolder>, has_table: bool) -> anyhow::Result<Self> {
        let denied = match &folder {
            Some(folder) if has_table => folder.denied()?,
            _ => DeniedEverywhere::default(),
        };
        Ok(Self { folder, removed: BTreeMap::new(), denied, denied_changed: false, has_table })
    }

    /// Whether changes are saved in files.
    pub fn has_files(&self) -> bool {
        self.folder.is_some()
    }

    /// Gives a new export the state of its address: first from its file, then from a removed export, which is newer.
    /// The hosts that are denied every export are added to that.
    ///
    /// # Errors
    /// The saved state cannot be read, or is invalid.
    pub fn restore(&self, export: &mut Export) -> anyhow::Result<()> {
        let address = export.address();
        let mask = export.options().mask.clone();
        let target = &mut export.target;
        if let Some(folder) = &self.folder {
            folder.restore(target, &mask)?;
        }
        if let Some(saved) = self.removed.get(&address) {
            saved.restore(target, &mask)?;
            // The file may be out of date if the last save failed, so save the restored state again.
            target.mark_unsaved();
        }
        for mac in self.denied.at(address) {
            target.deny(mac);
        }
        Ok(())
    }

    /// Keeps the state of an export that is being removed, for the next export at its address.
    pub fn remember_removed(&mut self, export: &Export) {
        let saved = SavedTarget::of(&export.target, &export.options().mask);
        self.removed.insert(export.address(), saved);
    }

    /// Saves the state of an export if it has changed.
    ///
    /// # Errors
    /// The file cannot be written. The error is also logged.
    pub fn save(&self, export: &mut Export) -> Result<(), String> {
        let Some(folder) = &self.folder else { return Ok(()) };
        if !export.target.changed() {
            return Ok(());
        }
        let mask = export.options().mask.clone();
        folder.save(&mut export.target, &mask).map_err(|error| logged(&error))
    }

    /// Records that a host is denied `export`. `None` means all exports.
    ///
    /// # Errors
    /// The file cannot be written. The error is also logged.
    pub fn deny(&mut self, export: Option<&str>, mac: Mac) -> Result<(), String> {
        self.change_denied(|denied| match export {
            Some(name) => denied.deny(name, mac),
            None => denied.deny_all(mac),
        })
    }

    /// Records that a host is admitted to `export`. `None` means all exports.
    ///
    /// # Errors
    /// The file cannot be written. The error is also logged.
    pub fn admit(&mut self, export: Option<&str>, mac: Mac) -> Result<(), String> {
        if export.is_none() {
            for saved in self.removed.values_mut() {
                saved.admit(mac);
            }
        }
        self.change_denied(|denied| match export {
            Some(name) => denied.admit(name, mac),
            None => denied.admit_all(mac),
        })
    }

    /// Changes the list of hosts that are denied every export, and saves it if it has unsaved changes.
    fn change_denied(&mut self, change: impl FnOnce(&mut DeniedEverywhere)) -> Result<(), String> {
        let before = self.denied.clone();
        change(&mut self.denied);
        self.denied_changed |= self.denied != before;
        let Some(folder) = &self.folder else { return Ok(()) };
        if self.has_table && self.denied_changed {
            folder.save_denied(&self.denied).map_err(|error| logged(&error))?;
            self.denied_changed = false;
        }
        Ok(())
    }
}

/// Logs an error, and returns it for the client that has caused it.
fn logged(error: &anyhow::Error) -> String {
    let error = format!("{error:#}");
    log(format_args!("{error}"));
    error
}
