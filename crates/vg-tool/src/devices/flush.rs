//! Makes a clustered volume accept flush requests on every host, even if its disk has no write cache there.
//!
//! A host's own disk has a write cache. The same disk over AoE has none, because its target answers when a write is
//! durable. A Xen guest learns from its back end whether to send flushes. When it migrates to a back end without flush
//! support, Linux's front end fails the flushes that are in flight (`blkif_request_flush_invalid` in
//! drivers/block/xen-blkfront.c). A guest that mirrors its volumes treats this as a disk failure, so the migration
//! would degrade its mirror.
//!
//! So an area without a write cache is mapped by device-mapper's target `delay`, with delays of zero. That target
//! passes reads and writes on as `linear` does, and sends flushes to another device, the sink. The sink is a loop
//! device over a sparse file in memory, where a flush is done at once. This is correct, because the area has nothing to
//! flush. The sink gets nothing but flushes, and cannot fail as a disk could.

use std::cell::LazyCell;
use std::collections::BTreeSet;
use std::fs::{self, File};
use std::io;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use nines_proto::ctl::{Client, ClientError, ErrorKind};
use nines_sys::blk;
use nix::fcntl::{Flock, FlockArg};
use replica::lost_cache::{Cost, Loss, Records};

use crate::args::say;
use crate::disks::dev::Device;
use crate::disks::groups::{Group, World};

/// The backing file of the flush sink. /run is in memory, so a flush of this file completes at once.
const SINK_FILE: &str = "/run/lvm/flush-sink";
/// The length of the sink's file in bytes. Device-mapper wants the sink to be as long as the area, and no volume is
/// longer than this. The file is sparse, and nobody writes to it.
const SINK_LENGTH: u64 = 1 << 50;

/// Whether the kernel sends flushes to the device.
pub fn has_write_cache(device: &Device) -> bool {
    blk::queue(&device.sysfs, "write_cache").is_some_and(|cache| cache == "write back")
}

/// Flushes the write caches of the group's disks before this host releases a volume. The next host can read the cached
/// data, but its flushes do not reach these caches. A failure is recorded, and does not keep the domain from moving.
pub fn empty_caches(world: &World, group: &Group, family: &[String]) {
    let vg = &group.vg;
    let parts =
        LazyCell::new(|| vg.lvs.iter().filter(|lv| family.contains(&super::dm_uuid(vg, lv))).collect::<Vec<_>>());
    let ids_on = |pv: usize| -> BTreeSet<String> {
        parts.iter().filter(|lv| lvm2_edit::disks(vg, lv).contains(&pv)).map(|lv| vg.id_of(lv)).collect()
    };
    for (pv, index) in group.devices.iter().enumerate() {
        let Some(device) = index.map(|index| &world.pvs[index].device) else { continue };
        // Other hosts' disks count only if a device of the `family` is on them, because one of many may be slow.
        let counts = device.remote.as_ref().is_none_or(|remote| remote.needs_flushes() && !ids_on(pv).is_empty());
        if !counts || !has_write_cache(device) {
            continue;
        }
        let Ok(file) = File::open(&device.path) else { continue };
        let Err(error) = file.sync_data() else { continue };
        drop(file);
        say::error(format_args!("WARNING: Cannot flush the write cache of {}: {error}.", device.name()));
        // Record a loss only if the disk still answers. A broken connection loses no cached data, and vg-keeper handles
        // a dead disk when it returns.
        let answers = blk::Disk::open_killable(&device.path).is_ok_and(|disk| disk.read(0, 4096).is_ok());
        if !answers {
            continue;
        }
        if let Err(error) = record_failure(device, &ids_on(pv)) {
            say::error(format_args!("WARNING: Cannot record that in the cluster: {error}."));
        }
    }
}

/// Records that the volumes `ids` have lost writes on `device`. vg-keeper does so for the disk's other volumes, but these may
/// be released before it looks, and it may be about to end with its host.
fn record_failure(device: &Device, ids: &BTreeSet<String>) -> Result<(), ClientError> {
    let name = device.path.file_name().unwrap_or_default().to_string_lossy();
    let mut client = Client::connect(None)?;
    loop {
        let records = Records::read(&mut client)?;
        let mut loss = Loss { ids: ids.clone(), ..Loss::default() };
        loss.written = records.all_written(&loss);
        let tell = |cost| {
            if let Cost::Writes(volume) = cost {
                say::error(format_args!("WARNING: {volume} may have lost writes."));
            }
        };
        match records.apply(&mut client, loss, &name, nines_cli::now(), tell) {
            // vg-keeper has recorded the same failure.
            Err(error) if error.refusal().is_some_and(|failure| failure.kind == ErrorKind::Changed) => {}
            recorded => return recorded,
        }
    }
}

