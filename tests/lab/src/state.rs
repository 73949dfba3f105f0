//! The files of a lab, and what it remembers between two commands.
//!
//! The directory (`$LAB_DIR`) has the settings, disks and logs. The path of a socket may have only 107 bytes. So the
//! sockets are in a directory with a short path under `/run`, whose name depends on that of the lab's directory.

use std::fs::{self, File};
use std::io::ErrorKind;
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::{DirBuilderExt, symlink};
use std::path::{Path, PathBuf};

use anyhow::{Context, Result, bail};
use blake2::{Blake2s256, Digest};
use nines_cli::No;
use nix::fcntl::{Flock, FlockArg};
use serde::{Deserialize, Serialize};

/// The directory that contains the sockets of all labs.
const RUN: &str = "/run/nines-lab";

/// How the lab was brought up. `start` needs this to bring a host up in the same way.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Settings {
    pub xen: bool,
    pub nodes: u8,
    /// Megabytes of memory of each host.
    pub mem: u32,
    /// The size of each data disk, in bytes.
    pub disks: Vec<u64>,
    /// The folder with an installed system, if the hosts boot one instead of the lab's initramfs.
    pub system: Option<PathBuf>,
    /// The data disks can be given flaws, see [`crate::flaws`].
    pub flaws: bool,
    /// The numbers of the hosts whose flawed disks are NVMe drives. virtio has only one kind of error.
    pub medium_errors: Vec<u8>,
}

/// A lab, whether its hosts are up or not.
#[derive(Debug, Clone)]
pub struct Lab {
    dir: PathBuf,
    id: String,
}

impl Lab {
    /// The lab of `$LAB_DIR`, by default `.lab` at the top of the checkout.
    ///
    /// # Errors
    /// The directory cannot be made.
    pub fn open() -> Result<Self> {
        let dir = std::env::var_os("LAB_DIR")
            .filter(|dir| !dir.is_empty())
            .map_or_else(|| Path::new(env!("CARGO_MANIFEST_DIR")).join("../../.lab"), PathBuf::from);
        fs::create_dir_all(&dir).with_context(|| dir.display().to_string())?;
        let dir = fs::canonicalize(&dir).with_context(|| dir.display().to_string())?;
        let id = hex(&Blake2s256::digest(dir.as_os_str().as_bytes()), 4);
        Ok(Self { dir, id })
    }

    /// Labs whose directory is gone although their sockets are still there. Their hosts may still run.
    ///
    /// # Errors
    /// The directory with the sockets cannot be read.
    pub fn orphans() -> Result<Vec<Self>> {
        let mut orphans = Vec::new();
        let entries = match fs::read_dir(RUN) {
            Err(error) if error.kind() == ErrorKind::NotFound => return Ok(orphans),
            other => other.context(RUN)?,
        };
        for entry in entries {
            let entry = entry.context(RUN)?;
            let Ok(dir) = fs::read_link(entry.path().join("dir")) else { continue };
            if !dir.exists() {
                orphans.push(Self { dir, id: entry.file_name().to_string_lossy().into_owned() });
            }
        }
        Ok(orphans)
    }

    pub fn dir(&self) -> &Path {
        &self.dir
    }

    /// The directory with the sockets.
    pub fn run_dir(&self) -> PathBuf {
        Path::new(RUN).join(&self.id)
    }

    /// Makes the directory for the sockets. The link `dir` in it leads to the lab's own directory.
    ///
    /// # Errors
    /// The directory cannot be made.
    pub fn make_run_dir(&self) -> Result<()> {
        let dir = self.run_dir();
        let made = fs::DirBuilder::new().recursive(true).mode(0o700).create(&dir);
        made.and_then(|()| symlink(&self.dir, dir.join("dir"))).with_context(|| dir.display().to_string())
    }

    /// The network namespace's name.
    pub fn netns(&self) -> String {
        format!("lab-{}", self.id)
    }

    /// The directory with the files that a host boots from. They stay there when the cache deletes them.
    pub fn boot_dir(&self, node: Node) -> PathBuf {
        self.node_dir(node).join("boot")
    }

    /// The directory with a host's disks and logs.
    pub fn node_dir(&self, node: Node) -> PathBuf {
        self.dir.join(node.to_string())
    }

    /// The directory with a host's sockets.
    pub fn sockets(&self, node: Node) -> PathBuf {
        self.run_dir().join(node.to_string())
    }

