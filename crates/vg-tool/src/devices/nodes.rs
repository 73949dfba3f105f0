//! The names of a device: `/dev/mapper/VG-LV` and `/dev/VG/LV`.
//!
//! vg-tool creates and removes these names itself, even if udev does the same at the same moment. So the names exist as
//! soon as the device does.

use std::ffi::OsString;
use std::fs;
use std::io;
use std::os::unix::fs::{MetadataExt, symlink};
use std::path::{Path, PathBuf};

use lvm2_format::name::dm_name;
use nines_sys::file::remove;
use nix::sys::stat::{Mode, SFlag, makedev, mknod};

/// The folder in which volumes get their names, such as `/dev`.
#[derive(Debug, Clone)]
pub struct Nodes {
    dev_dir: PathBuf,
}

impl Nodes {
    #[must_use]
    pub fn new(dev_dir: PathBuf) -> Self {
        Self { dev_dir }
    }

    /// The name that people use: `/dev/VG/LV`.
    #[must_use]
    pub fn path(&self, vg: &str, lv: &str) -> PathBuf {
        self.dev_dir.join(vg).join(lv)
    }

    pub(super) fn mapper(&self, name: &str) -> PathBuf {
        self.dev_dir.join("mapper").join(name)
    }

    /// Creates `/dev/mapper/VG-LV` and `/dev/VG/LV`, unless they already point to this device.
    ///
    /// # Errors
    /// Something else has the name, or /dev cannot be written.
    pub fn add(&self, vg: &str, lv: &str, major: u32, minor: u32) -> io::Result<()> {
        self.add_mapper(&dm_name(vg, lv), major, minor)?;
        let path = self.path(vg, lv);
        let target = format!("../mapper/{}", dm_name(vg, lv));
        if symlink(&target, &path).is_ok() {
            return Ok(());
        }
        fs::create_dir_all(self.dev_dir.join(vg))?;
        if fs::metadata(&path).is_ok_and(|metadata| metadata.rdev() == makedev(major.into(), minor.into())) {
            return Ok(());
        }
        link(&target, &path)
    }

    /// Creates the name in /dev/mapper. A hidden device has no other name.
    ///
    /// # Errors
    /// As [`Nodes::add`].
    pub fn add_mapper(&self, name: &str, major: u32, minor: u32) -> io::Result<()> {
        let mapper = self.mapper(name);
        let target = format!("../dm-{minor}");
        // On devtmpfs the kernel has made the file `dm-N`, and udev gives it the owner and the mode of a disk.
        let has_target = self.dev_dir.join(format!("dm-{minor}")).exists();
        if has_target && symlink(&target, &mapper).is_ok() {
            return Ok(());
        }
        fs::create_dir_all(self.dev_dir.join("mapper"))?;
        let wanted = makedev(major.into(), minor.into());
        if fs::metadata(&mapper).is_ok_and(|metadata| metadata.rdev() == wanted) {
            return Ok(());
        }
        if has_target {
            return link(&target, &mapper);
        }
        remove(&mapper)?;
        Ok(mknod(&mapper, SFlag::S_IFBLK, Mode::from_bits_truncate(0o660), wanted)?)
    }

    /// Removes `/dev/VG/LV` and `/dev/mapper/VG-LV`.
    ///
    /// # Errors
    /// /dev cannot be written.
    pub fn remove(&self, vg: &str, lv: &str) -> io::Result<()> {
        self.remove_path(vg, lv)?;
        self.remove_mapper(&dm_name(vg, lv))
    }

    /// Removes `/dev/VG/LV`, and the group's folder when it is empty.
    ///
    /// # Errors
    /// /dev cannot be written.
    pub fn remove_path(&self, vg: &str, lv: &str) -> io::Result<()> {
        remove(&self.path(vg, lv))?;
        // Removing the folder fails, as intended, while other volumes of the group have names in it.
        let _ = fs::remove_dir(self.dev_dir.join(vg));
        Ok(())
    }

    /// Removes the name in /dev/mapper.
    ///
    /// # Errors
    /// /dev cannot be written.
    pub fn remove_mapper(&self, name: &str) -> io::Result<()> {
        remove(&self.mapper(name))
    }
}

/// Creates a symbolic link at `path`, and atomically replaces any file that is there.
fn link(target: &str, path: &Path) -> io::Result<()> {
    let mut name = OsString::from(".#");
    name.push(path.file_name().unwrap_or_default());
    let new = path.with_file_name(name);
    remove(&new)?;
    symlink(target, &new)?;
    fs::rename(&new, path)
}
