//! The places on which a guest mounts other file systems. What lies below such a place is hidden from the guest.

use std::ffi::OsStr;
use std::os::unix::ffi::OsStrExt;
use std::path::{Path, PathBuf};

/// A path that leads into another file system.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Crossing {
    pub mount_point: PathBuf,
    /// The same path, from the root of that file system.
    pub rest: PathBuf,
}

/// The mount points of an fstab(5), without the root.
pub fn mount_points(fstab: &[u8]) -> Vec<PathBuf> {
    let mut found = Vec::new();
    for line in fstab.split(|byte| *byte == b'\n') {
        let mut fields = line.split(u8::is_ascii_whitespace).filter(|field| !field.is_empty());
        let Some(source) = fields.next() else { continue };
        let Some(target) = fields.next() else { continue };
        let target = PathBuf::from(OsStr::from_bytes(&unescaped(target)));
        if !source.starts_with(b"#") && target.is_absolute() && target != Path::new("/") {
            found.push(target);
        }
    }
    found
}

/// A space is written as `\040`.
fn unescaped(mut field: &[u8]) -> Vec<u8> {
    let mut bytes = Vec::new();
    loop {
        match field {
            [b'\\', high @ b'0'..=b'3', middle @ b'0'..=b'7', low @ b'0'..=b'7', rest @ ..] => {
                bytes.push(((high - b'0') << 6) | ((middle - b'0') << 3) | (low - b'0'));
                field = rest;
            }
            [byte, rest @ ..] => {
                bytes.push(*byte);
                field = rest;
            }
            [] => return bytes,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const FSTAB: &[u8] = b"# <file system> <mount point>\n#/dev/xvdc /old ext4\nUUID=1 / ext4 defaults 0 1\n\
        /dev/xvda2 none swap sw\n \t/dev/xvdb\t/srv/ xfs defaults\r\nLABEL=x /my\\040files vfat\n";

    #[test]
    fn comments_swap_and_the_root_are_no_mount_points() {
        assert_eq!(mount_points(FSTAB), [Path::new("/srv"), Path::new("/my files")]);
    }

    #[test]
    fn a_file_may_end_anywhere() {
        for length in 0..FSTAB.len() {
            assert!(mount_points(&FSTAB[..length]).len() <= 2);
        }
    }
}
