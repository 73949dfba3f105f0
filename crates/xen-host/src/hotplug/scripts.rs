//! Tells whether a hotplug script is still the one whose work we know. An administrator may have changed it, for example to
//! filter packets, and the script of a later Xen may do more.

use std::fs;
use std::path::{Path, PathBuf};

pub const FOLDER: &str = "/etc/xen/scripts";
/// What both scripts include, apart from the list of paths that each build of Xen writes.
const COMMON_FILES: [&str; 4] = ["xen-hotplug-common.sh", "xen-script-common.sh", "logging.sh", "locking.sh"];

/// A script as Debian 12 and 13 install it.
#[derive(Debug)]
pub struct Stock {
    name: &'static str,
    /// What it includes besides [`COMMON_FILES`].
    includes: &'static [&'static str],
    /// The CRC-32 of all its files, one after the other.
    checksum: u32,
}

pub const BLOCK: Stock = Stock { name: "block", includes: &["block-common.sh"], checksum: 0x8878_a6e2 };
pub const VIF_BRIDGE: Stock =
    Stock { name: "vif-bridge", includes: &["vif-common.sh", "xen-network-common.sh"], checksum: 0x89db_edd2 };

impl Stock {
    pub fn path(&self) -> PathBuf {
        Path::new(FOLDER).join(self.name)
    }

    pub fn is_unchanged(&self, folder: &Path) -> bool {
        let mut hasher = crc32fast::Hasher::new();
        for name in self.files() {
            let Ok(text) = fs::read(folder.join(name)) else { return false };
            hasher.update(&text);
        }
        hasher.finalize() == self.checksum
    }

    fn files(&self) -> Vec<&str> {
        [&[self.name], self.includes, &COMMON_FILES].concat()
    }
}

/// Whether `vif-bridge` would run hooks of the administrator.
pub fn has_nic_hooks(folder: &Path) -> bool {
    let mut files = fs::read_dir(folder.join("vif-post.d")).into_iter().flatten().flatten();
    files.any(|file| file.path().extension().is_some_and(|extension| extension == "hook"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_change_of_any_file_of_a_script_is_noticed() {
        let folder = tempfile::tempdir().unwrap();
        let write = |name: &str, text: &str| fs::write(folder.path().join(name), text).unwrap();
        let stock = Stock { checksum: crc32fast::hash(VIF_BRIDGE.files().concat().as_bytes()), ..VIF_BRIDGE };
        for name in stock.files() {
            assert!(!stock.is_unchanged(folder.path()), "{name} is missing");
            write(name, name);
        }
        assert!(stock.is_unchanged(folder.path()));
        for name in stock.files() {
            write(name, "edited");
            assert!(!stock.is_unchanged(folder.path()), "{name}");
            write(name, name);
        }
    }

    #[test]
    fn only_a_file_that_the_script_would_run_is_a_hook() {
        let folder = tempfile::tempdir().unwrap();
        let hooks = folder.path().join("vif-post.d");
        assert!(!has_nic_hooks(folder.path()));
        fs::create_dir(&hooks).unwrap();
        fs::write(hooks.join("filter.hook.old"), "").unwrap();
        assert!(!has_nic_hooks(folder.path()));
        fs::write(hooks.join("filter.hook"), "").unwrap();
        assert!(has_nic_hooks(folder.path()));
    }
}
