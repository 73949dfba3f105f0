//! The part of the daemon's state that must outlast a reboot, and the file that keeps it: which hosts are denied, and
//! which hosts may have writes in a disk's write cache. After a crash, the second list tells whose writes may be lost.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::{fs, io};

use anyhow::Context;
use serde::{Deserialize, Serialize};

/// aoe-vblade's folder, because both keep the labels of the same addresses.
pub const FOLDER: &str = "/var/lib/aoe-vblade";

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct State {
    /// Pairs of an export and a node that is shut out of it.
    pub denied: BTreeSet<(String, String)>,
    pub writers: BTreeSet<Writer>,
}

/// A host whose writes may be in a disk's write cache, or may have been there when this host crashed.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Writer {
    pub export: String,
    pub node: String,
    /// The boot id of the writing host. Empty: it is not known.
    pub its_boot: String,
    /// The boot id of this host when the writer connected. If it is not the present one, the cache counts as lost.
    pub own_boot: String,
}

impl Writer {
    /// A host that may have written before this one lost its files.
    pub fn unknown(export: &str, node: &str) -> Self {
        Self { export: export.into(), node: node.into(), its_boot: String::new(), own_boot: String::new() }
    }

    /// Whether this writer may be the host `node` in its boot with the id `boot`.
    pub fn may_be(&self, node: &str, boot: &str) -> bool {
        self.node == node && (self.its_boot.is_empty() || self.its_boot == boot)
    }
}

fn path() -> PathBuf {
    Path::new(FOLDER).join("nvme-disks")
}

impl State {
    /// Reads the state file. `None`: the file is missing.
    pub fn read() -> anyhow::Result<Option<Self>> {
        fs::create_dir_all(FOLDER).context(FOLDER)?;
        let read = match fs::read(path()) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
            read => read.and_then(|bytes| Ok(Some(serde_json::from_slice(&bytes)?))),
        };
        read.with_context(|| {
            format!(
                "cannot read this state file; remove it to start afresh, and then scrub all guests: {}",
                path().display()
            )
        })
    }

    /// Adds a writer, in place of an earlier entry for the same export and node. Unlike other changes, this one applies
    /// only if `save` succeeds, because after a crash nothing else tells whose writes a cache has lost.
    pub fn record_writer(
        &mut self,
        writer: Writer,
        save: impl FnOnce(&Self) -> anyhow::Result<()>,
    ) -> anyhow::Result<()> {
        if self.writers.contains(&writer) {
            return Ok(());
        }
        let mut changed = self.clone();
        changed.writers.retain(|it| it.export != writer.export || it.node != writer.node);
        changed.writers.insert(writer);
        save(&changed)?;
        *self = changed;
        Ok(())
    }

    pub fn save(&self) -> anyhow::Result<()> {
        let bytes = serde_json::to_vec(self)?;
        nines_sys::file::replace(&path(), 0o600, |file| io::Write::write_all(file, &bytes)).context(FOLDER)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_writer_is_admitted_only_once_it_is_saved() {
        let writer = |boot: &str| Writer { its_boot: boot.into(), ..Writer::unknown("e0.1", "n2") };
        let full_disk = |_: &State| anyhow::bail!("no space left");
        let mut state = State { writers: [writer("old")].into(), ..State::default() };
        for attempt in 1..=2 {
            assert!(state.record_writer(writer("new"), full_disk).is_err(), "attempt {attempt}");
            assert_eq!(state.writers, [writer("old")].into());
        }
        let save = |saved: &State| {
            assert_eq!(saved.writers, [writer("new")].into());
            Ok(())
        };
        state.record_writer(writer("new"), save).unwrap();
        state.record_writer(writer("new"), full_disk).expect("a writer that is saved needs no disk");
    }

    #[test]
    fn the_file_keeps_its_form() {
        let text = include_str!("../../../tests/golden/nvme-disks/state.json").trim_end();
        assert_eq!(serde_json::to_string(&serde_json::from_str::<State>(text).unwrap()).unwrap(), text);
        assert!((0..text.len()).all(|end| serde_json::from_str::<State>(&text[..end]).is_err()));
    }
}
