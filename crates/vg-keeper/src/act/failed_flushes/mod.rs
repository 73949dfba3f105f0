//! Watches the kernel's log for failed flushes, and records in the cluster which copies may have lost writes.
//!
//! A disk reports only once that it could not write its cache out, to whoever has sent the flush. md ignores that
//! error, and a gate sends the flush again, which then succeeds. So only the kernel's log shows the loss. The lost
//! writes may be those of any volume on the disk, on any host.

mod store;

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::time::{Duration, Instant};
use std::{fs, io, thread};

use anyhow::anyhow;
use nines_cli::{log, now};
use nines_proto::ctl::{Client, ErrorKind};
use nines_proto::records::stalls::{Stall, Stalled, UNFLUSHED};
use nines_sys::blk;
use nines_sys::dm::Control;
use replica::gate::Gate;
use replica::kernel_log::{KernelLog, number};
use replica::lost_cache::{Cost, Pending, Records, held_locks};
use replica::sectors::works_beside;
use transport::Disk;
use transport::folder::{below, entries};
use transport::target::Target;

use crate::cluster::stalls::{Finder, Stalls};
use crate::log_once::LastError;
use crate::watch::failed_requests::{Failure, Request};
use store::Store;

/// The number of the last line of the kernel's log that was read, and then the devices whose failures are not recorded yet.
/// The next vg-keeper goes on there.
const POSITION: &str = "/run/vg-keeper/log-position";
/// For how long `cluster-stat --check` reports a failed flush that has cost only a resync.
const REPORT_PERIOD: Duration = Duration::from_secs(86_400);
/// A report names at most this many volumes, because the size of a key is limited.
const MAX_REPORTED_VOLUMES: usize = 20;
const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// Time between two reads of the cluster's locks. A volume counts as in use for this long after its release.
const LOCKS_INTERVAL: Duration = Duration::from_secs(2);
/// Time between two reads of a dead disk. Each takes lines of the kernel's log, of which there are ten in five seconds.
const DEAD_DISK_RETRY_DELAY: Duration = Duration::from_secs(10);
const TARGET_TIMEOUT: Duration = Duration::from_secs(3);

/// Starts the thread, which ends with the process. It sets the returned flag when it has changed a record.
///
/// # Errors
/// The system allows no more threads.
pub fn start(socket: Option<PathBuf>, stalls: Stalls) -> io::Result<Arc<AtomicBool>> {
    let has_changed = Arc::<AtomicBool>::default();
    let mut flushes = Flushes {
        socket,
        boot: fs::read_to_string("/proc/sys/kernel/random/boot_id")?.trim_end().to_owned(),
        log: KernelLog::default(),
        position: None,
        saved_position: String::new(),
        unrecorded: Vec::new(),
        store: Store::open()?,
        locks: BTreeSet::new(),
        locks_read: None,
        has_changed: Arc::clone(&has_changed),
        last_error: LastError::default(),
    };
    thread::Builder::new().name("flushes".into()).spawn(move || flushes.run(&stalls))?;
    Ok(has_changed)
}

/// A failure that is not recorded yet.
struct Unrecorded {
    pending: Pending,
    /// The first attempt has failed, so the records may no longer show which copies were written at the failure.
    is_late: bool,
    /// When the disk was last found dead.
    found_dead: Option<Instant>,
}

impl Unrecorded {
    fn is_due(&self) -> bool {
        self.found_dead.is_none_or(|then| then.elapsed() >= DEAD_DISK_RETRY_DELAY)
    }
}

/// The result of an attempt to record a failure.
enum Attempt {
    Recorded,
    /// The record has to wait until the disk answers again.
    DiskIsDead,
}

/// Whether the device of a failure still exists.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Presence {
    Present,
    Gone,
}

/// The state of the thread.
struct Flushes {
    socket: Option<PathBuf>,
    /// The id of this boot.
    boot: String,
    log: KernelLog,
    /// The number of the last line that was read.
    position: Option<u64>,
    /// What [`POSITION`] has.
    saved_position: String,
    unrecorded: Vec<Unrecorded>,
    store: Store,
    /// The locks that were held before the log was last read, and when they were asked for. A flush may fail at the very end
    /// of a deactivation, and then its volume has no lock any more when the line is read.
    locks: BTreeSet<String>,
    locks_read: Option<Instant>,
    has_changed: Arc<AtomicBool>,
    last_error: LastError,
}

impl Flushes {
    fn run(&mut self, stalls: &Stalls) {
        self.resume();
        loop {
            self.read_log();
            let has_news = self.saved_position.is_empty() || !self.unrecorded.is_empty();
            self.record_all();
            if has_news {
                self.save_position();
            }

            let reports = reports();
            let is_busy = !reports.is_empty() || !self.unrecorded.is_empty();
            stalls.tell(Finder::Flushes, reports);
            if is_busy {
                thread::sleep(POLL_INTERVAL);
            } else {
                self.log.wait(LOCKS_INTERVAL);
            }
        }
    }

