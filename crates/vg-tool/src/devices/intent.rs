//! An intent file records that the devices of a family are being changed. If a command is killed, the next command that
//! locks the group on this host finds the file, and makes the devices match the metadata.
//!
//! The file is in the folder of the lock files, which is in memory and so does not outlive the devices. Each line is a
//! word and a uuid.

use std::fs::{self, File};
use std::io::{self, Write};
use std::path::PathBuf;

use lvm2_format::{Lv, Vg};

use crate::args::conf::Conf;
use crate::args::stop::{Context, Result};

/// What a line of the intent file says about a device.
#[derive(Debug, Clone, Copy)]
pub enum Fact {
    /// The device belongs to the family, or did before the metadata changed.
    Member,
    /// A vg-tool command has suspended the device. Devices that other programs have suspended are left alone.
    Paused,
    /// A new table was loaded into the device.
    Reloaded,
}

impl Fact {
    fn word(self) -> &'static str {
        match self {
            Self::Member => "member ",
            Self::Paused => "paused ",
            Self::Reloaded => "reloaded ",
        }
    }
}

/// The intent file of one family: its path, and the lines that it has so far.
#[derive(Debug)]
pub struct Intent {
    path: PathBuf,
    text: String,
}

fn prefix(vg: &Vg) -> String {
    format!("U_{}", vg.id.compact())
}

impl Intent {
    /// Creates or reopens the intent file for the family of `root`, and records the uuids `members` in it.
    ///
    /// # Errors
    /// The file cannot be read or written.
    pub fn begin(conf: &Conf, vg: &Vg, root: &Lv, members: &[String]) -> Result<Self> {
        let path = conf.locking_dir().join(prefix(vg) + root.id.compact());
        let text = match fs::read_to_string(&path) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => String::new(),
            read => read.at(path.display())?,
        };
        let mut intent = Self { path, text };
        intent.note(Fact::Member, members)?;
        Ok(intent)
    }

    /// The root volumes of the families that still have an intent file, which means an unfinished change.
    ///
    /// # Errors
    /// The folder cannot be read.
    pub fn unfinished<'a>(conf: &Conf, vg: &'a Vg) -> Result<Vec<&'a Lv>> {
        let folder = conf.locking_dir();
        let prefix = prefix(vg);
        let mut roots = Vec::new();
        for entry in fs::read_dir(&folder).at(folder.display())? {
            let name = entry.at(folder.display())?.file_name();
            let Some(id) = name.to_str().and_then(|name| name.strip_prefix(&prefix)) else { continue };
            match vg.lvs.iter().find(|lv| lv.id.compact() == id) {
                Some(root) => roots.push(root),
                // The volume was removed, so it has no devices, and nothing is left to finish.
                None => fs::remove_file(folder.join(&name)).at(folder.display())?,
            }
        }
        Ok(roots)
    }

    /// Records a fact in the file. Call this before the step that makes the fact true.
    ///
    /// # Errors
    /// The file cannot be written.
    pub fn note(&mut self, fact: Fact, uuids: &[String]) -> Result<()> {
        let known = self.devices(fact);
        let new = uuids.iter().filter(|uuid| !known.contains(uuid));
        let lines: String = new.flat_map(|uuid| [fact.word(), uuid, "\n"]).collect();
        let mut file = File::options().append(true).create(true).open(&self.path).at(self.path.display())?;
        file.write_all(lines.as_bytes()).at(self.path.display())?;
        self.text += &lines;
        Ok(())
    }

    /// The uuids for which the file records this fact.
    #[must_use]
    pub fn devices(&self, fact: Fact) -> Vec<String> {
        self.text.lines().filter_map(|line| line.strip_prefix(fact.word())).map(str::to_owned).collect()
    }

    /// Removes the intent file, because the change is finished.
    ///
    /// # Errors
    /// The file cannot be removed.
    pub fn end(self) -> Result<()> {
        fs::remove_file(&self.path).at(self.path.display())
    }
}
