//! What debugfs, xfs_db, xfs_logprint and partx print of a guest's disks, and the argument of `--extract`.
#![no_main]

use guest_files::Request;
use guest_files::output::{compact_time, debugfs, partx, xfs};
use libfuzzer_sys::fuzz_target;

fuzz_target!(|bytes: &[u8]| {
    let text = String::from_utf8_lossy(bytes);

    let _ = Request::parse(bytes).map(|request| request.label());
    let _ = compact_time(&text);
    let _ = partx::partitions(&text);

    let _ = debugfs::flags(&text);
    if let Some(inode) = debugfs::inode(&text) {
        let size = usize::try_from(inode.size).unwrap_or(usize::MAX);
        assert!(debugfs::short_link_target(bytes, size).is_none_or(|target| target.len() == size));
    }
    for entry in debugfs::entries(bytes).unwrap_or_default() {
        assert!(entry.inode != 0 && !entry.name.contains(&b'/'));
    }

    let _ = xfs::inode(1, &text);
    let _ = xfs::entries(bytes);
    let _ = xfs::logged_inodes(bytes);
    for size in [4096, u64::MAX] {
        let _ = xfs::extents(&text, xfs::Geometry { block_size: size, blocks_per_group: size });
    }
});
