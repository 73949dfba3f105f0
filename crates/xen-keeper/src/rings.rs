//! Finds out whether a guest's requests wait at a suspended volume. device-mapper queues them before Linux counts them, so
//! only the guest's ring shows them, the shared memory in which it hands its requests to the host. A ring is read only while
//! its volume is suspended.

use std::collections::BTreeMap;
use std::fs::File;
use std::thread::{self, JoinHandle};
use std::time::{Duration, Instant};

use anyhow::Context as _;
use nines_cli::log;
use nines_sys::gntdev;
use xen_host::blkfront::frontend::Frontend;

/// A guest can connect a disk at any time, and then has new rings.
const LOOKUP_INTERVAL: Duration = Duration::from_secs(5);

/// The rings of the domains that have a suspended volume, by xl's id.
#[derive(Debug, Default)]
pub struct Rings(BTreeMap<u32, Guest>);

#[derive(Debug, Default)]
struct Guest {
    /// The result of the last lookup.
    found: Option<anyhow::Result<Found>>,
    /// A lookup has its own thread, because xenstored may hang.
    lookup: Option<JoinHandle<anyhow::Result<Found>>>,
    last_lookup: Option<Instant>,
}

#[derive(Debug)]
struct Found {
    gntdev: File,
    disks: Vec<Frontend>,
}

impl Rings {
    /// Whether the disk with the number `device` has unanswered requests. False while its rings are not known yet.
    pub fn has_requests(&mut self, id: u32, device: u32) -> bool {
        let guest = self.0.entry(id).or_default();
        guest.refresh(id);
        let Some(Ok(found)) = &guest.found else { return false };
        found.disks.iter().any(|disk| disk.device == device && disk.has_unanswered(&found.gntdev, id))
    }

    pub fn retain(&mut self, has_suspended_volume: impl Fn(u32) -> bool) {
        self.0.retain(|id, _| has_suspended_volume(*id));
    }
}

impl Guest {
    fn refresh(&mut self, id: u32) {
        let finished = self.lookup.take_if(|thread| thread.is_finished());
        if let Some(Ok(found)) = finished.map(JoinHandle::join) {
            let has_failed_before = matches!(self.found, Some(Err(_)));
            if let Err(error) = &found
                && !has_failed_before
            {
                log(format_args!("domain {id}: cannot see whether it waits for its suspended volume: {error:#}"));
            }
            self.found = Some(found);
        }
        if self.lookup.is_none() && self.last_lookup.is_none_or(|last| last.elapsed() >= LOOKUP_INTERVAL) {
            self.last_lookup = Some(Instant::now());
            self.lookup = thread::Builder::new().spawn(move || look_up(id)).ok();
        }
    }
}

fn look_up(id: u32) -> anyhow::Result<Found> {
    let gntdev = File::open(gntdev::DEVICE).context(gntdev::DEVICE)?;
    Ok(Found { gntdev, disks: Frontend::all(id)? })
}
