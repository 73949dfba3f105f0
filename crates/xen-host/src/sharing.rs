//! Speeds up the start of a domain, by skipping a slow check in Xen's hotplug script `block`: its search for another guest
//! with the same disk. The search starts a process for each disk of each guest of the host, under one lock. It is not needed
//! for a volume that nothing has open.
//!
//! A script of our own would stay in the domain's configuration. So this uses bash's `BASH_ENV`, which names a file that runs
//! before each script, and is ignored once the file is gone. The script's check for mounts stays.

use std::fs;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use nines_sys::dm::{By, Control};
use nix::sys::stat::{major, minor};

use crate::domain::Domain;
use crate::notes::RunDir;
use crate::program::Program;

/// Shell code that makes the script's function `check_sharing` find no guests.
const NO_GUESTS: &str = r#"xenstore-list() { [ "${FUNCNAME[1]-}" = check_sharing ] || command xenstore-list "$@"; }
"#;

/// The search is skipped until this value is dropped, so a reboot of the guest has the search again. The field is the file
/// for `BASH_ENV`, or `None` if the search is not skipped.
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

    /// Returns `xl` with `BASH_ENV` set, if the search is skipped.
    #[must_use]
    pub fn applied_to(&self, xl: &Program) -> Program {
        match &self.0 {
            Some(file) => xl.run_by(&Program::named("env"), &[&format!("BASH_ENV={}", file.display())]),
            None => xl.clone(),
        }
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

/// Whether the disk is an LVM volume that nothing has open. `None`: that cannot be found out. Other disks do not count,
/// because only a volume is claimed in the cluster, which keeps two simultaneous starts apart.
fn is_unused(disk: &Path) -> Option<bool> {
    let device = fs::metadata(disk).ok()?.rdev();
    let uuid = fs::read_to_string(format!("/sys/dev/block/{}:{}/dm/uuid", major(device), minor(device))).ok()?;
    if !uuid.starts_with("LVM-") {
        return Some(false);
    }
    let Ok(Some(status)) = Control::open().ok()?.status(By::Uuid(uuid.trim_end())) else { return None };
    Some(status.open_count == 0)
}
