//! Detects I/O stalls of guests: a disk has requests in flight, and completes none for over a second. Requests that a
//! gate or a suspended volume holds count as in flight too. Stalls are kept in memory, because the cluster often has no
//! quorum to record them while they last.

use std::collections::BTreeMap;
use std::os::unix::fs::DirEntryExt;
use std::path::{Path, PathBuf};
use std::sync::mpsc::Sender;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;
use std::{fs, thread};

use nines_proto::records::outages::{LISTED, Stall, Why};
use xen_host::load::device_behind;

use crate::news::{News, tell};
use crate::rings::Rings;

/// How often the disks' statistics are read.
const SAMPLE_INTERVAL: Duration = Duration::from_millis(500);
/// A disk counts as stalled after this many further samples without progress.
const STALLED_SAMPLES: u32 = 2;

/// The stalls of this host's guests.
#[derive(Debug, Clone, Default)]
pub struct Stalls(Arc<Mutex<Guests>>);

impl Stalls {
    /// Watches the disks from now on, and reports when a stall or a seal begins or ends. cluster-join fills the file `seal`
    /// while this host is sealed, which means that its network traffic is blocked.
    pub fn watch(&self, seal: PathBuf, news: Sender<News>) {
        let guests = self.0.clone();
        thread::spawn(move || {
            let mut devices = Devices::default();
            let mut rings = Rings::default();
            loop {
                let mut disks = devices.read(Path::new("/sys"));
                count_queued(&mut disks, |disk| rings.has_requests(disk.domain, disk.number));
                rings.retain(|id| disks.iter().any(|disk| disk.domain == id && disk.is_suspended));

                let is_sealed = fs::metadata(&seal).is_ok_and(|file| file.len() > 0);
                let mut guests = guests.lock().unwrap_or_else(PoisonError::into_inner);
                let was_sealed = guests.is_sealed;
                guests.is_sealed = is_sealed;
                let has_changed = guests.sample(nines_cli::now(), &disks);
                if has_changed || is_sealed != was_sealed {
                    tell(&news);
                }
                drop(guests);
                thread::sleep(SAMPLE_INTERVAL);
            }
        });
    }

    pub fn is_sealed(&self) -> bool {
        self.0.lock().unwrap_or_else(PoisonError::into_inner).is_sealed
    }

    /// The last stalls of the domain with this id.
    pub fn of(&self, id: u32) -> Vec<Stall> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner).stalls.get(&id).cloned().unwrap_or_default()
    }
}

#[derive(Debug)]
struct Disk {
    folder: PathBuf,
    /// xl's id of the domain.
    domain: u32,
    /// The disk's number in xenstore.
    number: u32,
    /// The volume is suspended, and has finished the requests from before.
    is_suspended: bool,
    /// The sum of the kernel's counters of reads, writes and discards.
    counted: u64,
    /// The number of requests in flight.
    under_way: u64,
}

/// A disk that has had requests in flight at each sample since the time `since`, and has completed none.
#[derive(Debug, Clone, Copy)]
struct Busy {
    counted: u64,
    under_way: u64,
    since: u64,
    samples: u32,
}

impl Busy {
    /// Whether the disk has completed no request since the last sample. Some kernels count a request to a volume when
    /// it ends, others when it begins, so both cases are checked.
    fn is_stuck(&self, disk: &Disk) -> bool {
        let Some(newly_begun) = disk.under_way.checked_sub(self.under_way) else { return false };
        let newly_counted = disk.counted.wrapping_sub(self.counted);
        newly_counted == 0 || newly_counted == newly_begun
    }
}

#[derive(Debug, Default)]
struct Guests {
    is_sealed: bool,
    busy: BTreeMap<PathBuf, Busy>,
    stalls: BTreeMap<u32, Vec<Stall>>,
}

impl Guests {
    /// Returns whether a stall has begun or ended. `time` is in seconds since 1970.
    fn sample(&mut self, time: u64, disks: &[Disk]) -> bool {
        let former = std::mem::take(&mut self.busy);
        let mut waiting = BTreeMap::new();
        for disk in disks.iter().filter(|disk| disk.under_way > 0) {
            let new = Busy { counted: disk.counted, under_way: disk.under_way, since: time, samples: 0 };
            let busy = match former.get(&disk.folder) {
                Some(busy) if busy.is_stuck(disk) => {
                    Busy { samples: busy.samples.saturating_add(1), since: busy.since, ..new }
                }
                _ => new,
            };
            self.busy.insert(disk.folder.clone(), busy);
            if busy.samples >= STALLED_SAMPLES {
                waiting.insert(disk.domain, busy.since);
                self.stalls.entry(disk.domain).or_default();
            }
        }

        self.stalls.retain(|domain, _| disks.iter().any(|disk| disk.domain == *domain));
        let mut has_changed = false;
        for (domain, stalls) in &mut self.stalls {
            has_changed |= update(stalls, time, waiting.get(domain).copied(), Why::Storage);
        }
        has_changed
    }
}

