//! The failed flushes that the cluster has not recorded yet, in a file that outlasts a reboot. A host without quorum is
//! likely to be reset, and nothing on the disk shows that it has lost writes.

use std::collections::BTreeSet;
use std::fs;
use std::io::{self, Write};
use std::path::Path;

use serde::{Deserialize, Serialize};

use super::{Loss, Written};

/// One failed flush.
#[derive(Debug, Clone, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(default)]
pub struct Pending {
    /// The device's name in the kernel's log. It is valid only in the boot with the id `boot`.
    pub device: String,
    pub boot: String,
    /// The name of the disk below the device. `None`: the device was not looked up yet.
    pub disk: Option<String>,
    /// See [`Loss::ids`].
    pub ids: BTreeSet<String>,
    /// See [`Loss::exports`].
    pub exports: BTreeSet<String>,
    /// The locks that were held around the time of the failure.
    pub locks: BTreeSet<String>,
    /// The copies that were being written when the disk was first found dead.
    pub written: Option<Written>,
}

impl Pending {
    /// What lies on the disk.
    #[must_use]
    pub fn loss(&self) -> Loss {
        Loss { ids: self.ids.clone(), exports: self.exports.clone(), ..Loss::default() }
    }

    /// # Errors
    /// The file exists, and cannot be read or understood.
    pub fn load(file: &Path) -> io::Result<BTreeSet<Self>> {
        match fs::read(file) {
            Ok(bytes) => Ok(serde_json::from_slice(&bytes)?),
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(BTreeSet::new()),
            Err(error) => Err(error),
        }
    }

    /// Replaces the file, or removes it if nothing is pending.
    ///
    /// # Errors
    /// The file cannot be written.
    pub fn save(file: &Path, all: &BTreeSet<Self>) -> io::Result<()> {
        if all.is_empty() {
            return nines_sys::file::remove(file);
        }
        let text = serde_json::to_string(all)?;
        file.parent().map_or(Ok(()), fs::create_dir_all)?;
        nines_sys::file::replace(file, 0o600, |file| writeln!(file, "{text}"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_file_keeps_its_form_and_a_cut_one_is_an_error() {
        let text = include_str!("../../../../tests/golden/records/failed-flushes.json");
        let folder = tempfile::tempdir().unwrap();
        let file = folder.path().join("lib/failed-flushes");
        Pending::save(&file, &serde_json::from_str(text).unwrap()).unwrap();
        assert_eq!(fs::read_to_string(&file).unwrap(), text);
        assert_eq!(Pending::load(&file).unwrap().len(), 2);
        for end in 0..text.trim_end().len() {
            fs::write(&file, &text[..end]).unwrap();
            assert!(Pending::load(&file).is_err());
        }
        Pending::save(&file, &BTreeSet::new()).unwrap();
        assert!(!file.exists() && Pending::load(&file).unwrap().is_empty());
    }
}