    pub fn console_log(&self, node: Node) -> PathBuf {
        self.node_dir(node).join("console.log")
    }

    /// Locks the lab, until the result is dropped. Other commands that change the lab wait for that.
    ///
    /// # Errors
    /// The lock file cannot be opened.
    pub fn lock(&self) -> Result<Flock<File>> {
        let path = self.dir.join("lock");
        let file = File::create(&path).with_context(|| path.display().to_string())?;
        Flock::lock(file, FlockArg::LockExclusive)
            .map_err(|(_, errno)| errno)
            .with_context(|| path.display().to_string())
    }

    /// The settings of a lab that is up.
    ///
    /// # Errors
    /// [`No`]: no lab is up.
    pub fn settings(&self) -> Result<Settings> {
        let path = self.dir.join("state.json");
        let text = match fs::read(&path) {
            Err(error) if error.kind() == ErrorKind::NotFound => {
                return Err(No("no lab is up here".into())).with_context(|| self.dir.display().to_string());
            }
            other => other.with_context(|| path.display().to_string())?,
        };
        serde_json::from_slice(&text).with_context(|| path.display().to_string())
    }

    /// Remembers the settings.
    ///
    /// # Errors
    /// The file cannot be written.
    pub fn remember(&self, settings: &Settings) -> Result<()> {
        let path = self.dir.join("state.json");
        fs::write(&path, serde_json::to_vec(settings)?).with_context(|| path.display().to_string())
    }

    /// Removes everything of this lab except its directory and the lock.
    ///
    /// # Errors
    /// Something cannot be removed.
    pub fn clear(&self) -> Result<()> {
        remove(&self.run_dir())?;
        if !self.dir.exists() {
            return Ok(());
        }
        for entry in fs::read_dir(&self.dir).with_context(|| self.dir.display().to_string())? {
            let path = entry?.path();
            let name = path.file_name().unwrap_or_default().to_string_lossy();
            if name == "state.json" || name.starts_with("node") {
                remove(&path)?;
            }
        }
        Ok(())
    }

    /// Removes the lab's directory, unless somebody has put other files into it.
    pub fn forget(&self) {
        let _ = fs::remove_file(self.dir.join("lock"));
        let _ = fs::remove_dir(&self.dir);
    }
}

fn remove(path: &Path) -> Result<()> {
    let removed = if path.is_dir() { fs::remove_dir_all(path) } else { fs::remove_file(path) };
    match removed {
        Err(error) if error.kind() != ErrorKind::NotFound => Err(error).with_context(|| path.display().to_string()),
        _ => Ok(()),
    }
}

/// The first `bytes` bytes in hexadecimal.
pub fn hex(digest: &[u8], bytes: usize) -> String {
    digest.iter().take(bytes).map(|byte| format!("{byte:02x}")).collect()
}

/// A host's number, 1 to 9.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct Node(u8);

/// The most hosts of a lab. Their numbers must have one digit, because addresses and names contain them.
pub const MAX_NODES: u8 = 9;

impl Node {
    /// The hosts of a lab that has `count` of them.
    pub fn all(count: u8) -> impl Iterator<Item = Self> {
        (1..=count).map(Self)
    }

    pub fn number(self) -> u8 {
        self.0
    }

    /// Returns the settings of the lab if it is up and has this host.
    ///
    /// # Errors
    /// [`No`]: the lab is not up. Another error: it has no such host.
    pub fn of(self, lab: &Lab) -> Result<Settings> {
        let settings = lab.settings()?;
        if self.0 > settings.nodes {
            bail!("{self}: this lab has {} hosts", settings.nodes);
        }
        Ok(settings)
    }
}

impl std::fmt::Display for Node {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "node{}", self.0)
    }
}

impl std::str::FromStr for Node {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        match text.strip_prefix("node").unwrap_or(text).parse() {
            Ok(number @ 1..=MAX_NODES) => Ok(Self(number)),
            _ => Err(format!("a host is node1 to node{MAX_NODES}")),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn hosts_have_names_and_numbers() {
        assert_eq!("node2".parse(), Ok(Node(2)));
        assert_eq!("9".parse(), Ok(Node(9)));
        for bad in ["node0", "node10", "node", "", "xen1", "-1"] {
            assert!(bad.parse::<Node>().is_err(), "{bad}");
        }
        assert_eq!(Node(3).to_string(), "node3");
    }
}
