//! Decides whether a suspended guest can safely resume with new disk rings, as it must after a migration or restore.

use std::fs::File;
use std::path::PathBuf;
use std::sync::mpsc::{self, Receiver, RecvTimeoutError, Sender};
use std::thread::{self, JoinHandle};
use std::time::Duration;

use anyhow::{Context, anyhow};
use nines_cli::log;
use nines_sys::gntdev;

use super::frontend::Frontend;
use super::queues::Queues;
use super::requests::{Requests, avoids_reads};
use crate::domain::Domain;
use crate::row::Row;

/// How often one command suspends a guest before it gives up.
pub const TRIES: u32 = 8;
/// How often the back ends' request counters are polled. The kernel does not report when they change.
const SAMPLE_INTERVAL: Duration = Duration::from_millis(100);

/// The error message after the last try has failed.
pub const MID_FLUSH: &str = "each time, the guest was suspended in the middle of a flush, from which Linux cannot \
    resume safely; try again when it writes less. If it is not Linux, see guest_os in xen-domain.cfg(5)";

/// Logs that attempt number `tried` was cancelled, and that another attempt follows.
pub fn log_retry(name: &str, tried: u32) {
    log(format_args!(
        "{name}: was suspended during a read or in the middle of a flush, and runs on; starting try {} of {TRIES}",
        tried + 1
    ));
}

/// Watches the request counters of a guest's disks until the guest is suspended.
#[derive(Debug)]
pub struct Watch {
    id: u32,
    disks: Vec<Frontend>,
    /// A read in flight also cancels this try.
    avoids_reads: bool,
    /// `None` for a guest that has no disks, or is not Linux.
    counter: Option<Counter>,
}

/// The thread that samples the counters.
#[derive(Debug)]
struct Counter {
    gntdev: File,
    /// Dropping this sender ends the thread.
    stop: Sender<()>,
    thread: JoinHandle<Vec<Requests>>,
}

impl Watch {
    /// Begins to watch a running guest, for try number `tried`.
    pub fn begin(domain: &Domain, row: &Row, tried: u32) -> anyhow::Result<Self> {
        let id = row.id;
        let avoids_reads = avoids_reads(row.vcpus, tried);
        let disks = Frontend::all(id)?;
        if disks.is_empty() || !domain.may_be_linux() {
            return Ok(Self { id, disks, avoids_reads, counter: None });
        }
        let gntdev = File::open(gntdev::DEVICE)
            .with_context(|| format!("cannot open {} (modprobe xen-gntdev?)", gntdev::DEVICE))?;
        let folders: Vec<_> = disks.iter().map(|disk| disk.back_end(id)).collect();
        let (stop, stopped) = mpsc::channel();
        let thread =
            thread::Builder::new().name("requests".into()).spawn(move || count_requests(&folders, &stopped))?;
        Ok(Self { id, disks, avoids_reads, counter: Some(Counter { gntdev, stop, thread }) })
    }

    pub fn queues(&self) -> Queues {
        Frontend::queues(&self.disks)
    }

    /// Whether the suspended guest can safely resume with new rings. Its disks must have been drained before this call.
    pub fn can_resume(self) -> anyhow::Result<bool> {
        // A booting guest may have connected more disks since `begin`. Their state is known only at the next try.
        if Frontend::all(self.id)? != self.disks {
            return Ok(false);
        }
        let Some(Counter { gntdev, stop, thread }) = self.counter else { return Ok(true) };
        drop(stop);
        let requests = thread.join().map_err(|_| anyhow!("cannot count the guest's disk requests"))?;
        for (disk, requests) in self.disks.iter().zip(requests) {
            let (pending, slots) = disk.pending(&gntdev, self.id)?;
            if !pending.into_iter().all(|kind| requests.allow(kind, slots, self.avoids_reads)) {
                return Ok(false);
            }
        }
        Ok(true)
    }
}

/// Samples the back ends in these folders until the sender of `stopped` is dropped, and once more then.
fn count_requests(folders: &[PathBuf], stopped: &Receiver<()>) -> Vec<Requests> {
    let mut disks = vec![Requests::default(); folders.len()];
    let mut is_last = false;
    loop {
        for (disk, folder) in disks.iter_mut().zip(folders) {
            disk.sample(folder);
        }
        if is_last {
            return disks;
        }
        is_last = stopped.recv_timeout(SAMPLE_INTERVAL) != Err(RecvTimeoutError::Timeout);
    }
}
