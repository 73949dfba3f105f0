//! Spares Xen's hotplug script `block` its search for another guest with the same disk. That starts a process for each disk
//! of each guest of the host, under one lock. A volume that nothing has open cannot be another guest's.
//!
//! A script of our own would stay in the domain's configuration, so bash's `BASH_ENV` does it: that names a file which runs
//! before each script, and is ignored once it is gone. The script's check for mounts stays.

use std::fs;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use nines_sys::dm::{By, Control};
use nix::sys::stat::{major, minor};

use crate::domain::Domain;
use crate::notes::RunDir;
use crate::program::Program;

const NO_GUESTS: &str = r#"xenstore-list() { [ "${FUNCNAME[1]-}" = check_sharing ] || command xenstore-list "$@"; }
"#;

/// The search is left out until this is dropped. So a reboot of the guest has it again.
#[derive(Debug, Default)]
pub struct NoSearch(Option<PathBuf>);

impl NoSearch {
    /// It has an effect only if each disk of the domain is an unused volume.
    #[must_use]
    pub fn of(domain: &Domain) -> Self {
        let disks: Vec<_> = domain.disks.iter().filter_map(|disk| disk.path()).collect();
        let file = RunDir::from_env().hidden(&format!("{}.sh", domain.name));
        let are_unused = !disks.is_empty() && disks.iter().all(|disk| is_unused(disk) == Some(true));
        if !are_unused {
            return Self(None);
        }
        match fs::write(&file, NO_GUESTS) {
            Ok(()) => Self(Some(file)),
            Err(_) => Self(None),
        }
    }

    #[must_use]
    pub fn applied_to(&self, xl: &Program) -> Program {
        let with = |file: &PathBuf| xl.run_by(&Program::named("env"), &[&format!("BASH_ENV={}", file.display())]);
        self.0.as_ref().map_or_else(|| xl.clone(), with)
    }
}

impl Drop for NoSearch {
    fn drop(&mut self) {
        // If the file stays, reboots leave the search out too.
        if let Some(file) = &self.0 {
            let _ = fs::remove_file(file);
        }
    }
}

/// Only a volume is claimed in the cluster, which keeps two simultaneous starts apart.
fn is_unused(disk: &Path) -> Option<bool> {
    let device = fs::metadata(disk).ok()?.rdev();
    let uuid = fs::read_to_string(format!("/sys/dev/block/{}:{}/dm/uuid", major(device), minor(device))).ok()?;
    if !uuid.starts_with("LVM-") {
        return Some(false);
    }
    let status = Control::open().ok()?.status(By::Uuid(uuid.trim_end())).ok()??;
    Some(status.open_count == 0)
}
