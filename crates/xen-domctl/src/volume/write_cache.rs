//! Checks that a disk has the same write cache mode when its guest resumes. A guest asks for the mode only at boot. If
//! the disk has lost its cache, the guest's flushes fail. If the disk has gained a cache, the guest sends no flushes,
//! and a power cut loses data. Volumes need no check, because vg-tool gives them a cache on every host.

use std::collections::BTreeMap;
use std::fs;
use std::os::unix::fs::{FileTypeExt, MetadataExt};
use std::path::Path;

use nines_proto::records::Access;
use nines_sys::blk;
use nix::sys::stat::{major, minor};
use xen_host::domain::Domain;

use crate::volume::VolumeDisk;

/// Whether each disk has a write cache, by its path.
pub type Caches = BTreeMap<String, bool>;

/// The cache modes of the disks that the guest writes to, except volumes.
pub(crate) fn of(domain: &Domain, volumes: &[VolumeDisk]) -> Caches {
    let others =
        domain.disks.iter().enumerate().filter(|(index, _)| volumes.iter().all(|volume| volume.disk != *index));
    let written = others.filter(|(_, disk)| disk.access != Access::Read).filter_map(|(_, disk)| disk.path());
    written.filter_map(|path| Some((path.display().to_string(), has_cache(path)?))).collect()
}

/// Fails with a message about the first disk whose cache mode differs on this host.
pub(crate) fn check(caches: &Caches) -> Result<(), String> {
    let Some((path, had)) = caches.iter().find(|(path, had)| has_cache(path.as_ref()) == Some(!**had)) else {
        return Ok(());
    };
    let here = if *had { "no" } else { "a" };
    let there = if *had { "one" } else { "none" };
    Err(format!(
        "its disk {path} has {here} write cache on this host and had {there} before, which a running guest does not learn; \
         shut the guest down and start it here, or give it a volume"
    ))
}

/// Whether the disk has a write cache. `None`: it is missing. A file has one, because its loop device takes flushes.
fn has_cache(path: &Path) -> Option<bool> {
    let metadata = fs::metadata(path).ok()?;
    if !metadata.file_type().is_block_device() {
        return Some(true);
    }
    let sysfs = format!("/sys/dev/block/{}:{}", major(metadata.rdev()), minor(metadata.rdev()));
    Some(blk::queue(sysfs.as_ref(), "write_cache")? == "write back")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_disk_that_has_gained_a_cache_is_named_and_a_missing_one_is_left_to_others() {
        let file = tempfile::NamedTempFile::new().unwrap();
        let path = file.path().display().to_string();
        assert_eq!(check(&[(path.clone(), true), ("/nonexistent".into(), false)].into()), Ok(()));
        let why = check(&[(path.clone(), false)].into()).unwrap_err();
        assert!(
            why.starts_with(&format!("its disk {path} has a write cache on this host and had none before")),
            "{why}"
        );
    }
}
