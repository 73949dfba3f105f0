//! Finds out whether this host has mounted a disk or swaps to it. Such a disk must not be exported, because the writes
//! of other hosts would corrupt it.

use std::os::unix::fs::{FileTypeExt, MetadataExt};
use std::path::Path;
use std::{fs, io};

use nix::sys::stat::{major, makedev, minor};

/// Describes how the device with this number, or a partition of it, is mounted or used as swap. `None`: it is not.
/// `reader` says that the caller will only read. Then a file system that is mounted read-only does not count.
///
/// # Errors
/// The list of mounts cannot be read.
pub fn in_use(number: u64, reader: bool) -> io::Result<Option<String>> {
    for (name, partition) in partitions(&format!("/sys/dev/block/{}:{}", major(number), minor(number))) {
        if let Some(how) = used(partition, reader)? {
            return Ok(Some(format!("its partition {name} is {how}")));
        }
    }
    used(number, reader)
}

/// The partitions of a disk, from its folder in sysfs: names and device numbers.
fn partitions(disk: &str) -> Vec<(String, u64)> {
    let mut partitions = Vec::new();
    for entry in fs::read_dir(disk).into_iter().flatten().flatten() {
        if let Some(number) = partition_number(&entry.path()) {
            partitions.push((entry.file_name().to_string_lossy().into_owned(), number));
        }
    }
    partitions
}

/// The device number of the partition with this folder in sysfs. `None`: it is not the folder of a partition.
fn partition_number(folder: &Path) -> Option<u64> {
    // Other folders, such as that of the disk's controller, can have a device number too.
    if !folder.join("partition").exists() {
        return None;
    }
    let text = fs::read_to_string(folder.join("dev")).ok()?;
    let (major, minor) = text.trim().split_once(':')?;
    Some(makedev(major.parse().ok()?, minor.parse().ok()?))
}

/// Describes the use of the device itself as a mounted file system or as swap. Partitions are not checked.
fn used(number: u64, reader: bool) -> io::Result<Option<String>> {
    let is_this_device = |path: &str| {
        let unescaped = path.replace("\\040", " ");
        fs::metadata(Path::new(&unescaped)).is_ok_and(|m| m.file_type().is_block_device() && m.rdev() == number)
    };
    let wanted = format!("{}:{}", major(number), minor(number));
    for line in fs::read_to_string("/proc/self/mountinfo")?.lines() {
        let fields: Vec<&str> = line.split(' ').collect();
        // The third field of a line is the device's number, but not for btrfs. So the name of the device is compared,
        // too. It is the second field after the separator `-`.
        let source = fields.iter().position(|field| *field == "-").and_then(|at| fields.get(at + 2));
        // Use the superblock options in the last field: a file system may be read-only here and writable elsewhere.
        let is_harmless = reader && fields.last().is_some_and(|options| options.split(',').next() == Some("ro"));
        if is_harmless {
            continue;
        }
        let has_same_number = fields.get(2) == Some(&wanted.as_str());
        if has_same_number || source.is_some_and(|path| is_this_device(path)) {
            return Ok(Some(format!("mounted on {}", fields.get(4).unwrap_or(&"?"))));
        }
    }

    // /proc/swaps does not exist if the kernel has no swap support.
    let swaps = fs::read_to_string("/proc/swaps").unwrap_or_default();
    let mut devices = swaps.lines().skip(1).filter_map(|line| line.split_whitespace().next());
    Ok(if devices.any(is_this_device) { Some("in use as swap".to_owned()) } else { None })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_partitions_of_a_disk_are_found_among_its_folders() {
        let disk = tempfile::tempdir().unwrap();
        for (name, files) in [
            ("nvme0n1p2", &[("dev", "259:2\n"), ("partition", "2\n")][..]),
            ("device", &[("dev", "241:0\n")]),
            ("queue", &[("rotational", "0\n")]),
        ] {
            fs::create_dir(disk.path().join(name)).unwrap();
            for (file, text) in files {
                fs::write(disk.path().join(name).join(file), text).unwrap();
            }
        }
        assert_eq!(partitions(&disk.path().display().to_string()), [("nvme0n1p2".to_owned(), makedev(259, 2))]);
        assert_eq!(partitions("/nonexistent"), []);
    }
}
