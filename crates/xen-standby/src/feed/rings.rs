//! Decides whether the guest could go on from a checkpoint with new disk rings: see [`xen_host::blkfront`].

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

pub struct Rings {
    row: Row,
    gntdev: File,
    disks: Vec<(Frontend, Requests)>,
}

impl Rings {
    pub fn of(row: &Row, disks: &[Frontend]) -> anyhow::Result<Self> {
        let disks = disks.iter().map(|disk| (disk.clone(), Requests::default())).collect();
        Ok(Self { row: row.clone(), gntdev: File::open(gntdev::DEVICE).context(gntdev::DEVICE)?, disks })
    }

    /// The more often this is called, the more writes are known to have followed the last flush.
    pub fn count(&mut self) {
        for (disk, requests) in &mut self.disks {
            requests.sample(&disk.back_end(self.row.id));
        }
    }

    /// The guest is suspended for checkpoint number `tried` of its epoch.
    pub fn can_resume(&mut self, tried: u32) -> anyhow::Result<bool> {
        let polling = Polling::new(ANSWER_TIMEOUT, POLL_INTERVAL);
        let mut can = true;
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
            can &= pending.into_iter().all(|kind| requests.allow(kind, slots, avoids_reads(self.row.vcpus, tried)));
        }
        Ok(can)
    }
}
