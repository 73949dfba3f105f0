//! Finds out whether a disk is a component of another device, such as an md array. Then only that device may be used.
//! This file asks the kernel, multipath's list of disks and udev. `md.rs` looks at the disk itself.

use std::collections::BTreeSet;
use std::fmt;
use std::fs;
use std::path::{Path, PathBuf};

use super::volumes::Volumes;
use super::{Device, Disk, line, md, names};
use crate::args::conf::Conf;
use crate::args::stop::{Context, Result, Stop};

/// Why a disk may not be used: the kind of device that it is a component of, or a setting that excludes it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Whole {
    Md,
    Multipath,
    FirmwareRaid,
    /// The disk is not in LVM2's devices file, so it is left to other programs.
    Unlisted,
    /// The disk is smaller than `devices/pv_min_size`.
    TooSmall,
}

impl fmt::Display for Whole {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Md => "device is an md component",
            Self::Multipath => "device is a multipath component",
            Self::FirmwareRaid => "device is a fwraid component",
            Self::Unlisted => "device is not in devices file",
            Self::TooSmall => "device is too small (pv_min_size)",
        })
    }
}

/// Where md's superblocks are looked for, from the settings `devices/md_component_detection` and `md_component_checks`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Checks {
    Off,
    Start,
    /// Check the start and the end of the disk, but ignore a superblock at the end inside the physical volume.
    Auto,
    Full,
}

impl Checks {
    #[must_use]
    pub fn of(conf: &Conf) -> Self {
        match conf.text("devices", "md_component_checks") {
            _ if !conf.flag("devices", "md_component_detection", true) => Self::Off,
            Some("start") => Self::Start,
            Some("full") => Self::Full,
            _ => Self::Auto,
        }
    }
}

/// The sysfs folder of the disk that a partition lies on. `None`: the device is no partition.
fn whole_disk(sysfs: &Path) -> Option<&Path> {
    if sysfs.join("partition").exists() { sysfs.parent() } else { None }
}

/// The kind of device that `device` is a component of, according to sysfs, multipath or udev. Does not read the disk.
#[must_use]
pub(super) fn known(conf: &Conf, wwids: &[String], volumes: &Volumes, device: &Device) -> Option<Whole> {
    let disk = whole_disk(&device.sysfs).unwrap_or(&device.sysfs);
    let holders = BTreeSet::from([&*device.sysfs, disk]).into_iter().flat_map(|sysfs| names(&sysfs.join("holders")));
    for holder in holders.filter(|holder| !volumes.has_name(holder)) {
        let dir = Path::new("/sys/block").join(holder);
        if dir.join("md").exists() {
            return Some(Whole::Md);
        }
        if line(&dir.join("dm/uuid")).is_some_and(|uuid| uuid.starts_with("mpath-")) {
            return Some(Whole::Multipath);
        }
    }
    if !wwids.is_empty() && is_listed(wwids, disk) {
        return Some(Whole::Multipath);
    }
    if conf.text("devices", "external_device_info_source") != Some("udev") {
        return None;
    }
    kind_from_udev(conf, Path::new("/run/udev/data"), device)
}

/// The disks that multipath uses, from `/etc/multipath/wwids`, which has a line `/WWID/` for each.
#[must_use]
pub fn wwids(conf: &Conf) -> Vec<String> {
    if !conf.flag("devices", "multipath_component_detection", true) {
        return Vec::new();
    }
    let path = match conf.word("devices", "multipath_wwids_file") {
        Some("") => return Vec::new(),
        path => PathBuf::from(path.unwrap_or("/etc/multipath/wwids")),
    };
    // The wwids file does not exist on a host without multipath.
    let text = fs::read_to_string(path).unwrap_or_default();
    let lines = text.lines().map(str::trim).filter(|line| !line.starts_with('#'));
    lines.map(|line| line.trim_matches('/').to_owned()).filter(|wwid| wwid.len() > 1).collect()
}

fn is_listed(wwids: &[String], disk: &Path) -> bool {
    let Some(wwid) = ["device/wwid", "wwid"].iter().find_map(|file| line(&disk.join(file))) else {
        return false;
    };
    let wwid = wwid.split_whitespace().collect::<Vec<_>>().join("_");
    // multipath writes the kernel's `naa.600508b4` as `3600508b4`. An NVMe id such as `eui.0025` is the same in both.
    let number = wwid.split_once('.').map(|(_, number)| number);
    wwids.iter().any(|listed| {
        listed.eq_ignore_ascii_case(&wwid)
            || number.is_some_and(|number| listed.get(1..).is_some_and(|listed| listed.eq_ignore_ascii_case(number)))
    })
}

