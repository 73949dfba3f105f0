//! The files in the folder that `--state` names. They keep each export's mask list, reservation, config string and
//! denied hosts over a restart, so that a fenced host stays locked out.
//!
//! Each export has one small JSON file. One more file lists the hosts that are denied all exports of a table.

use std::fs::{self, DirBuilder};
use std::io::{self, ErrorKind, Write};
use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf};

use anyhow::Context;
use nines_proto::aoe::Address;
use nines_proto::mac::Mac;
use nines_sys::file::replace;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use crate::denied::DeniedEverywhere;
use crate::target::{InvalidState, Kept, Target};

/// The file of the hosts that are denied every export.
const EVERY_EXPORT: &str = "every.json";
/// What an administrator can do about an invalid file.
const INVALID_FILE_ADVICE: &str = "cannot use this state file; remove it to start afresh";

/// The folder that `--state` names.
#[derive(Debug, Clone)]
pub struct StateFolder {
    folder: PathBuf,
}

/// The state of one target, in a file or in memory for the next export at its address.
#[derive(Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct SavedTarget {
    /// The mask list from the command line or the table at the time of saving. If that list differs at the next start,
    /// the administrator has changed it, and the new list replaces the saved mask list.
    given: Vec<String>,
    /// The lists and the config string that the target had.
    kept: Kept,
}

impl SavedTarget {
    /// The state of a target that was started with this mask list.
    #[must_use]
    pub fn of(target: &Target, given: &[Mac]) -> Self {
        Self { given: texts(given), kept: target.kept() }
    }

    /// Restores the state of a target that is started with this mask list.
    ///
    /// # Errors
    /// The saved state is invalid. The target is unchanged then.
    pub fn restore(&self, target: &mut Target, given: &[Mac]) -> Result<(), InvalidState> {
        if self.given == texts(given) {
            return target.restore(&self.kept);
        }
        target.restore(&Kept { mask: texts(given), ..self.kept.clone() })
    }

    /// Removes a host from the list of denied hosts.
    pub fn admit(&mut self, mac: Mac) {
        self.kept.denied.retain(|denied| *denied != mac.to_string());
    }
}

impl StateFolder {
    /// Opens the folder, and creates it if needed. Its parent must exist.
    ///
    /// # Errors
    /// The folder cannot be created, or the path is not a folder.
    pub fn open(folder: &Path) -> anyhow::Result<Self> {
        let what = || folder.display().to_string();
        match DirBuilder::new().mode(0o700).create(folder) {
            Err(error) if error.kind() != ErrorKind::AlreadyExists => return Err(error).with_context(what),
            _ => {}
        }
        if !fs::metadata(folder).with_context(what)?.is_dir() {
            return Err(io::Error::from(ErrorKind::NotADirectory)).with_context(what);
        }
        Ok(Self { folder: folder.to_owned() })
    }

    #[must_use]
    pub fn path(&self) -> &Path {
        &self.folder
    }

    fn file(&self, address: Address) -> PathBuf {
        self.folder.join(format!("{address}.json"))
    }

    /// Restores the state that a target had when it was last saved. `given` is the mask list that it is started
    /// with now.
    ///
    /// # Errors
    /// The file cannot be read or is invalid. It is left as it is.
    pub fn restore(&self, target: &mut Target, given: &[Mac]) -> anyhow::Result<()> {
        let file = self.file(target.address());
        let Some(saved) = read::<SavedTarget>(&file)? else { return Ok(()) };
        saved.restore(target, given).with_context(|| file.display().to_string()).context(INVALID_FILE_ADVICE)?;
        if saved.given == texts(given) {
            target.mark_saved();
        } else {
            // Save the state again, because the saved mask list must not come back at the next start.
            target.mark_unsaved();
        }
        Ok(())
    }

    /// The hosts that are denied every export.
    ///
    /// # Errors
    /// The file cannot be read or is invalid. It is left as it is.
    pub fn denied(&self) -> anyhow::Result<DeniedEverywhere> {
        let file = self.folder.join(EVERY_EXPORT);
        let list = read::<DeniedEverywhere>(&file)?.unwrap_or_default();
        list.checked().with_context(|| file.display().to_string()).context(INVALID_FILE_ADVICE)
    }

    /// Saves the hosts that are denied every export.
    ///
    /// # Errors
    /// As [`replace`]: the file then has either the old or the new content.
    pub fn save_denied(&self, list: &DeniedEverywhere) -> anyhow::Result<()> {
        write(&self.folder.join(EVERY_EXPORT), list)
    }

