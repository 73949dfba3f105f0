//! Decides whether a twin could resume from a checkpoint without harm to its disks.
//!
//! A guest passes its disk requests through **rings** in shared memory. A twin gets new rings, and Linux's driver then
//! mishandles some requests that were in flight: see [`xen_host::blkfront`]. So this file looks into the rings of the
//! suspended guest.

use std::fs::File;
use std::time::Duration;

use anyhow::Context;
use nines_sys::gntdev;
use nines_sys::poll::Polling;
use xen_host::blkfront::frontend::Frontend;
use xen_host::blkfront::requests::{Requests, avoids_reads};
use xen_host::blkfront::ring::Pending;
use xen_host::row::Row;

/// How long the back ends may take for what the guest has sent before its suspension.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(1);
/// An answer in a ring sends no event.
const POLL_INTERVAL: Duration = Duration::from_millis(5);

/// The disk rings of one guest.
pub struct Rings {
    /// The guest's line in `xl list`.
    row: Row,
    /// Xen's grant device, which maps the guest's rings into this process.
    gntdev: File,
    /// Each disk, with its counts of writes and flushes.
    disks: Vec<(Frontend, Requests)>,
}

impl Rings {
    pub fn of(row: &Row, disks: &[Frontend]) -> anyhow::Result<Self> {
        let disks = disks.iter().map(|disk| (disk.clone(), Requests::default())).collect();
        Ok(Self { row: row.clone(), gntdev: File::open(gntdev::DEVICE).context(gntdev::DEVICE)?, disks })
    }

    /// Samples the disks' counters. The more often this is called, the more writes are known to have followed the last
    /// flush, and only such writes are safe in a checkpoint.
    pub fn count(&mut self) {
        for (disk, requests) in &mut self.disks {
            requests.sample(&disk.back_end(self.row.id));
        }
    }

    /// Whether the requests in the rings are safe. The guest must be suspended, for checkpoint number `tried` of its
    /// epoch.
    pub fn can_resume(&mut self, tried: u32) -> anyhow::Result<bool> {
        let polling = Polling::new(ANSWER_TIMEOUT, POLL_INTERVAL);
        let mut are_all_safe = true;
        for (disk, requests) in &mut self.disks {
            let (pending, slots) = loop {
                let (pending, slots) = disk.pending(&self.gntdev, self.row.id)?;
                if !pending.contains(&Pending::Unanswered) {
                    break (pending, slots);
                }
                if !polling.again() {
                    return Ok(false);
                }
            };
            requests.sample(&disk.back_end(self.row.id));
            requests.note_emptied();
            let must_avoid_reads = avoids_reads(self.row.vcpus, tried);
            are_all_safe &= pending.into_iter().all(|kind| requests.allow(kind, slots, must_avoid_reads));
        }
        Ok(are_all_safe)
    }
}
