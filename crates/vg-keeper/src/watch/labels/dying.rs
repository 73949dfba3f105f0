//! Tries the disks that all others leave alone: see [`replica::dying`].

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::thread::{self, JoinHandle};
use std::time::Instant;

use lvm2_format::identity::START;
use nines_cli::log;
use nines_sys::blk::Disk;
use replica::dying;

/// A thread for each such disk.
#[derive(Debug, Default)]
pub struct Probes(BTreeMap<PathBuf, JoinHandle<()>>);

impl Probes {
    pub fn renew(&mut self) {
        self.0.retain(|_, probe| !probe.is_finished());
        for device in dying::renew() {
            if !self.0.contains_key(&device) {
                let own = device.clone();
                let probe = thread::Builder::new().name("dying".into()).spawn(move || probe(&own));
                self.0.extend(probe.ok().map(|probe| (device, probe)));
            }
        }
    }
}

fn probe(device: &Path) {
    let fails_slowly = || {
        let began = Instant::now();
        Disk::open_killable(device).and_then(|disk| disk.read(0, START)).is_err() && began.elapsed() >= dying::LONG
    };
    if fails_slowly() {
        log(format_args!(
            "{}: each read fails slowly, so commands treat this disk as missing without reading it",
            device.display()
        ));
        while fails_slowly() {}
    }
    dying::forget(device);
}
