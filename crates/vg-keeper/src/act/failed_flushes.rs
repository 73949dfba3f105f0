//! Failed flushes. A disk says only once that it could not write its cache out, to whoever has flushed. md ignores that, and
//! a gate sends the flush again, which then succeeds. The lost writes may be those of any volume on the disk, on any host.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::time::{Duration, Instant};
use std::{fs, io, thread};

use anyhow::anyhow;
use nines_cli::{log, now};
use nines_proto::ctl::Client;
use nines_proto::records::stalls::{Stall, Stalled, UNFLUSHED};
use nines_sys::blk;
use nines_sys::dm::Control;
use replica::gate::Gate;
use replica::kernel_log::{KernelLog, number};
use replica::lost_cache::{Cost, Loss, Records, Written, held_locks};
use replica::sectors::works_beside;
use transport::Disk;
use transport::folder::below;
use transport::target::Target;

use crate::cluster::stalls::{Finder, Stalls};
use crate::log_once::Trouble;
use crate::watch::failed_requests::{Failure, Request};

/// The number of the last line of the kernel's log that was read, and then the devices whose failures are not recorded yet.
/// The next vg-keeper goes on there.
const POSITION: &str = "/run/vg-keeper/log-position";
/// For how long the check tells of a failed flush that has cost only a resync.
const TOLD: Duration = Duration::from_secs(86_400);
const LOOK: Duration = Duration::from_secs(1);
/// Time between two reads of the cluster's locks. A volume counts as in use for this long after its release.
const LOCKS_INTERVAL: Duration = Duration::from_secs(2);
/// Time between two looks at a dead disk. Each takes lines of the kernel's log, of which there are ten in five seconds.
const DEAD: Duration = Duration::from_secs(10);
const ASK: Duration = Duration::from_secs(3);

/// Starts the thread, which ends with the process. It sets the returned flag when it has changed a record.
///
/// # Errors
/// The system allows no more threads.
pub fn start(socket: Option<PathBuf>, stalls: Stalls) -> io::Result<Arc<AtomicBool>> {
    let has_changed = Arc::<AtomicBool>::default();
    let mut flushes = Flushes { socket, has_changed: Arc::clone(&has_changed), ..Flushes::default() };
    let run = move || {
        flushes.find_position();
        loop {
            flushes.look();
            let told = told();
            let is_busy = !told.is_empty() || !flushes.failed.is_empty();
            stalls.tell(Finder::Flushes, told);
            if is_busy { thread::sleep(LOOK) } else { flushes.log.wait(LOCKS_INTERVAL) }
        }
    };
    thread::Builder::new().name("flushes".into()).spawn(run).map(|_| has_changed)
}

/// A failure that is not recorded yet.
#[derive(Default)]
struct Pending {
    /// The locks that were held shortly before the failure.
    locks: BTreeSet<String>,
    /// The copies that were being written at the first look.
    written: Option<Written>,
    /// When the disk was last found dead.
    tried: Option<Instant>,
}

#[derive(Default)]
struct Flushes {
    socket: Option<PathBuf>,
    log: KernelLog,
    /// The number of the last line that was read.
    position: Option<u64>,
    /// What [`POSITION`] has.
    saved: String,
    /// By the name of the device.
    failed: BTreeMap<String, Pending>,
    /// The locks that were held before the log was last read, and when they were asked for. A flush may fail at the very end
    /// of a deactivation, and then its volume has no lock any more when the line is read.
    locks: BTreeSet<String>,
    locks_read: Option<Instant>,
    has_changed: Arc<AtomicBool>,
    trouble: Trouble,
}

impl Flushes {
    /// The first vg-keeper of a boot skips the lines so far: their devices may be others by now.
    fn find_position(&mut self) {
        self.saved = fs::read_to_string(POSITION).unwrap_or_default();
        let mut words = self.saved.split(' ');
        let batches = std::iter::from_fn(|| self.log.news().pop());
        self.position = words.next().and_then(|word| word.parse().ok()).or_else(|| number(&batches.last()?));
        self.failed = words.map(|device| (device.to_owned(), Pending::default())).collect();
    }

    fn look(&mut self) {
        let mut has_news = self.saved.is_empty() || !self.failed.is_empty();
        let locks = self.read_locks();
        for line in self.log.news() {
            if number(&line) <= self.position {
                continue;
            }
            self.position = number(&line);
            // A remote disk keeps its cache when only the connection fails. Its own host sees its other errors.
            let failure = Failure::parse(&line).filter(|failure| failure.request == Request::Flush);
            if let Some(Failure { device, .. }) = failure.filter(|it| it.passes || remote(&it.device).is_none()) {
                let held = self.locks.iter().chain(locks.iter().flatten()).cloned();
                self.failed.entry(device).or_default().locks.extend(held);
                has_news = true;
            }
        }
        if let Some(locks) = locks {
            self.locks = locks;
        }
        let (mut failed, mut errors) = (std::mem::take(&mut self.failed), Vec::new());
        failed.retain(|device, pending| {
            if pending.tried.is_some_and(|tried| tried.elapsed() < DEAD) {
                return true;
            }
            let recorded = self.record(device, pending).inspect_err(|why| errors.push(format!("{device}: {why:#}")));
            pending.tried = recorded.is_ok().then(Instant::now);
            !recorded.unwrap_or(false)
        });
        self.failed = failed;
        self.trouble.report("a failed flush is not recorded yet: ", &errors.join("; "));
        let Some(position) = self.position.filter(|_| has_news) else { return };
        let text = self.failed.keys().fold(position.to_string(), |text, device| text + " " + device);
        if text != self.saved {
            // Without the file, the next vg-keeper misses what happens before its start.
            let _ = create(POSITION).and_then(|()| fs::write(POSITION, &text));
            self.saved = text;
        }
    }