    /// Takes over from the former vg-keeper. The first one of a boot skips the lines so far: their devices may be others by now.
    fn resume(&mut self) {
        let stored = self.store.content().iter().cloned();
        self.unrecorded = stored.map(|pending| Unrecorded { pending, is_late: true, found_dead: None }).collect();

        let saved = fs::read_to_string(POSITION).unwrap_or_default();
        let mut words = saved.split(' ');
        self.position = words.next().and_then(|word| word.parse().ok());
        if self.position.is_none() {
            self.position = self.log.rest().last().and_then(|line| number(&line));
        }
        for device in words {
            self.failure_of(device).is_late = true;
        }
        self.saved_position = saved;
    }

    /// The failure of a device in this boot. It is added if there is none yet.
    fn failure_of(&mut self, device: &str) -> &mut Unrecorded {
        let known = self.unrecorded.iter().position(|it| it.pending.device == device && it.pending.boot == self.boot);
        let index = known.unwrap_or(self.unrecorded.len());
        if known.is_none() {
            let pending = Pending { device: device.into(), boot: self.boot.clone(), ..Pending::default() };
            self.unrecorded.push(Unrecorded { pending, is_late: false, found_dead: None });
        }
        &mut self.unrecorded[index]
    }

    /// Notes the failed flushes in the new lines of the kernel's log.
    fn read_log(&mut self) {
        let locks = self.read_locks();
        for line in self.log.news() {
            if number(&line) <= self.position {
                continue;
            }
            self.position = number(&line);
            let Some(Failure { device, request: Request::Flush, passes }) = Failure::parse(&line) else { continue };
            // A remote disk keeps its cache when only the connection fails. Its own host sees its other errors.
            if passes || !is_remote(&device) {
                let held: Vec<_> = self.locks.iter().chain(locks.iter().flatten()).cloned().collect();
                self.failure_of(&device).pending.locks.extend(held);
            }
        }
        if let Some(locks) = locks {
            self.locks = locks;
        }
    }

    /// The names of the locks that are held in the cluster. `None`: it is too early to ask again, or cluster-join does
    /// not answer.
    fn read_locks(&mut self) -> Option<BTreeSet<String>> {
        if self.locks_read.is_some_and(|read| read.elapsed() < LOCKS_INTERVAL) {
            return None;
        }
        self.locks_read = Some(Instant::now());
        let mut client = Client::connect(self.socket.as_deref()).ok()?;
        held_locks(&mut client).ok()
    }

    fn save_position(&mut self) {
        let Some(position) = self.position else { return };
        let of_this_boot = self.unrecorded.iter().filter(|it| it.pending.boot == self.boot);
        let text = of_this_boot.fold(position.to_string(), |text, it| text + " " + &it.pending.device);
        if text != self.saved_position {
            // Without the file, the next vg-keeper misses what happens before its start.
            let _ = create_folder_of(POSITION).and_then(|()| fs::write(POSITION, &text));
            self.saved_position = text;
        }
    }

    /// Stores the failures before it asks the cluster, which takes seconds without quorum.
    fn record_all(&mut self) {
        let (mut due, mut left): (Vec<_>, Vec<_>) = self.unrecorded.drain(..).partition(Unrecorded::is_due);
        let located: Vec<_> = due.iter_mut().map(|failure| locate(&mut failure.pending, &self.boot)).collect();
        self.store.replace(due.iter().chain(&left).map(|failure| failure.pending.clone()).collect());

        let mut errors = Vec::new();
        for (mut failure, presence) in due.into_iter().zip(located) {
            match presence.and_then(|presence| self.record(&mut failure, presence)) {
                Ok(Attempt::Recorded) => continue,
                Ok(Attempt::DiskIsDead) => failure.found_dead = Some(Instant::now()),
                Err(error) => {
                    errors.push(format!("{}: {error:#}", failure.pending.device));
                    failure.is_late = true;
                    failure.found_dead = None;
                }
            }
            left.push(failure);
        }
        self.last_error.report("a failed flush is not recorded yet: ", &errors.join("; "));
        self.store.replace(left.iter().map(|failure| failure.pending.clone()).collect());
        self.unrecorded = left;
    }