/// Returns the major and minor number of the flush sink. Creates the sink if needed; it stays until the next boot.
///
/// # Errors
/// The file or its loop device cannot be made.
pub fn sink() -> io::Result<(u32, u32)> {
    let path = Path::new(SINK_FILE);
    if let Some(directory) = path.parent() {
        fs::create_dir_all(directory)?;
    }
    let file = nines_sys::file::open_lock(path)?;
    // Without the lock, two commands at the same time would make two loop devices.
    let file = Flock::lock(file, FlockArg::LockExclusive).map_err(|(_, errno)| io::Error::from(errno))?;
    let blocks = Path::new("/sys/block");
    if let Some(found) = loop_over(blocks, path)? {
        return Ok(found);
    }
    file.set_len(SINK_LENGTH)?;
    let made = Command::new("losetup").arg("-f").arg(path).stdin(Stdio::null()).output();
    let made = made.map_err(|error| io::Error::new(error.kind(), format!("losetup: {error}")))?;
    if !made.status.success() {
        let why = String::from_utf8_lossy(&made.stderr);
        return Err(io::Error::other(format!("losetup -f {SINK_FILE}: {}", why.trim())));
    }
    loop_over(blocks, path)?
        .ok_or_else(|| io::Error::other(format!("{SINK_FILE}: losetup has made no loop device for this file")))
}

/// Returns the major and minor number of the loop device whose backing file is `path`.
fn loop_over(blocks: &Path, path: &Path) -> io::Result<Option<(u32, u32)>> {
    for entry in fs::read_dir(blocks)? {
        let sysfs: PathBuf = entry?.path();
        let backing = fs::read_to_string(sysfs.join("loop/backing_file")).unwrap_or_default();
        if Path::new(backing.trim_end_matches('\n')) != path {
            continue;
        }
        let numbers = fs::read_to_string(sysfs.join("dev"))?;
        let numbers =
            numbers.trim().split_once(':').and_then(|(major, minor)| Some((major.parse().ok()?, minor.parse().ok()?)));
        return numbers
            .map(Some)
            .ok_or_else(|| io::Error::other(format!("{}: cannot parse this loop device's number", sysfs.display())));
    }
    Ok(None)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_write_cache_is_the_queues_also_for_a_partition() {
        let directory = tempfile::tempdir().unwrap();
        let device = |name: &str, cache: &str| {
            let sysfs = directory.path().join(name);
            fs::create_dir_all(sysfs.join("queue")).unwrap();
            fs::write(sysfs.join("queue/write_cache"), cache).unwrap();
            Device {
                path: format!("/dev/{name}").into(),
                major: 8,
                minor: 0,
                size: 1 << 20,
                sysfs,
                remote: None,
                part_of: None,
            }
        };
        let cached = device("vdc", "write back\n");
        assert!(has_write_cache(&cached));
        let partition = Device { sysfs: cached.sysfs.join("vdc1"), ..cached };
        fs::create_dir(&partition.sysfs).unwrap();
        assert!(has_write_cache(&partition));
        assert!(!has_write_cache(&device("etherd!e0.1", "write through\n")));
    }

    #[test]
    fn the_sink_is_found_by_its_file_among_other_loop_devices() {
        let directory = tempfile::tempdir().unwrap();
        for (name, file, numbers) in [("loop0", "/img", "7:0\n"), ("loop5", SINK_FILE, "7:5\n"), ("vda", "", "254:0\n")]
        {
            let sysfs = directory.path().join(name);
            fs::create_dir_all(sysfs.join("loop")).unwrap();
            fs::write(sysfs.join("loop/backing_file"), format!("{file}\n")).unwrap();
            fs::write(sysfs.join("dev"), numbers).unwrap();
        }
        assert_eq!(loop_over(directory.path(), Path::new(SINK_FILE)).unwrap(), Some((7, 5)));
        assert_eq!(loop_over(directory.path(), Path::new("/other")).unwrap(), None);
    }
}