/// Opens or closes the last of `stalls`, and returns whether it did. `since` is `None` if the guest works at `time`.
pub fn update(stalls: &mut Vec<Stall>, time: u64, since: Option<u64>, why: Why) -> bool {
    // After the clock was set back, drop the stalls that now lie in the future, or they would be counted twice.
    stalls.retain(|stall| stall.until.unwrap_or(stall.from) <= time);
    let open_stall = stalls.last_mut().filter(|stall| stall.until.is_none());
    match (open_stall, since) {
        (Some(open), None) => open.until = Some(time),
        (None, Some(since)) => stalls.push(Stall { from: time.min(since), until: None, why }),
        _ => return false,
    }
    stalls.drain(..stalls.len().saturating_sub(LISTED));
    true
}

/// Counts the requests that wait at a suspended volume as one request in flight.
fn count_queued(disks: &mut [Disk], mut has_requests: impl FnMut(&Disk) -> bool) {
    for disk in disks.iter_mut().filter(|disk| disk.is_suspended) {
        disk.under_way = has_requests(disk).into();
    }
}

/// The folder of the block device behind each back end, by the inode of the back end's entry. A back end never changes its
/// device, and looking that up at each sample would double the cost.
#[derive(Debug, Default)]
struct Devices(BTreeMap<u64, PathBuf>);

impl Devices {
    /// The disks that Linux's xen-blkback serves. It has a folder `vbd-ID-DISK` for each one.
    fn read(&mut self, sys: &Path) -> Vec<Disk> {
        let mut known = std::mem::take(&mut self.0);
        let read = |entry: fs::DirEntry| {
            let folder = entry.path();
            let (domain, number) = folder.file_name()?.to_str()?.strip_prefix("vbd-")?.split_once('-')?;
            let domain = domain.parse().ok()?;
            let number = number.parse().ok()?;
            let look_up = || Some(sys.join("dev/block").join(device_behind(&folder)?));
            let device = known.remove(&entry.ino()).or_else(look_up)?;
            let stat = fs::read_to_string(device.join("stat")).ok()?;
            let fields: Vec<u64> = stat.split_whitespace().map_while(|field| field.parse().ok()).collect();
            // Fields 0, 4 and 11 count reads, writes and discards; 8 is in flight (Linux, Documentation/block/stat.rst).
            let counted = [0, 4, 11].iter().filter_map(|at| fields.get(*at)).sum();
            let under_way = *fields.get(8)?;
            let is_suspended = under_way == 0 && fs::read(device.join("dm/suspended")).is_ok_and(|flag| flag == b"1\n");
            self.0.insert(entry.ino(), device);
            Some(Disk { folder, domain, number, is_suspended, counted, under_way })
        };
        fs::read_dir(sys.join("bus/xen-backend/devices")).into_iter().flatten().flatten().filter_map(read).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn write(folder: &Path, file: &str, text: &str) {
        fs::create_dir_all(folder).unwrap();
        fs::write(folder.join(file), text).unwrap();
    }

    #[test]
    fn a_suspended_volume_stalls_only_a_guest_whose_ring_has_requests() {
        let sys = tempfile::tempdir().unwrap();
        let volume = sys.path().join("dev/block/254:26");
        write(&sys.path().join("bus/xen-backend/devices/vbd-7-51712"), "physical_device", "fe:1a\n");
        write(&volume, "stat", " 5 0 40 3 20 0 8 9 0 9 9 0 0 0 0 0 0\n");
        let mut guests = Guests::default();
        let mut devices = Devices::default();
        // At first the disk limit holds the requests, and then the guest is calm.
        for (times, suspended, has_requests) in
            [(0..9, 0, true), (9..20, 1, false), (20..30, 1, true), (30..32, 0, true)]
        {
            write(&volume.join("dm"), "suspended", &format!("{suspended}\n"));
            for time in times {
                let mut disks = devices.read(sys.path());
                count_queued(&mut disks, |disk| (disk.domain, disk.number) == (7, 51712) && has_requests);
                guests.sample(time, &disks);
            }
        }
        assert_eq!(guests.stalls[&7], [Stall { from: 20, until: Some(30), why: Why::Storage }]);
    }

    #[test]
    fn a_guest_waits_while_a_disk_has_requests_and_finishes_none() {
        let sys = tempfile::tempdir().unwrap();
        let write = |folder, file, text: &str| write(&sys.path().join(folder), file, text);
        write("bus/xen-backend/devices/vbd-7-51712", "physical_device", "fe:1a\n");
        let mut guests = Guests::default();
        let mut devices = Devices::default();
        let mut look = |time, writes: u64, under_way: u64| {
            write("dev/block/254:26", "stat", &format!(" 5 0 40 3 {writes} 0 8 9 {under_way} 9 9 0 0 0 0 0 0\n"));
            guests.sample(time, &devices.read(sys.path()))
        };
        assert!(!(0..5).any(|time| look(time, 0, 0)), "the disk is idle");
        assert!(!(5..10).any(|time| look(time, time, 4)), "the disk works");
        assert_eq!([10, 10, 11, 11].map(|time| look(time, 20, 1)), [false, false, true, false]);
        assert!(!look(12, 20, 3) && !look(13, 22, 5), "more requests arrive");
        assert!(look(18, 30, 1));
        assert_eq!(guests.stalls[&7], [Stall { from: 10, until: Some(18), why: Why::Storage }]);
    }
}
