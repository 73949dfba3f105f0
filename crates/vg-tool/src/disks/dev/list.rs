//! Finds the block devices in /sys. Details are read only of those that may be used.

use std::cell::OnceCell;
use std::collections::{HashMap, HashSet};
use std::fs;
use std::os::unix::fs::{FileTypeExt, MetadataExt};
use std::path::{Path, PathBuf};
use std::time::Duration;

use nines_sys::poll::Polling;

use super::member::{self, Whole, cannot_use};
use super::volumes::Volumes;
use super::{Device, Filter, exported, line, names, number};
use crate::args::conf::Conf;
use crate::args::stop::{Result, Stop};

/// The default of `devices/pv_min_size`, in KiB. Smaller devices are never looked at.
const MIN_SIZE: u64 = 2048;
/// How long a scan waits for an exported disk that is suspended. The wait needs a limit, because the command that
/// would resume the disk has to scan first.
const RESUME_TIMEOUT: Duration = Duration::from_secs(10);
const RESUME_POLL_INTERVAL: Duration = Duration::from_millis(20);
/// How deep below /dev links to devices are looked for.
const ALIAS_DEPTH: usize = 4;

/// Every device that may hold a physical volume and passes the filter, ordered by name.
#[must_use]
pub fn candidates(conf: &Conf, filter: &Filter) -> Vec<Device> {
    let dev_dir = conf.dev_dir();
    let min_size = min_size(conf);
    let scan_lvs = conf.flag("devices", "scan_lvs", false);
    let scanned = Scanned::of(conf);
    let wwids = member::wwids(conf);
    let links = OnceCell::new();
    let volumes = if scan_lvs { Volumes::default() } else { Volumes::list() };
    let exported = exported::paths().iter().filter_map(|path| numbers(path)).collect::<HashSet<_>>();
    let listed = listed(&dev_dir, |numbers| volumes.has(numbers) && !exported.contains(&numbers));
    let usable = listed.into_iter().filter_map(|device| {
        let is_exported = exported.contains(&(device.major, device.minor));
        usable(device, &dev_dir, scan_lvs, is_exported)
    });
    let wanted = usable.filter_map(|mut device| {
        let name = device.name();
        let own = (device.major, device.minor);
        // Listing all names in /dev is slow, so it is done only if the kernel's name does not settle the matter.
        if !filter.surely_accepts(&name) || numbers(&device.path) != Some(own) {
            let all_names = links.get_or_init(|| aliases(&dev_dir));
            let mut names: Vec<&str> = all_names.get(&own)?.iter().map(String::as_str).collect();
            // The kernel's name comes first, and then the shortest.
            names.sort_by_key(|other| (*other != name, other.len(), *other));
            if !filter.accepts(&names) {
                return None;
            }
            // As in LVM2, a device goes by a name that the filter accepts.
            device.path = names.iter().find(|name| filter.accepts(&[name])).unwrap_or(&names[0]).into();
        }
        if scanned.as_ref().is_some_and(|scanned| !scanned.has(&device)) {
            return None;
        }
        device.size = number(&device.sysfs.join("size")).filter(|size| *size > 0)?;
        let size_in_kib = device.size / 2;
        device.part_of =
            if size_in_kib < min_size { Some(Whole::TooSmall) } else { member::known(conf, &wwids, &volumes, &device) };
        Some(device)
    });
    let mut found: Vec<Device> = wanted.collect();
    found.sort_by(|a, b| a.path.cmp(&b.path));
    found
}

fn min_size(conf: &Conf) -> u64 {
    conf.number("devices", "pv_min_size").map_or(MIN_SIZE, |size| {
        u64::try_from(size).unwrap_or_else(|_| {
            crate::args::say::error(format_args!("WARNING: Ignoring the negative devices/pv_min_size {size}KB."));
            0
        })
    })
}

/// The partitions, and the disks that have none, under the kernel's names. Their size is not filled in.
///
/// /proc/partitions would be cheaper. But it is read a page at a time, and skips a disk if another one goes away
/// between two pages.
fn listed(dev_dir: &Path, is_left_out: impl Fn((u32, u32)) -> bool) -> Vec<Device> {
    let all = Path::new("/sys/dev/block");
    let read = |numbers: String| {
        let (major, minor) = numbers.split_once(':')?;
        let major = major.parse().ok()?;
        let minor = minor.parse().ok()?;
        if is_left_out((major, minor)) {
            return None;
        }
        let sysfs = Path::new("/sys").join(fs::read_link(all.join(&numbers)).ok()?.strip_prefix("../..").ok()?);
        let remote = transport::Disk::of(&sysfs);
        let name = match &remote {
            // Its connection is being made.
            Some(disk) if !disk.folder.exists() => return None,
            Some(disk) => disk.noted_name(),
            None => sysfs.file_name()?.to_str()?.to_owned(),
        };
        // sysfs writes a slash in a name as an exclamation mark: etherd!e0.1.
        let path = dev_dir.join(name.replace('!', "/"));
        Some(Device { path, major, minor, size: 0, sysfs, remote, part_of: None })
    };
    let mut devices: Vec<Device> = names(all).into_iter().filter_map(read).collect();
    // The folder of a partition is in the folder of its disk.
    let parents: HashSet<_> = devices.iter().filter_map(|it| Some(it.sysfs.parent()?.as_os_str().to_owned())).collect();
    devices.retain(|device| !parents.contains(device.sysfs.as_os_str()));
    devices
}

