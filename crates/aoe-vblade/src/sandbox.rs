//! The sandbox: once a target has opened everything, it drops the rights that it no longer needs. This limits the harm
//! that an attacker on the network could do. This file lists the paths that each option still needs;
//! [`nines_sys::sandbox`] enforces the list.

use std::path::{Path, PathBuf};

use nines_cli::log;
use nines_proto::aoe::control::FOLDER;
use nines_sys::sandbox::{Needs, confine, seal};

/// The rights that the target keeps.
#[derive(Debug, Clone)]
pub struct Sandbox {
    needs: Needs,
}

impl Default for Sandbox {
    /// The rights for a single export. Its disk and its interfaces are already open, so the target needs only the files
    /// that it reads to measure the disk again.
    fn default() -> Self {
        let read = ["/sys", "/proc/self", "/proc/swaps"].map(PathBuf::from).to_vec();
        Self { needs: Needs { read, ..Needs::default() } }
    }
}

impl Sandbox {
    /// For `--config`: the target can read the table again. It can also open exports that are new in the table, if they
    /// are devices, or files in the folder of one of these exports.
    #[must_use]
    pub fn with_table<'p>(mut self, table: &Path, exports: impl IntoIterator<Item = &'p Path>) -> Self {
        // A new export may need packet sockets on further interfaces.
        self.needs.more = true;
        self.needs.read.push(folder_of(table));
        self.needs.read.extend(["/proc", "/dev"].map(PathBuf::from));
        self.needs.write.push("/dev".into());
        // Interfaces that are opened later need to create their lock files in this folder.
        self.needs.keep.push(FOLDER.into());
        for export in exports {
            let folder = folder_of(export);
            if !self.needs.write.contains(&folder) {
                self.needs.write.push(folder);
            }
        }
        self
    }

    /// For `--state`: files in this folder can be written.
    #[must_use]
    pub fn with_state(mut self, folder: &Path) -> Self {
        self.needs.keep.push(folder.to_owned());
        self
    }

    /// For `--control`: the target can remove its socket when it exits.
    #[must_use]
    pub fn with_control(mut self, socket: &Path) -> Self {
        self.needs.clear.push(folder_of(socket));
        self
    }

    /// Drops capabilities and access to the file system, for this thread and the threads that it starts later.
    pub fn confine(&self) {
        for missing in confine(&self.needs) {
            log(format_args!("sandbox: {missing}"));
        }
    }

    /// Forbids the system calls that a target does not use once it serves.
    pub fn seal(&self) {
        if let Err(missing) = seal(&self.needs) {
            log(format_args!("sandbox: {missing}"));
        }
    }
}

/// The folder of a file. The target gets access to the whole folder, because a right to the file alone would be lost
/// when the file is replaced.
fn folder_of(path: &Path) -> PathBuf {
    let folder = path.parent().filter(|folder| !folder.as_os_str().is_empty());
    let folder = folder.unwrap_or(Path::new("."));
    // If the path is a link, the sandbox checks the file that the link leads to.
    let real = path.canonicalize().ok().and_then(|path| path.parent().map(Path::to_owned));
    real.unwrap_or_else(|| folder.to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_folder_of_a_link_is_that_of_the_file_it_leads_to() {
        let folder = tempfile::tempdir().unwrap();
        let here = folder.path().canonicalize().unwrap();
        let there = folder.path().join("there");
        std::fs::create_dir(&there).unwrap();
        std::fs::write(there.join("disk"), "").unwrap();
        std::os::unix::fs::symlink(there.join("disk"), here.join("link")).unwrap();
        assert_eq!(folder_of(&here.join("link")), here.join("there"));
        assert_eq!(folder_of(&here.join("missing")), here);
        assert_eq!(folder_of(Path::new("missing")), Path::new("."));
    }

    #[test]
    fn only_a_table_needs_more_than_what_is_open() {
        let Sandbox { needs } = Sandbox::default().with_state(Path::new("/s")).with_control(Path::new("/c/x.sock"));
        assert!(!needs.more && needs.write.is_empty());
        assert_eq!((needs.keep, needs.clear), (vec!["/s".into()], vec!["/c".into()]));
        let exports = ["/nonexistent/a", "/nonexistent/b", "/dev/null"].map(Path::new);
        let Sandbox { needs } = Sandbox::default().with_table(Path::new("/nonexistent/table"), exports);
        assert!(needs.more);
        assert_eq!(needs.write, ["/dev", "/nonexistent"].map(PathBuf::from));
    }
}