    /// Takes the copies on the failed disk out of their mirrors.
    fn record(&self, failure: &mut Unrecorded, presence: Presence) -> anyhow::Result<Attempt> {
        let pending = &mut failure.pending;
        let Some(disk) = pending.disk.clone() else { return Ok(Attempt::Recorded) };
        let mut client = Client::connect(self.socket.as_deref())?;
        let mut records = Records::read(&mut client)?;

        let mut loss = pending.loss();
        loss.written = if let Some(written) = &pending.written {
            // What was in use at first has lost writes, also if it has stopped since.
            written.clone()
        } else {
            pending.locks.extend(held_locks(&mut client)?);
            if failure.is_late {
                records.possibly_written(&loss, &pending.locks)
            } else {
                records.written(&loss, &pending.locks)
            }
        };
        // A dead disk gets no more writes, so most of its legs are dropped with all their bits, and need no full resync.
        if presence == Presence::Present && is_dead_local_disk(&pending.device) {
            pending.written = Some(loss.written);
            return Ok(Attempt::DiskIsDead);
        }

        if presence == Presence::Gone && !loss.exports.is_empty() {
            records.forget_rebuilt(&mut loss);
        }

        loop {
            match records.apply(&mut client, loss.clone(), &disk, now(), |cost| self.log_cost(&disk, &cost)) {
                Ok(()) => return Ok(Attempt::Recorded),
                Err(error) if error.refusal().is_some_and(|refusal| refusal.kind == ErrorKind::Changed) => {
                    records = Records::read(&mut client)?;
                }
                Err(error) => return Err(error.into()),
            }
        }
    }

    fn log_cost(&self, disk: &str, cost: &Cost) {
        let consequence = match cost {
            Cost::Writes(volume) => format!("{volume} may have lost writes"),
            Cost::Resync => {
                self.has_changed.store(true, Relaxed);
                "a copy on this disk is stale, and will be resynced".into()
            }
        };
        log(format_args!("{disk}: has failed to flush its cache: {consequence}"));
    }
}

/// Notes the disk below the failure's device, and what lies on that disk. `boot` is the id of this boot.
fn locate(pending: &mut Pending, boot: &str) -> anyhow::Result<Presence> {
    if pending.boot != boot {
        return Ok(Presence::Gone);
    }
    let folders = below(&Path::new("/dev").join(&pending.device));
    let Some(lowest) = folders.iter().find(|folder| entries(folder.join("slaves")).next().is_none()) else {
        return Ok(Presence::Gone);
    };
    pending.disk = Some(match Disk::of(lowest) {
        Some(remote) => remote.name,
        None => lowest.file_name().unwrap_or_default().to_string_lossy().into(),
    });

    let lies_on_it = |device: &Path| !below(device).is_disjoint(&folders);
    let gates = Control::open().and_then(|control| Gate::all(&control)).unwrap_or_default();
    pending.ids.extend(gates.into_iter().filter(|gate| lies_on_it(&gate.device())).map(|gate| gate.id));
    pending.exports.extend(folders.iter().filter_map(|folder| Some(Disk::of(folder)?.address().to_owned())));
    for target in Target::all().map_err(|why| anyhow!(why))? {
        let (served, _) = target.exports(TARGET_TIMEOUT).map_err(|why| anyhow!(why))?;
        pending.exports.extend(served.into_iter().filter(|it| lies_on_it(Path::new(&it.path))).map(|it| it.export));
    }
    Ok(Presence::Present)
}

fn is_remote(device: &str) -> bool {
    fs::canonicalize(Path::new("/sys/class/block").join(device)).is_ok_and(|folder| Disk::of(&folder).is_some())
}

fn is_dead_local_disk(device: &str) -> bool {
    if device.starts_with("dm-") || is_remote(device) {
        return false;
    }
    let disk = blk::Disk::open_killable(&Path::new("/dev").join(device));
    !disk.is_ok_and(|disk| disk.read(0, 4096).is_ok() || works_beside(&disk, 0))
}

fn create_folder_of(file: &str) -> io::Result<()> {
    Path::new(file).parent().map_or(Ok(()), fs::create_dir_all)
}

/// What [`UNFLUSHED`] has to tell. Each line has a disk, and may go on with volumes that may have lost writes.
fn reports() -> Vec<Stall> {
    let modified = fs::metadata(UNFLUSHED).and_then(|file| file.modified());
    if modified.is_ok_and(|at| at.elapsed().is_ok_and(|age| age > REPORT_PERIOD)) {
        let _ = fs::remove_file(UNFLUSHED);
    }

    let text = fs::read_to_string(UNFLUSHED).unwrap_or_default();
    let mut disks = BTreeMap::<_, BTreeSet<_>>::new();
    for (disk, lost) in text.lines().filter_map(|line| line.split_once(' ')) {
        disks.entry(disk).or_default().extend(lost.split_whitespace());
    }
    disks.into_iter().map(|(disk, lost)| report(disk, &lost)).collect()
}

fn report(disk: &str, lost: &BTreeSet<&str>) -> Stall {
    let mut volumes: Vec<_> = lost.iter().copied().take(MAX_REPORTED_VOLUMES).collect();
    // vg-keeper's log has all volumes.
    if lost.len() > MAX_REPORTED_VOLUMES {
        volumes.push("and more");
    }
    Stall { kind: Stalled::Flush, volume: disk.into(), detail: volumes.join(" ") }
}
