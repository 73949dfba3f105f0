//! Lets xl give a twin its disks before their volumes are active, and connects them later.
//!
//! A disk's back end waits until Xen's hotplug script `block` has named its device in xenstore. A twin has a prelude of its
//! own that skips this script: see [`xen_host::hotplug`].

use std::fs;
use std::path::PathBuf;
use std::process::Command;

use anyhow::Context;
use xen_host::blkfront::queues::Queues;
use xen_host::hotplug::{PRELUDE, PRELUDE_VARIABLE, connect_disk};
use xen_host::notes::{RunDir, remove};
use xen_host::xenstore::{self, Writes};

/// Comes before the usual prelude. It skips `block`. If a NIC needs its script, this drops that script's debug log, which
/// starts a process for each line while the guest waits.
const TWIN_PRELUDE: &str = r#"case $0 in */block) exit 0 ;; esac
logger() { [ "${2-}" = daemon.debug ] || command logger "$@"; }
"#;

/// The postponed work of the `block` script for one twin.
#[derive(Debug)]
pub struct Hotplug {
    prelude: PathBuf,
    disks: Vec<WaitingDisk>,
}

#[derive(Debug)]
struct WaitingDisk {
    /// Its folder in xenstore.
    back_end: String,
    volume: PathBuf,
}

impl Hotplug {
    /// Writes the file that makes bash skip the script.
    pub fn defer(run: &RunDir, name: &str) -> anyhow::Result<Self> {
        let prelude = xen_host::standby::hotplug_file(run, name);
        fs::write(&prelude, [TWIN_PRELUDE, PRELUDE].concat()).with_context(|| prelude.display().to_string())?;
        Ok(Self { prelude, disks: Vec::new() })
    }

    /// Makes the hotplug scripts of this xl use that file.
    pub fn apply_to(&self, xl: &mut Command) {
        xl.env(PRELUDE_VARIABLE, &self.prelude);
    }

    /// Reads what xl has made for the domain with this `id`.
    pub fn find_disks(&mut self, id: u32, disks: &Queues) -> anyhow::Result<()> {
        let back_ends = disks.keys().map(|device| format!("/local/domain/0/backend/vbd/{id}/{device}"));
        let keys: Vec<_> = back_ends.clone().map(|back_end| back_end + "/params").collect();
        let volumes = xenstore::run("read", &keys)?;
        let pairs = back_ends.zip(volumes.lines());
        self.disks = pairs.map(|(back_end, volume)| WaitingDisk { back_end, volume: volume.into() }).collect();
        Ok(())
    }

    pub fn has_disks(&self) -> bool {
        !self.disks.is_empty()
    }

    /// Does the script's work. After a reboot of the guest the script runs as usual.
    pub fn connect(&self) -> anyhow::Result<()> {
        remove(&self.prelude)?;
        let mut writes = Writes::default();
        for disk in &self.disks {
            connect_disk(&mut writes, &disk.back_end, &disk.volume)?;
        }
        writes.commit()
    }
}
