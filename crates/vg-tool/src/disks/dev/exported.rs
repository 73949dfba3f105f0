//! The disks that this host exports to the cluster. Only these logical volumes are searched for a group, so the groups
//! that guests keep on their disks are never seen.

use std::path::{Path, PathBuf};

const TABLE: &str = "/etc/cluster/exports";

/// A table that cannot be read names no disk: its exporter says why.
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
