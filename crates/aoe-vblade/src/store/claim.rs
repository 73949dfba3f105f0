//! Makes sure that the disk is not in use: only one writing target can lock it, and it must not be mounted or be swap.

use std::fs::{self, File};
use std::io;
use std::ops::Deref;
use std::os::unix::fs::{FileTypeExt, MetadataExt};
use std::path::Path;

use anyhow::Context;
use nix::errno::Errno;
use nix::fcntl::{FcntlArg, Flock, FlockArg, fcntl};
use nix::libc;
use nix::sys::stat::{major, makedev, minor};

/// An open file that is either locked already (`Held`) or still has to be locked (`Wanted`).
#[derive(Debug)]
pub(super) enum Claim {
    Wanted(File),
    Held(Flock<File>),
}

impl Claim {
    /// Locks the file for one writer or any number of readers. Returns false while another process holds the lock. A
    /// lock is used instead of O_EXCL, so that device-mapper on this host can use the device at the same time.
    pub fn take(&mut self, shared: bool) -> anyhow::Result<bool> {
        let Self::Wanted(file) = self else { return Ok(true) };
        let how = if shared { FlockArg::LockSharedNonblock } else { FlockArg::LockExclusiveNonblock };
        // Lock a duplicate of the descriptor, which shares its locks. Opening the file again for each attempt would
        // make udev examine the device each time.
        match Flock::lock(file.try_clone()?, how) {
            Ok(held) if !file.metadata()?.file_type().is_block_device() => *self = Self::Held(held),
            Ok(held) if !lock_record(file, shared)? => {
                drop(held);
                return Ok(false);
            }
            // Downgrade to a shared flock, because udev ignores a disk with an exclusive flock. The shared flock still
            // keeps out writing targets of older versions, which do not know the fcntl(2) lock.
            Ok(held) => {
                held.relock(FlockArg::LockShared).context("flock")?;
                *self = Self::Held(held);
            }
            Err((_, Errno::EWOULDBLOCK)) => return Ok(false),
            Err((_, errno)) => return Err(errno).context("flock"),
        }
        Ok(true)
    }
}

/// Takes an fcntl(2) lock on one byte. Returns false if another process holds a conflicting lock.
fn lock_record(file: &File, shared: bool) -> anyhow::Result<bool> {
    let l_type = i16::try_from(if shared { libc::F_RDLCK } else { libc::F_WRLCK })?;
    // The offset avoids the bytes below 300, which qemu locks on its disks.
    match fcntl(file, FcntlArg::F_OFD_SETLK(&libc::flock { l_type, l_whence: 0, l_start: 0xa0e, l_len: 1, l_pid: 0 })) {
        Ok(_) => Ok(true),
        Err(Errno::EAGAIN | Errno::EACCES) => Ok(false),
        Err(errno) => Err(errno).context("fcntl"),
    }
}

impl Deref for Claim {
    type Target = File;

    fn deref(&self) -> &File {
        match self {
            Self::Wanted(file) => file,
            Self::Held(file) => file,
        }
    }
}

/// Describes the use of the device or a partition, if it is mounted or in use as swap. With `reader`, a file system
/// that is mounted read-only does not count.
pub(super) fn in_use(number: u64, reader: bool) -> io::Result<Option<String>> {
    for (name, partition) in partitions(&format!("/sys/dev/block/{}:{}", major(number), minor(number))) {
        if let Some(how) = used(partition, reader)? {
            return Ok(Some(format!("its partition {name} is {how}")));
        }
    }
    used(number, reader)
}

/// The partitions of a disk, from its folder in sysfs: names and device numbers.
fn partitions(disk: &str) -> Vec<(String, u64)> {
    let number = |folder: &Path| {
        // Only the folder of a partition has a file `partition`. Other folders, such as that of the disk's controller,
        // can have a device number too.
        fs::metadata(folder.join("partition")).ok()?;
        let text = fs::read_to_string(folder.join("dev")).ok()?;
        let (major, minor) = text.trim().split_once(':')?;
        Some(makedev(major.parse().ok()?, minor.parse().ok()?))
    };
    let folders = fs::read_dir(disk).into_iter().flatten().flatten();
    folders.filter_map(|it| Some((it.file_name().to_string_lossy().into_owned(), number(&it.path())?))).collect()
}

/// Describes the use of the device itself as a mounted file system or as swap. Partitions are not checked.
fn used(number: u64, reader: bool) -> io::Result<Option<String>> {
    let is_it = |path: &str| {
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
        if !is_harmless && (fields.get(2) == Some(&wanted.as_str()) || source.is_some_and(|path| is_it(path))) {
            return Ok(Some(format!("mounted on {}", fields.get(4).unwrap_or(&"?"))));
        }
    }
    // /proc/swaps does not exist if the kernel has no swap support.
    let swaps = fs::read_to_string("/proc/swaps").unwrap_or_default();
    let swap = swaps.lines().skip(1).filter_map(|line| line.split_whitespace().next());
    Ok(swap.into_iter().any(is_it).then(|| "in use as swap".to_owned()))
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
