//! Lets xl give a twin its disks before their volumes are active, and connects them later.
//!
//! A disk's back end waits until Xen's hotplug script `block` has named its device in xenstore. For a twin that script is
//! skipped. A script of our own would stay in the domain's configuration, so bash's `BASH_ENV` does it: that names a file
//! which runs before each script, and is ignored once it is gone.

use std::fs;
use std::os::unix::fs::MetadataExt;
use std::path::PathBuf;
use std::process::Command;

use anyhow::Context;
use nix::sys::stat::{major, minor};
use xen_host::blkfront::frontend::xenstore;
use xen_host::blkfront::queues::Queues;
use xen_host::domain::Domain;
use xen_host::notes::{RunDir, remove};

/// Runs before each hotplug script. It skips `block`, and drops the debug log of the NICs' script: that starts a
/// process for each line, while the guest waits.
const PRELUDE: &str = r#"case $0 in */block) exit 0 ;; esac
logger() { [ "${2-}" = daemon.debug ] || command logger "$@"; }
"#;

/// The postponed work of the `block` script for one twin.
#[derive(Debug)]
pub struct Hotplug {
    /// The file that `BASH_ENV` names.
    prelude: PathBuf,
    /// Each back end's folder in xenstore, and the path of its volume.
    disks: Vec<(String, String)>,
}

impl Hotplug {
    /// Writes the file that makes bash skip the script.
    pub fn defer(run: &RunDir, domain: &Domain) -> anyhow::Result<Self> {
        let prelude = xen_host::standby::hotplug_file(run, &domain.name);
        let commands = [PRELUDE, super::nics::shortcut(&domain.vifs())].concat();
        fs::write(&prelude, commands).with_context(|| prelude.display().to_string())?;
        Ok(Self { prelude, disks: Vec::new() })
    }

    /// Makes the hotplug scripts of this xl use that file.
    pub fn apply_to(&self, xl: &mut Command) {
        xl.env("BASH_ENV", &self.prelude);
    }

    /// Reads what xl has made for the domain with this `id`.
    pub fn find_disks(&mut self, id: u32, disks: &Queues) -> anyhow::Result<()> {
        let folders = disks.keys().map(|device| format!("/local/domain/0/backend/vbd/{id}/{device}"));
        let keys: Vec<_> = folders.clone().map(|folder| folder + "/params").collect();
        let paths = xenstore("read", &keys)?;
        self.disks = folders.zip(paths.lines().map(String::from)).collect();
        Ok(())
    }

    pub fn has_disks(&self) -> bool {
        !self.disks.is_empty()
    }

    /// Does the script's work. After a reboot of the guest the script runs as usual.
    pub fn connect(&self) -> anyhow::Result<()> {
        remove(&self.prelude)?;
        let mut words = Vec::new();
        for (folder, path) in &self.disks {
            let device = fs::metadata(path).with_context(|| path.clone())?.rdev();
            let number = format!("{:x}:{:x}", major(device), minor(device));
            let keys = [("physical-device", &*number), ("physical-device-path", path), ("hotplug-status", "connected")];
            words.extend(keys.into_iter().flat_map(|(key, value)| [format!("{folder}/{key}"), value.into()]));
        }
        xenstore("write", &words).map(drop)
    }
}