    /// `None`: it is too early for that, or cluster-join does not answer.
    fn read_locks(&mut self) -> Option<BTreeSet<String>> {
        if self.locks_read.is_some_and(|read| read.elapsed() < LOCKS_INTERVAL) {
            return None;
        }
        self.locks_read = Some(Instant::now());
        held_locks(&mut Client::connect(self.socket.as_deref()).ok()?).ok()
    }

    /// Takes the copies on a device out of their mirrors. Returns false if that has to wait until the disk answers again.
    fn record(&self, device: &str, pending: &mut Pending) -> anyhow::Result<bool> {
        let path = Path::new("/dev").join(device);
        let Some((name, mut loss)) = locate(&path)? else { return Ok(true) };
        let mut client = Client::connect(self.socket.as_deref())?;
        let records = Records::read(&mut client)?;
        if pending.written.is_none() {
            pending.locks.extend(held_locks(&mut client)?);
        }
        // What was in use at the first look has lost writes, also if it has stopped since.
        loss.written = pending.written.get_or_insert_with(|| records.written(&loss, &pending.locks)).clone();
        // A dead disk gets no more writes, so most of its legs are dropped with all their bits, and need no full resync.
        if !device.starts_with("dm-") && remote(device).is_none() && !answers(&path) {
            return Ok(false);
        }
        records.apply(&mut client, loss, &name, now(), |cost| self.tell(&name, &cost))?;
        Ok(true)
    }

    fn tell(&self, disk: &str, cost: &Cost) {
        let fate = match cost {
            Cost::Writes(volume) => format!("{volume} may have lost writes"),
            Cost::Resync => {
                self.has_changed.store(true, Relaxed);
                "a copy on this disk is stale, and will be resynced".into()
            }
        };
        log(format_args!("{disk}: has failed to flush its cache: {fate}"));
    }
}

/// The name of the disk below a device, and what lies on that disk. `None`: the device is gone.
fn locate(device: &Path) -> anyhow::Result<Option<(String, Loss)>> {
    let folders = below(device);
    let is_disk = |folder: &&PathBuf| transport::folder::entries(folder.join("slaves")).next().is_none();
    let Some(disk) = folders.iter().find(is_disk) else { return Ok(None) };
    let name =
        Disk::of(disk).map_or_else(|| disk.file_name().unwrap_or_default().to_string_lossy().into(), |it| it.name);
    let lies_on_it = |device: &Path| !below(device).is_disjoint(&folders);
    let mut exports = BTreeSet::from_iter(folders.iter().filter_map(|it| Some(Disk::of(it)?.address().to_owned())));
    for target in Target::all().map_err(|why| anyhow!(why))? {
        let (served, _) = target.exports(ASK).map_err(|why| anyhow!(why))?;
        exports.extend(served.into_iter().filter(|it| lies_on_it(Path::new(&it.path))).map(|it| it.export));
    }
    let gates = Control::open().and_then(|control| Gate::all(&control)).unwrap_or_default();
    let ids = gates.into_iter().filter(|gate| lies_on_it(&gate.device())).map(|gate| gate.id).collect();
    Ok(Some((name, Loss { ids, exports, ..Loss::default() })))
}

fn remote(device: &str) -> Option<Disk> {
    Disk::of(&fs::canonicalize(Path::new("/sys/class/block").join(device)).ok()?)
}

fn answers(device: &Path) -> bool {
    blk::Disk::open_killable(device).is_ok_and(|disk| disk.read(0, 4096).is_ok() || works_beside(&disk, 0))
}

/// Makes the folder of a file.
fn create(file: &str) -> io::Result<()> {
    Path::new(file).parent().map_or(Ok(()), fs::create_dir_all)
}

/// What [`UNFLUSHED`] has to tell. Each line has a disk. Version 0.6.0 has added the volumes that may have lost writes.
fn told() -> Vec<Stall> {
    if fs::metadata(UNFLUSHED).and_then(|file| file.modified()).is_ok_and(|at| at.elapsed().is_ok_and(|age| age > TOLD))
    {
        let _ = fs::remove_file(UNFLUSHED);
    }
    let text = fs::read_to_string(UNFLUSHED).unwrap_or_default();
    let mut disks = BTreeMap::<_, BTreeSet<_>>::new();
    for (disk, lost) in text.lines().filter_map(|line| line.split_once(' ')) {
        disks.entry(disk).or_default().extend(lost.split_whitespace());
    }
    let stall = |(disk, lost): (&str, BTreeSet<&str>)| {
        // The size of a key is limited. vg-keeper's log has all volumes.
        let more = (lost.len() > 20).then_some("and more");
        let detail = Vec::from_iter(lost.into_iter().take(20).chain(more)).join(" ");
        Stall { kind: Stalled::Flush, volume: disk.into(), detail }
    };
    disks.into_iter().map(stall).collect()
}
