//! Spares Xen's hotplug script `block` its search for another guest with the same disk. That starts a process for each disk
//! of each guest of the host, under one lock. A volume that nothing has open cannot be another guest's.
//!
//! A script of our own would stay in the domain's configuration, so bash's `BASH_ENV` does it: that names a file which runs
//! before each script. The script's check for mounts stays.

use std::fs;
use std::io::Write;
use std::os::unix::fs::MetadataExt;
use std::path::Path;

use nines_sys::dm::{By, Control};
use nines_sys::file::replace;
use nix::sys::stat::{major, minor};

use crate::domain::Domain;
use crate::notes::RunDir;
use crate::program::Program;

const NO_GUESTS: &str = r#"xenstore-list() { [ "${FUNCNAME[1]-}" = check_sharing ] || command xenstore-list "$@"; }
"#;

/// `xl`, without the search if each disk of the domain is an unused volume.
#[must_use]
pub fn without_search(xl: &Program, domain: &Domain) -> Program {
    let disks = Vec::from_iter(domain.disks.iter().filter_map(|disk| disk.path()));
    let file = RunDir::from_env().hidden("no-search.sh");
    let provide = || file.exists() || replace(&file, 0o644, |new| new.write_all(NO_GUESTS.as_bytes())).is_ok();
    if disks.is_empty() || !disks.iter().all(|disk| is_unused(disk) == Some(true)) || !provide() {
        return xl.clone();
    }
    xl.run_by(&Program::named("env"), &[&format!("BASH_ENV={}", file.display())])
}

fn is_unused(disk: &Path) -> Option<bool> {
    let device = fs::metadata(disk).ok()?.rdev();
    let uuid = fs::read_to_string(format!("/sys/dev/block/{}:{}/dm/uuid", major(device), minor(device))).ok()?;
    Some(Control::open().ok()?.status(By::Uuid(uuid.trim_end())).ok()??.open_count == 0)
}
