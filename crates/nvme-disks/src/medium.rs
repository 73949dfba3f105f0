//! Opens and locks a disk that is to be exported, and checks that it is the right disk.
//!
//! Other hosts know a disk only by its address. So the identity in the disk's LVM2 label is saved in a file, and a disk
//! with another label is refused at that address. aoe-vblade does the same, with the same file.

use std::fs::{self, File};
use std::io::{self, Write};
use std::os::unix::fs::{FileTypeExt, MetadataExt};
use std::path::{Path, PathBuf};

use anyhow::{Context, anyhow, bail, ensure};
use lvm2_format::Identity;
use lvm2_format::identity::START;
use nines_proto::aoe::control::Refused;
use nines_sys::{blk, file};
use nix::fcntl::{Flock, FlockArg};
use nix::sys::stat::{major, minor};
use transport::folder::entries;

use crate::state::FOLDER;
use crate::table::Line;

/// An open disk.
#[derive(Debug)]
pub struct Medium {
    /// The path of the device, without symbolic links.
    pub path: PathBuf,
    pub disk: blk::Disk,
    /// The device number.
    number: u64,
    /// The file with the label that this address is known to have.
    label_file: PathBuf,
    _lock: Flock<File>,
}

/// Checks that the kernel's target can serve this file. Returns its device number.
pub fn check(path: &Path) -> anyhow::Result<u64> {
    let metadata = fs::metadata(path)?;
    ensure!(metadata.file_type().is_block_device(), "is not a block device: put a loop device over it with losetup");
    let has_partitions = entries(sysfs(metadata.rdev())).any(|part| part.join("partition").exists());
    ensure!(!has_partitions, "has partitions: export each partition on a line of its own");
    if let Some(how) = blk::in_use(metadata.rdev(), false)? {
        bail!("is {how}");
    }
    Ok(metadata.rdev())
}

fn sysfs(number: u64) -> PathBuf {
    format!("/sys/dev/block/{}:{}", major(number), minor(number)).into()
}

/// Whether the device with this folder in sysfs has a volatile write cache. An md array always says that it has one, so
/// its disks are asked instead.
fn has_write_cache(folder: &Path) -> bool {
    let whole = if folder.join("partition").exists() { folder.join("..") } else { folder.into() };
    let members: Vec<_> = if whole.join("md").exists() { entries(whole.join("slaves")).collect() } else { Vec::new() };
    if members.is_empty() {
        return blk::queue(folder, "write_cache").is_none_or(|cache| cache == "write back");
    }
    members.iter().any(|member| has_write_cache(member))
}

impl Medium {
    /// Opens and locks the disk of this line. The inner error means that the address had another disk before.
    pub fn open(line: &Line) -> anyhow::Result<Result<Self, Refused>> {
        let path = fs::canonicalize(&line.path)?;
        let number = check(&path)?;
        let lock = Flock::lock(File::open(&path)?, FlockArg::LockExclusiveNonblock);
        let lock =
            lock.map_err(|_| anyhow!("is locked: aoe-vblade, or another line of the table, may export it already"))?;
        // udev ignores a disk with an exclusive lock. A shared one keeps aoe-vblade away too.
        lock.relock(FlockArg::LockShared)?;

        let label_file = Path::new(FOLDER).join(format!("{}.pv", line.export));
        let medium = Self { disk: blk::Disk::open_killable(&path)?, path, number, label_file, _lock: lock };
        let found = medium.label()?;
        let former = medium.former_label()?;
        // The disk that had this address, unless it is this one, or the admin has declared it replaced.
        let missing = former.filter(|former| !former.is(found) && line.replaces != Some(*former));
        Ok(match missing {
            None => Ok(medium),
            Some(former) => Err(Refused {
                export: line.export.clone(),
                path: line.path.display().to_string(),
                expected: former.to_string(),
                found: found.map(|found| found.to_string()),
            }),
        })
    }

    /// Whether the disk has not been unplugged.
    pub fn is_there(&self) -> bool {
        fs::metadata(&self.path).is_ok_and(|now| now.rdev() == self.number)
    }

    pub fn has_write_cache(&self) -> bool {
        has_write_cache(&sysfs(self.number))
    }

    /// Reads the disk's label. `None`: it has none.
    pub fn label(&self) -> io::Result<Option<Identity>> {
        Ok(Identity::find(&self.disk.read(0, START)?))
    }

    /// The label that is saved for this address. `None`: none is saved.
    pub fn former_label(&self) -> anyhow::Result<Option<Identity>> {
        let read = match fs::read_to_string(&self.label_file) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
            read => read.map_err(anyhow::Error::from).and_then(|text| Ok(text.trim_end().parse()?)),
        };
        read.map(Some).with_context(|| {
            format!("cannot read this state file; remove it to start afresh: {}", self.label_file.display())
        })
    }

    /// Saves the disk's present label for this address. A disk usually gets its label while it is already served.
    pub fn note_label(&self) -> anyhow::Result<()> {
        let label = self.label()?;
        if label == self.former_label()? {
            return Ok(());
        }
        let saved = match label {
            Some(label) => file::replace(&self.label_file, 0o644, |file| writeln!(file, "{label}")),
            None => file::remove(&self.label_file),
        };
        saved.with_context(|| self.label_file.display().to_string())
    }
}
