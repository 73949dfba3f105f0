//! One entry of `disk = [ ... ]`: where the disk's data is, and whether other domains may use the disk too.

mod syntax;
#[cfg(test)]
mod tests;
pub mod vdev;

use std::ops::Range;
use std::path::{Component, Path, PathBuf};

use nines_proto::records::Access;

use syntax::Parameters;

/// Where a disk's data is.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Backing {
    /// A device or a file.
    Path(PathBuf),
    /// A name for a block script or for qemu (iSCSI, NBD, DRBD, RBD).
    Script(String),
    /// A device of another domain, `backend=`.
    Foreign(String),
    /// A drive without a medium.
    Nothing,
}

/// A disk of a domain, in the form that is passed to xl.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Disk {
    /// xl's disk specification. A relative path is made absolute: `phy:vg/lv` becomes `phy:/dev/vg/lv`.
    pub specification: String,
    pub backing: Backing,
    pub access: Access,
    /// The guest's name for the disk.
    pub vdev: String,
    /// Another program than xen-blkback serves it, such as qemu.
    pub avoids_blkback: bool,
    /// The byte range of the target (the path or name of the data) in `specification`.
    target: Range<usize>,
}

impl Disk {
    /// Reads every form of xl-disk-configuration(5), and xm's mode `w!`. xl does not know that mode and gets `w`.
    ///
    /// # Errors
    /// xl would refuse the text, or the text makes no sense.
    pub fn parse(text: &str) -> Result<Self, String> {
        let text = text.trim();
        let Parameters { target, script, backend, access, shared, vdev, from_dev, avoids_blkback, .. } =
            Parameters::read(text)?;
        let mut disk = Self {
            specification: text.to_owned(),
            backing: Backing::Nothing,
            access,
            vdev,
            avoids_blkback,
            target: target.clone().unwrap_or_default(),
        };
        if let Some(mode) = shared {
            disk.replace(mode, "w");
        }
        let Some(target) = target else { return Ok(disk) };
        let name = &text[target];
        let is_foreign = backend.is_some_and(|domain| !matches!(domain.as_str(), "0" | "Domain-0"));
        let has_own_script =
            script.is_some_and(|script| Path::new(&script).file_name().is_none_or(|file| file != "block"));
        disk.backing = if is_foreign {
            Backing::Foreign(name.to_owned())
        } else if from_dev && name.is_empty() {
            return Err(format!("`{text}' names no device"));
        } else if name.is_empty() {
            Backing::Nothing
        } else if has_own_script {
            Backing::Script(name.to_owned())
        } else if name.starts_with('/') {
            Backing::Path(name.into())
        } else if from_dev {
            let path = format!("/dev/{name}");
            disk.point_to(&path);
            Backing::Path(path.into())
        } else {
            Backing::Script(name.to_owned())
        };
        if let Backing::Path(path) = &disk.backing
            && path.components().any(|part| matches!(part, Component::ParentDir))
        {
            return Err(format!("`{}' must not contain `..'", path.display()));
        }
        Ok(disk)
    }

    /// The disk's path, also if a block script opens it.
    #[must_use]
    pub fn path(&self) -> Option<&Path> {
        match &self.backing {
            Backing::Path(path) => Some(path),
            Backing::Script(target) if target.starts_with('/') => Some(Path::new(target)),
            _ => None,
        }
    }

    /// Replaces the disk's path by `path`, which must lead to the same data.
    pub fn point_to(&mut self, path: &str) {
        self.replace(self.target.clone(), path);
        self.target.end = self.target.start + path.len();
        match &mut self.backing {
            Backing::Path(old) => *old = path.into(),
            Backing::Script(old) => path.clone_into(old),
            _ => {}
        }
    }

    /// Replaces a byte range of `specification`.
    fn replace(&mut self, part: Range<usize>, new: &str) {
        let grown = new.len();
        let length = part.len();
        if part.end <= self.target.start {
            // The replaced text is before the target, so the target's position shifts by the change in length.
            self.target = self.target.start + grown - length..self.target.end + grown - length;
        }
        self.specification.replace_range(part, new);
    }
}
