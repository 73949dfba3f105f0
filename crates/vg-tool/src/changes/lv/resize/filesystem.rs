//! Resizes the ext2, ext3, ext4 or XFS file system on a volume, with the programs of e2fsprogs and xfsprogs.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use nines_sys::dm::Info;

use crate::args::stop::{Context, Result, Stop};
use crate::disks::dev::{Disk, md};

/// Where the superblock of ext2, ext3 and ext4 has its magic number, in bytes.
const MAGIC_AT: usize = 1080;
const MAGIC: [u8; 2] = [0x53, 0xef];
const XFS_MAGIC: &[u8] = b"XFSB";
const BY_HAND: &str = "Resize the volume without --resizefs, and the file system with its own program.";

/// A file system that this host may resize.
#[derive(Debug)]
pub struct FileSystem {
    path: PathBuf,
    is_mounted: bool,
    /// XFS cannot shrink, and grows only while it is mounted.
    is_xfs: bool,
}

impl FileSystem {
    /// The file system on a volume's device, which has the name `path`.
    ///
    /// # Errors
    /// The volume has no supported file system, or is in use without being mounted on this host.
    pub fn on(path: &Path, device: &Info) -> Result<Self> {
        let mounts = fs::read_to_string("/proc/self/mountinfo").at("/proc/self/mountinfo")?;
        let number = format!("{}:{}", device.major, device.minor);
        let is_mounted = mounts.lines().any(|line| line.split(' ').nth(2) == Some(&number));
        Self::examine(path, device.open_count > 0, is_mounted)
    }

    fn examine(path: &Path, is_open: bool, is_mounted: bool) -> Result<Self> {
        let refuse = |why: &str| Err(Stop::failed(format_args!("{}: {why}", path.display())).then(BY_HAND));
        // A guest may have mounted the file system. A check or a change from outside would destroy it.
        if is_open && !is_mounted {
            return refuse("in use, perhaps by a domain, and not mounted on this host");
        }
        let disk = Disk::open_to_read(path).at(path.display())?;
        let start = disk.read(0, 4096).at(path.display())?;
        let is_xfs = start.starts_with(XFS_MAGIC);
        if !is_xfs && start.get(MAGIC_AT..MAGIC_AT + 2) != Some(&MAGIC) {
            return refuse("has no ext2, ext3, ext4 or XFS file system");
        }
        // With md's superblock at its end, half of a mirror looks like a plain file system.
        if md::is_at_end(&disk, None).at(path.display())? {
            return refuse("is a member of an md array");
        }
        if is_xfs && !is_mounted {
            let why = "XFS cannot shrink, and grows only while it is mounted.";
            return Err(Stop::failed(format_args!("{}: {why}", path.display())));
        }
        Ok(Self { path: path.to_owned(), is_mounted, is_xfs })
    }

    /// Checks the file system unless it is mounted, and repairs what is safe to repair.
    ///
    /// # Errors
    /// The file system is damaged, or e2fsck cannot be run.
    pub fn check(&self) -> Result<()> {
        if self.is_mounted {
            return Ok(());
        }
        // Exit status 1 means that all errors were corrected.
        run(Command::new("e2fsck").args(["-f", "-p"]).arg(&self.path), 1)
            .map_err(|stop| stop.then("Filesystem check failed."))
    }

    /// Shrinks the file system to `sectors`. Call this before the volume shrinks.
    ///
    /// # Errors
    /// The file system is XFS or mounted, or its files need more space.
    pub fn shrink(&self, sectors: u64) -> Result<()> {
        if self.is_xfs {
            return Err(Stop::failed(format_args!("{}: XFS cannot shrink.", self.path.display())));
        }
        if self.is_mounted {
            return Err(Stop::failed(format_args!(
                "{}: a mounted file system cannot shrink. Unmount it first.",
                self.path.display()
            )));
        }
        self.resize(sectors)
    }

    /// Grows the file system to `sectors`. Call this after the volume has grown.
    ///
    /// # Errors
    /// resize2fs or `xfs_growfs` fails.
    pub fn grow(&self, sectors: u64) -> Result<()> {
        let (program, grown) = if self.is_xfs {
            ("xfs_growfs", run(Command::new("xfs_growfs").arg(&self.path), 0))
        } else {
            ("resize2fs", self.resize(sectors))
        };
        grown.map_err(|stop| {
            stop.then(format_args!("The volume has grown. To try again: {program} {}", self.path.display()))
        })
    }

    fn resize(&self, sectors: u64) -> Result<()> {
        run(Command::new("resize2fs").arg(&self.path).arg(format!("{sectors}s")), 0)
            .map_err(|stop| stop.then("Filesystem resize failed."))
    }
}

/// Runs a program with this command's stdout and stderr. Exit statuses up to `worst` count as success.
fn run(command: &mut Command, worst: i32) -> Result<()> {
    let program = command.get_program().to_string_lossy().into_owned();
    let status = command.stdin(Stdio::null()).status().at(&program)?;
    if status.code().is_some_and(|code| code <= worst) { Ok(()) } else { Err(status).at(&program) }
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::FileExt;

    use super::*;

    const MIB: u64 = 1 << 20;

    /// An empty file of 8 MiB. It is in the build's folder, because a tmpfs may refuse O_DIRECT.
    fn volume() -> tempfile::NamedTempFile {
        let file = tempfile::NamedTempFile::new_in(std::env::current_exe().unwrap().parent().unwrap()).unwrap();
        file.as_file().set_len(8 * MIB).unwrap();
        file
    }

    #[test]
    fn only_a_file_system_of_this_host_is_touched() {
        let file = volume();
        let why = |is_open, is_mounted| FileSystem::examine(file.path(), is_open, is_mounted).unwrap_err().message;
        assert!(why(false, false).contains("has no ext2"));
        file.as_file().write_all_at(&MAGIC, MAGIC_AT as u64).unwrap();
        assert!(why(true, false).contains("perhaps by a domain"));
        let mounted = FileSystem::examine(file.path(), true, true).unwrap();
        assert!(mounted.check().is_ok() && mounted.shrink(8192).unwrap_err().message.contains("Unmount it first"));
        file.as_file().write_all_at(XFS_MAGIC, 0).unwrap();
        assert!(why(false, false).contains("only while it is mounted"));
        file.as_file().write_all_at(&0xa92b_4efc_u32.to_le_bytes(), 8 * MIB - 8192).unwrap();
        assert!(why(false, false).contains("md array"));
    }

    #[test]
    fn a_file_system_gets_the_size_of_its_volume() {
        let file = volume();
        let Ok(made) = Command::new("mke2fs").args(["-q", "-t", "ext4", "-b", "1024"]).arg(file.path()).status() else {
            return eprintln!("skipped: needs mke2fs");
        };
        assert!(made.success());
        let kibibytes = || {
            let mut blocks = [0; 4];
            file.as_file().read_exact_at(&mut blocks, 1028).unwrap();
            u32::from_le_bytes(blocks)
        };
        let file_system = FileSystem::examine(file.path(), false, false).unwrap();
        file_system.check().unwrap();
        assert!(file_system.shrink(64).is_err(), "its journal alone is larger");
        file_system.shrink(4 * MIB / 512).unwrap();
        assert_eq!(kibibytes(), 4096);
        file_system.grow(8 * MIB / 512).unwrap();
        assert_eq!(kibibytes(), 8192);
    }
}
