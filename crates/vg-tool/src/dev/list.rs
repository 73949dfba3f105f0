//! Finds the block devices in /sys.

use std::cell::OnceCell;
use std::collections::HashMap;
use std::fs;
use std::os::unix::fs::{FileTypeExt, MetadataExt};
use std::path::{Path, PathBuf};

use super::member::{self, cannot_use};
use super::{Device, Filter, line, names, number};
use crate::conf::Conf;
use crate::stop::{Result, Stop};

/// The default of `devices/pv_min_size`, in KiB. Smaller devices are never looked at.
const MIN_SIZE: i64 = 2048;
/// How deep below /dev links to devices are looked for.
const ALIAS_DEPTH: usize = 4;

/// Every device that may hold a physical volume and passes the filter, ordered by name.
#[must_use]
pub fn candidates(conf: &Conf, filter: &Filter) -> Vec<Device> {
    let block = Path::new("/sys/block");
    let dev_dir = conf.dev_dir();
    let min = u64::try_from(conf.number("devices", "pv_min_size").unwrap_or(MIN_SIZE)).unwrap_or_default() * 2;
    let scan_lvs = conf.flag("devices", "scan_lvs", false);
    let aliases = if filter.is_open() { HashMap::new() } else { aliases(&dev_dir) };
    let scanned = Scanned::of(conf);
    let wwids = member::wwids(conf);
    let mut found = Vec::new();
    for name in names(block) {
        let dir = block.join(&name);
        // The folder of a disk has a folder for each partition. The name of that folder begins with the disk's name.
        let parts: Vec<PathBuf> = names(&dir)
            .into_iter()
            .filter(|part| part.starts_with(&name))
            .map(|part| dir.join(part))
            .filter(|part| part.join("partition").exists())
            .collect();
        // A disk with partitions cannot be a physical volume, but its partitions can.
        let dirs = if parts.is_empty() { vec![dir] } else { parts };
        for dir in dirs {
            let Some(mut device) = device(&dir, &dev_dir) else { continue };
            let name = device.name();
            let others = aliases.get(&(device.major, device.minor));
            let all: Vec<&str> =
                std::iter::once(name.as_str()).chain(others.into_iter().flatten().map(String::as_str)).collect();
            let is_wanted = filter.accepts(&all) && scanned.as_ref().is_none_or(|scanned| scanned.has(&device));
            if is_wanted && device.size >= min && usable(&device, scan_lvs) && is_node(&device) {
                device.part_of = member::known(conf, &wwids, &device);
                found.push(device);
            }
        }
    }
    found.sort_by(|a, b| a.path.cmp(&b.path));
    found
}

/// The folders of `devices/scan`, each with its device names. LVM2 sees only devices that have a name in these folders.
struct Scanned(Vec<(PathBuf, OnceCell<Names>)>);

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

fn device(sysfs: &Path, dev_dir: &Path) -> Option<Device> {
    let numbers = line(&sysfs.join("dev"))?;
    let (major, minor) = numbers.split_once(':')?;
    let kernel_name = sysfs.file_name()?.to_str()?;
    // sysfs writes a slash in a name as an exclamation mark: etherd!e0.1.
    let path = match line(&sysfs.join("dm/name")) {
        Some(name) => dev_dir.join("mapper").join(name),
        None => dev_dir.join(kernel_name.replace('!', "/")),
    };
    Some(Device {
        path,
        major: major.parse().ok()?,
        minor: minor.parse().ok()?,
        size: number(&sysfs.join("size"))?,
        sysfs: sysfs.to_path_buf(),
        part_of: None,
    })
}

fn is_node(device: &Device) -> bool {
    numbers(&device.path) == Some((device.major, device.minor))
}

/// The major and minor number of the block device at `path`, if there is one.
fn numbers(path: &Path) -> Option<(u32, u32)> {
    let rdev = fs::metadata(path).ok().filter(|metadata| metadata.file_type().is_block_device())?.rdev();
    Some((nix::sys::stat::major(rdev).try_into().ok()?, nix::sys::stat::minor(rdev).try_into().ok()?))
}

/// Whether LVM2 scans this kind of device. It skips RAM disks, CDs and suspended devices, and skips logical volumes
/// unless `devices/scan_lvs` is set.
fn usable(device: &Device, scan_lvs: bool) -> bool {
    let kernel_name = device.sysfs.file_name().and_then(|name| name.to_str()).unwrap_or_default();
    let digits = kernel_name.trim_end_matches(|c: char| c.is_ascii_digit());
    if matches!(digits, "ram" | "sr" | "fd" | "zram") {
        return false;
    }
    if let Some(uuid) = line(&device.sysfs.join("dm/uuid")) {
        let inner = uuid.strip_prefix("LVM-");
        // A uuid with a suffix after the two ids names an internal layer, which is never used as a disk.
        if inner.is_some_and(|inner| !scan_lvs || inner.len() > 64)
            || number(&device.sysfs.join("dm/suspended")) == Some(1)
        {
            return false;
        }
    }
    true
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
    device.part_of.map_or(Ok(device), |whole| Err(cannot_use(path, whole)))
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