    /// Saves a target's state.
    ///
    /// # Errors
    /// As [`replace`]: the file then has either the old or the new content.
    pub fn save(&self, target: &mut Target, given: &[Mac]) -> anyhow::Result<()> {
        let file = self.file(target.address());
        write(&file, &SavedTarget::of(target, given))?;
        target.mark_saved();
        Ok(())
    }
}

fn write(file: &Path, what: &impl Serialize) -> anyhow::Result<()> {
    let mut text = serde_json::to_vec_pretty(what)?;
    text.push(b'\n');
    replace(file, 0o666, |file| file.write_all(&text)).with_context(|| file.display().to_string())
}

/// Reads a JSON file. `None`: the file does not exist.
fn read<T: DeserializeOwned>(file: &Path) -> anyhow::Result<Option<T>> {
    let what = || file.display().to_string();
    let bytes = match fs::read(file) {
        Err(error) if error.kind() == ErrorKind::NotFound => return Ok(None),
        other => other.with_context(what)?,
    };
    serde_json::from_slice(&bytes).with_context(what).context(INVALID_FILE_ADVICE).map(Some)
}

fn texts(list: &[Mac]) -> Vec<String> {
    list.iter().map(Mac::to_string).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::ata::Disk;
    use crate::target::Settings;
    use nines_proto::aoe::{Shelf, Slot};

    fn target(mask: &[Mac]) -> Target {
        let disk = Disk { sectors: 8, read_only: false, trim: false, identify: Box::new([0; 512]) };
        let address = Address { shelf: Shelf(7), slot: Slot(3) };
        let mac = Mac([2, 0, 0, 0, 0, 1]);
        let mask = mask.to_vec();
        Target::new(Settings { address, mac, mtu: 1500, buffers: 64, disk, mask, network_edits: true }).unwrap()
    }

    #[test]
    fn saved_state_comes_back_unless_the_command_line_has_changed() {
        let folder = tempfile::tempdir().unwrap();
        let files = StateFolder::open(folder.path()).unwrap();
        let a = Mac([2, 0, 0, 0, 0, 10]);
        let b = Mac([2, 0, 0, 0, 0, 11]);
        let c = Mac([2, 0, 0, 0, 0, 12]);
        let mut first = target(&[a]);
        files.restore(&mut first, &[a]).unwrap();
        first.deny(b);
        assert!(first.changed());
        files.save(&mut first, &[a]).unwrap();
        assert!(!first.changed());

        let mut second = target(&[a]);
        files.restore(&mut second, &[a]).unwrap();
        assert_eq!((second.kept(), second.changed()), (first.kept(), false));
        let mut third = target(&[c]);
        files.restore(&mut third, &[c]).unwrap();
        assert!(third.changed(), "the first list must not come back at the next start");
        assert_eq!((third.kept().mask, third.denied()), (vec![c.to_string()], &[b][..]));
    }

    #[test]
    fn hosts_denied_every_export_are_saved_in_a_file_of_their_own() {
        let folder = tempfile::tempdir().unwrap();
        let files = StateFolder::open(folder.path()).unwrap();
        let mut list = files.denied().unwrap();
        assert_eq!(list, DeniedEverywhere::default());
        list.deny_all(Mac([2, 0, 0, 0, 0, 10]));
        files.save_denied(&list).unwrap();
        assert_eq!(files.denied().unwrap(), list);
    }

    #[test]
    fn an_invalid_file_is_refused_and_left_as_it_is() {
        let folder = tempfile::tempdir().unwrap();
        let files = StateFolder::open(folder.path()).unwrap();
        let file = folder.path().join("e7.3.json");
        let whole = "{\"given\":[],\"kept\":{\"config\":\"00\",\"denied\":[\"02:00:00:00:00:01\"]}}";
        for length in 0..whole.len() {
            fs::write(&file, &whole[..length]).unwrap();
            let error = format!("{:#}", files.restore(&mut target(&[]), &[]).unwrap_err());
            assert!(error.starts_with("cannot use this state file; remove it to start afresh"), "{error}");
        }
        for bad in ["{\"given\":[],\"kept\":{\"config\":\"0\"}}", "{\"given\":[],\"kept\":{\"denied\":[\"x\"]}}"] {
            fs::write(&file, bad).unwrap();
            assert!(files.restore(&mut target(&[]), &[]).is_err());
            assert_eq!(fs::read_to_string(&file).unwrap(), bad);
        }
        fs::write(folder.path().join("every.json"), "{\"denied\":{\"xen3\":[]}}").unwrap();
        assert!(
            format!("{:#}", files.denied().unwrap_err())
                .starts_with("cannot use this state file; remove it to start afresh")
        );
        assert!(StateFolder::open(&file).is_err() && StateFolder::open(&folder.path().join("no/such")).is_err());
    }
}
