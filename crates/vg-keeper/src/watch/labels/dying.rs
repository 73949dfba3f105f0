//! Tests whether a dying disk has recovered. A disk counts as dying when a read of its label takes long and then fails.
//! All other programs skip such a disk (see [`replica::dying`]), so vg-keeper keeps reading it, and removes the mark
//! when the reads no longer fail slowly.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::path::{Path, PathBuf};
use std::thread::{self, JoinHandle};
use std::time::Instant;

use lvm2_format::identity::START;
use nines_cli::log;
use nines_sys::blk::Disk;
use replica::dying;

/// The thread that tests each dying disk, by the disk's path.
#[derive(Debug, Default)]
pub struct Probes(BTreeMap<PathBuf, JoinHandle<()>>);

impl Probes {
    /// Keeps the marks of the dying disks from expiring, and starts a thread for each disk that has none.
    pub fn renew(&mut self) {
        self.0.retain(|_, probe| !probe.is_finished());
        for device in dying::renew() {
            let Entry::Vacant(entry) = self.0.entry(device.clone()) else { continue };
            if let Ok(thread) = thread::Builder::new().name("dying".into()).spawn(move || probe(&device)) {
                entry.insert(thread);
            }
        }
    }
}

fn probe(device: &Path) {
    if fails_slowly(device) {
        log(format_args!(
            "{}: each read fails slowly, so commands treat this disk as missing without reading it",
            device.display()
        ));
        while fails_slowly(device) {}
    }
    dying::forget(device);
}

/// Reads the disk's label once. Returns whether that has taken long and has failed.
fn fails_slowly(device: &Path) -> bool {
    let began = Instant::now();
    let read = Disk::open_killable(device).and_then(|disk| disk.read(0, START));
    read.is_err() && began.elapsed() >= dying::SLOW_FAILURE_THRESHOLD
}
