//! Reads which disks this host exports to the cluster.
//!
//! A scan normally skips logical volumes, so that it never sees the groups that guests keep on their disks. But a
//! logical volume that this host exports is a disk of the cluster, and has to be scanned.

use std::path::{Path, PathBuf};

const TABLE: &str = "/etc/cluster/exports";

/// The paths of the exported disks. Empty if the table cannot be read; the program that exports them reports that
/// error.
pub fn paths() -> Vec<PathBuf> {
    paths_in(&cluster_conf::file::read(Path::new(TABLE)).unwrap_or_default())
}

/// A line ends with a shelf, a slot, the NICs and the path.
fn paths_in(table: &str) -> Vec<PathBuf> {
    let path = |line| match nines_cli::words::<&str>(line).ok()?[..] {
        [.., _, _, _, path] => Some(path.into()),
        _ => None,
    };
    table.lines().filter_map(path).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_wrong_line_or_a_comment_hides_no_other_disk() {
        let table = "# 0 1 eth1 /dev/old\r\n0 1 eth1 /dev/a # by cluster-setup\r\n\"\n/dev/x\n-m 2:0:0:0:0:1 1 1 eth1 \"/dev/b c\"";
        assert_eq!(paths_in(table), ["/dev/a", "/dev/b c"].map(PathBuf::from));
    }
}
