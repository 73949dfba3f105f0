//! Decides whether a suspended guest can safely resume with new disk rings, as it must after a migration or restore.

use std::fs::{self, File};
use std::path::Path;
use std::sync::mpsc::{self, RecvTimeoutError, Sender};
use std::thread::{self, JoinHandle};
use std::time::Duration;

use anyhow::{Context, anyhow};
use nines_cli::log;
use nines_sys::gntdev;

use super::frontend::Frontend;
use super::queues::Queues;
use super::ring::Pending;

/// How often one command suspends a guest before it gives up.
pub const TRIES: u32 = 8;
/// How often the back ends' request counters are polled. The kernel does not report when they change.
const LOOK: Duration = Duration::from_millis(100);
/// A write that belongs to a flush follows that flush at once. So after this many full rings of writes without a flush,
/// the writes in flight are plain writes. Without this rule a guest that copies a large file could never migrate.
pub const RINGFULS: u64 = 4;

/// The error message after the last try has failed.
pub const MID_FLUSH: &str = "each time it was suspended in the middle of a flush, from which Linux cannot resume safely; try \
                             again when it writes less";

/// Logs that attempt number `tried` was cancelled, and that another attempt follows.
pub fn tell_retry(name: &str, tried: u32) {
    log(format_args!("{name}: was suspended in the middle of a flush, and runs on; try {} of {TRIES}", tried + 1));
}

/// Watches the request counters of a guest's disks until the guest is suspended.
#[derive(Debug)]
pub struct Watch {
    id: u32,
    disks: Vec<Frontend>,
    /// `None` for a guest without disks.
    counter: Option<Counter>,
}

#[derive(Debug)]
struct Counter {
    gntdev: File,
    /// Dropping this sender ends the thread.
    stop: Sender<()>,
    thread: JoinHandle<Vec<Requests>>,
}

impl Watch {
    /// Begins to watch the running guest with this id.
    pub fn begin(id: u32) -> anyhow::Result<Self> {
        let disks = Frontend::all(id)?;
        if disks.is_empty() {
            return Ok(Self { id, disks, counter: None });
        }
        let gntdev =
            File::open(gntdev::DEVICE).with_context(|| format!("{} (modprobe xen-gntdev?)", gntdev::DEVICE))?;
        let folders: Vec<_> = disks.iter().map(|disk| disk.back_end(id).join("statistics")).collect();
        let (stop, stopped) = mpsc::channel();
        let thread = thread::Builder::new().name("requests".into()).spawn(move || {
            let mut disks = vec![Requests::default(); folders.len()];
            let mut look = || disks.iter_mut().zip(&folders).for_each(|(disk, folder)| disk.note(counters(folder)));
            look();
            while stopped.recv_timeout(LOOK) == Err(RecvTimeoutError::Timeout) {
                look();
            }
            look();
            disks
        })?;
        Ok(Self { id, disks, counter: Some(Counter { gntdev, stop, thread }) })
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
        let requests = thread.join().map_err(|_| anyhow!("its requests were not counted"))?;
        for (disk, requests) in self.disks.iter().zip(requests) {
            let (pending, slots) = disk.pending(&gntdev, self.id)?;
            if !requests.allow(pending, slots) {
                return Ok(false);
            }
        }
        Ok(true)
    }
}

/// The back end's counts of writes and flushes. Writes are read first, so a flush between the reads is not missed.
fn counters(folder: &Path) -> Option<(u64, u64)> {
    let read = |name: &str| fs::read_to_string(folder.join(name)).ok()?.trim().parse().ok();
    Some((read("wr_req")?, read("f_req")?))
}

#[derive(Debug, Clone, Copy, Default)]
struct Requests {
    /// The counts of writes and flushes at the last sample.
    last: Option<(u64, u64)>,
    /// At least this many writes have followed the last flush.
    since_flush: u64,
}

impl Requests {
    fn note(&mut self, now: Option<(u64, u64)>) {
        self.since_flush = match self.last.zip(now) {
            Some((last, now)) if last.1 == now.1 => self.since_flush + now.0.saturating_sub(last.0),
            _ => 0,
        };
        self.last = now;
    }

    /// Whether the guest can resume while `pending` is in flight. `slots` is the number of slots in its rings.
    fn allow(self, pending: Pending, slots: u64) -> bool {
        match pending {
            Pending::Harmless => true,
            Pending::Write => self.since_flush >= RINGFULS * slots,
            Pending::Flush => false,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn after(looks: &[Option<(u64, u64)>]) -> Requests {
        let mut requests = Requests::default();
        looks.iter().for_each(|look| requests.note(*look));
        requests
    }

    #[test]
    fn a_write_is_plain_only_far_behind_the_last_flush() {
        let allows = |looks: &[Option<(u64, u64)>]| after(looks).allow(Pending::Write, 32);
        assert!(allows(&[Some((1000, 7)), Some((1100, 7)), Some((1128, 7))]));
        assert!(!allows(&[Some((1000, 7)), Some((1127, 7))]));
        // The flush may have come after the writes of the last interval, or just before the first look.
        assert!(!allows(&[Some((1000, 7)), Some((5000, 7)), Some((9000, 8))]));
        assert!(!allows(&[Some((9000, 8))]));
        assert!(!allows(&[Some((1000, 7)), None, Some((9000, 7))]));
    }

    #[test]
    fn a_flush_under_way_is_never_safe_and_an_idle_disk_always() {
        assert!(!after(&[Some((0, 7)), Some((9000, 7))]).allow(Pending::Flush, 32));
        assert!(after(&[None]).allow(Pending::Harmless, 32));
    }
}