/// The folders of `devices/scan`, each with its device names. LVM2 sees only devices that have a name in these folders.
struct Scanned(Vec<(PathBuf, OnceCell<Names>)>);

/// The paths of each block device, by its major and minor number.
type Names = HashMap<(u32, u32), Vec<String>>;

impl Scanned {
    fn of(conf: &Conf) -> Option<Self> {
        Some(Self(conf.list("devices", "scan")?.into_iter().map(|dir| (dir.into(), OnceCell::new())).collect()))
    }

    fn has(&self, device: &Device) -> bool {
        let numbers = (device.major, device.minor);
        self.0.iter().any(|(dir, _)| device.path.starts_with(dir))
            || self.0.iter().any(|(dir, names)| names.get_or_init(|| aliases(dir)).contains_key(&numbers))
    }
}

/// The major and minor number of the block device at `path`, if there is one.
fn numbers(path: &Path) -> Option<(u32, u32)> {
    let rdev = fs::metadata(path).ok().filter(|metadata| metadata.file_type().is_block_device())?.rdev();
    Some((nix::sys::stat::major(rdev).try_into().ok()?, nix::sys::stat::minor(rdev).try_into().ok()?))
}

/// The device under its usual name, if LVM2 scans its kind. It skips RAM disks, CDs and suspended devices, and skips
/// logical volumes unless `devices/scan_lvs` is set.
///
/// A volume that this host exports is scanned too. An exported disk is waited for if it is suspended, as while it grows,
/// because its copies would go stale if it were missing then.
fn usable(mut device: Device, dev_dir: &Path, scan_lvs: bool, is_exported: bool) -> Option<Device> {
    match device.sysfs.file_name()?.to_str()?.trim_end_matches(|c: char| c.is_ascii_digit()) {
        "ram" | "sr" | "fd" | "zram" => return None,
        "dm-" => {}
        _ => return Some(device),
    }
    // A uuid with a suffix after the two ids names an internal layer, which is never used as a disk.
    let uuid = line(&device.sysfs.join("dm/uuid"))?;
    if uuid.strip_prefix("LVM-").is_some_and(|ids| !(scan_lvs || is_exported) || ids.len() > 64) {
        return None;
    }
    let resume = Polling::new(RESUME_TIMEOUT, RESUME_POLL_INTERVAL);
    while number(&device.sysfs.join("dm/suspended")) == Some(1) {
        if !is_exported || !resume.again() {
            return None;
        }
    }
    device.path = dev_dir.join("mapper").join(line(&device.sysfs.join("dm/name"))?);
    Some(device)
}

/// The paths of all block device nodes and of the symbolic links to them below a folder, by device number.
fn aliases(dev_dir: &Path) -> Names {
    let mut found = Names::new();
    let mut dirs = vec![(dev_dir.to_path_buf(), 0)];
    while let Some((dir, depth)) = dirs.pop() {
        let Ok(entries) = fs::read_dir(&dir) else { continue };
        for entry in entries.filter_map(std::result::Result::ok) {
            let Ok(kind) = entry.file_type() else { continue };
            let path = entry.path();
            if kind.is_dir()
                && depth < ALIAS_DEPTH
                && !matches!(entry.file_name().to_str(), Some("shm" | "pts" | "mqueue" | "char"))
            {
                dirs.push((path, depth + 1));
            } else if (kind.is_symlink() || kind.is_block_device())
                && let Some(numbers) = numbers(&path)
            {
                found.entry(numbers).or_default().push(path.to_string_lossy().into_owned());
            }
        }
    }
    found
}

/// Finds the device that `path` names among `candidates`. `path` can be any of the device's names.
///
/// # Errors
/// There is no such device, or it may not be a physical volume.
pub fn find<'a>(candidates: &'a [Device], path: &str) -> Result<&'a Device> {
    let device = named(candidates, path)?;
    match device.part_of {
        Some(whole) => Err(cannot_use(path, whole)),
        None => Ok(device),
    }
}

/// As [`find`], but also returns a device that is a component of another, such as a member of an md array.
///
/// # Errors
/// As [`find`].
pub fn named<'a>(candidates: &'a [Device], path: &str) -> Result<&'a Device> {
    if let Some(device) = candidates.iter().find(|device| device.path == Path::new(path)) {
        return Ok(device);
    }
    let numbers = numbers(Path::new(path));
    candidates.iter().find(|device| Some((device.major, device.minor)) == numbers).ok_or_else(|| {
        if numbers.is_some() {
            Stop::failed(format_args!("Cannot use {path}: device is rejected by filter config"))
        } else if path.starts_with("/dev/etherd/") {
            Stop::failed(format_args!("No device found for {path}.\nAoE disks appear after aoe-boot: see aoe-stat."))
        } else {
            Stop::failed(format_args!("No device found for {path}."))
        }
    })
}