fn kind_from_udev(conf: &Conf, data: &Path, device: &Device) -> Option<Whole> {
    let text = fs::read_to_string(data.join(format!("b{}:{}", device.major, device.minor))).ok()?;
    let value = |key: &str| text.lines().find_map(|line| line.strip_prefix("E:")?.strip_prefix(key)?.strip_prefix('='));
    if value("DM_MULTIPATH_DEVICE_PATH") == Some("1") && conf.flag("devices", "multipath_component_detection", true) {
        return Some(Whole::Multipath);
    }
    match value("ID_FS_TYPE")? {
        "linux_raid_member" => (Checks::of(conf) != Checks::Off).then_some(Whole::Md),
        kind if kind.ends_with("_raid_member") => {
            conf.flag("devices", "fw_raid_component_detection", false).then_some(Whole::FirmwareRaid)
        }
        _ => None,
    }
}

/// Whether the partition's whole disk is a member of an md array, so that the array's partition is the one to use.
#[must_use]
pub fn is_inside_member(device: &Device) -> bool {
    let Some(sysfs) = whole_disk(&device.sysfs) else { return false };
    let end =
        |partition: &Path| Some(super::number(&partition.join("start"))? + super::number(&partition.join("size"))?);
    let ends = fs::read_dir(sysfs).into_iter().flatten().flatten().filter_map(|entry| end(&entry.path()));
    let behind = ends.max().unwrap_or_default().saturating_mul(512);
    let name = sysfs.file_name().and_then(|name| name.to_str()).unwrap_or_default().replace('!', "/");
    // The disk and its partitions are in the same folder of /dev.
    let Ok(node) = device.path.canonicalize() else { return false };
    let path = node.with_file_name(Path::new(&name).file_name().unwrap_or_default());
    Disk::open_to_read(&path).and_then(|disk| md::has_whole(&disk, behind)).unwrap_or(false)
}

/// Checks that a disk is not an md member, before it gets or loses its label. As in LVM2, an md superblock at the end
/// of the disk counts here, whatever `md_component_checks` says.
///
/// # Errors
/// The disk is a member of an md array, or cannot be read.
pub fn check_whole(conf: &Conf, device: &Device) -> Result<()> {
    let name = device.name();
    let is_member = Checks::of(conf) != Checks::Off
        && Disk::open_to_read(&device.path).and_then(|disk| md::is_at_end(&disk, None)).at(&name)?;
    if is_member { Err(cannot_use(&name, Whole::Md)) } else { Ok(()) }
}

/// The error for a device that is a component of another device.
#[must_use]
pub fn cannot_use(name: &str, whole: Whole) -> Stop {
    let stop = Stop::failed(format_args!("Cannot use {name}: {whole}"));
    match whole {
        Whole::Md => stop.then(format_args!(
            "Use the array. If it is gone for good, erase what is left of it: mdadm --zero-superblock {name}"
        )),
        Whole::Multipath => stop.then("Use the multipath device. If there is none, see multipath -w in multipath(8)."),
        Whole::FirmwareRaid | Whole::TooSmall => stop,
        Whole::Unlisted => stop.then(format_args!("Add it with LVM2: lvmdevices --adddev {name}")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_disk_multipath_lists_is_known_by_either_form_of_its_wwid() {
        let dir = tempfile::tempdir().unwrap();
        let file = dir.path().join("wwids");
        fs::write(&file, "# Multipath wwids\n/3600508b400105e21/\n/eui.0025385b/\n/1ATA_disk_7/\n").unwrap();
        let conf = Conf::from_text(&format!("devices/multipath_wwids_file=\"{}\"", file.display()));
        let wwids = wwids(&conf);
        for (wwid, listed) in [
            ("naa.600508b400105e21\n", true),
            ("naa.600508b400105e22\n", false),
            ("eui.0025385b\n", true),
            ("t10.ATA     disk   7\n", true),
            ("", false),
        ] {
            fs::write(dir.path().join("wwid"), wwid).unwrap();
            assert_eq!(is_listed(&wwids, dir.path()), listed, "{wwid}");
        }
        let off = Conf::from_text("devices { multipath_wwids_file = \"\" }");
        assert_eq!(super::wwids(&off), [""; 0]);
    }

    #[test]
    fn udev_is_believed_as_far_as_lvm_conf_allows() {
        let data = tempfile::tempdir().unwrap();
        let device = Device {
            path: "/dev/sdx".into(),
            major: 8,
            minor: 1,
            size: 0,
            sysfs: data.path().into(),
            remote: None,
            part_of: None,
        };
        let told = |text: &str, conf: &str| {
            fs::write(data.path().join("b8:1"), text).unwrap();
            kind_from_udev(&Conf::from_text(conf), data.path(), &device)
        };
        assert_eq!(told("E:ID_FS_TYPE=linux_raid_member\n", ""), Some(Whole::Md));
        assert_eq!(told("E:ID_FS_TYPE=linux_raid_member\n", "devices/md_component_detection=0"), None);
        assert_eq!(told("E:DM_MULTIPATH_DEVICE_PATH=1\n", ""), Some(Whole::Multipath));
        assert_eq!(told("E:ID_FS_TYPE=isw_raid_member\n", ""), None);
        let firmware = "devices/fw_raid_component_detection=1";
        assert_eq!(told("E:ID_FS_TYPE=isw_raid_member\n", firmware), Some(Whole::FirmwareRaid));
    }
}
