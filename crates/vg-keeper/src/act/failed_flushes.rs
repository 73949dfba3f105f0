//! Failed flushes. A disk says only once that it could not write its cache out, to whoever has flushed. md ignores that, and
//! a gate sends the flush again, which then succeeds. The lost writes may be those of any volume on the disk, on any host.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::{self, File};
use std::io::{self, Write};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::thread;
use std::time::{Duration, Instant};

use anyhow::anyhow;
use nines_cli::{log, now};
use nines_proto::ctl::{Client, MemberState};
use nines_proto::records::copies::Entry;
use nines_proto::records::mirrors::Stored;
use nines_proto::records::stalls::{Stall, Stalled, UNFLUSHED};
use nines_proto::records::{domain_lock, keys};
use nines_sys::blk;
use nines_sys::dm::Control;
use replica::gate::Gate;
use replica::kernel_log::{KernelLog, number};
use replica::sectors::works_beside;
use transport::Disk;
use transport::folder::below;
use transport::target::Target;

use crate::cluster::stalls::Stalls;
use crate::decide::lost_cache::{Loss, Written};
use crate::log_once::Trouble;
use crate::watch::failed_requests::{Failure, Request};

/// The number of the last line of the kernel's log that was read, and then the devices whose failures are not recorded yet.
/// The next vg-keeper goes on there.
const POSITION: &str = "/run/vg-keeper/log-position";
/// For how long the check tells of the last failed flush.
const TOLD: Duration = Duration::from_secs(86_400);
const LOOK: Duration = Duration::from_secs(1);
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
            stalls.tell("flushes", told);
            if is_busy { thread::sleep(LOOK) } else { flushes.log.wait(TOLD) }
        }
    };
    thread::Builder::new().name("flushes".into()).spawn(run).map(|_| has_changed)
}

/// A failure that is not recorded yet.
#[derive(Default)]
struct Pending {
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
        for line in self.log.news() {
            if number(&line) <= self.position {
                continue;
            }
            self.position = number(&line);
            // A remote disk keeps its cache when only the connection fails. Its own host sees its other errors.
            let failure = Failure::parse(&line).filter(|failure| failure.request == Request::Flush);
            if let Some(Failure { device, .. }) = failure.filter(|it| it.passes || remote(&it.device).is_none()) {
                self.failed.entry(device).or_default();
                has_news = true;
            }
        }
        let (mut failed, mut errors) = (std::mem::take(&mut self.failed), Vec::new());
        failed.retain(|device, Pending { written, tried }| {
            if tried.is_some_and(|tried| tried.elapsed() < DEAD) {
                return true;
            }
            let recorded = self.record(device, written).inspect_err(|why| errors.push(format!("{device}: {why:#}")));
            *tried = recorded.is_ok().then(Instant::now);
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

    /// Takes the copies on a device out of their mirrors. Returns false if that has to wait until the disk answers again.
    fn record(&self, device: &str, written: &mut Option<Written>) -> anyhow::Result<bool> {
        let path = Path::new("/dev").join(device);
        let Some((name, mut loss)) = locate(&path)? else { return Ok(true) };
        let mut client = Client::connect(self.socket.as_deref())?;
        let entries = client.keys(keys::XEN, false)?.1;
        let (locks, status) = (client.locks()?, client.status()?);
        let members = status.members.into_iter().filter(|member| member.state == MemberState::Member);
        loss.members = members.map(|member| member.name).collect();
        let domains = BTreeSet::from_iter(locks.iter().filter_map(domain_lock::held).map(|(domain, _)| domain));
        let records = entries.iter().filter(|entry| entry.key.starts_with(keys::COPIES)).flat_map(Entry::read);
        let records = Vec::from_iter(records);
        let running = Vec::from_iter(records.iter().filter(|entry| domains.contains(&*entry.domain)));
        // The last flush of a migration comes just before the volume is parked, and then only its domain has a lock.
        let granted = locks.iter().filter(|lock| !lock.granted.is_empty()).map(|lock| &lock.resource);
        let used =
            BTreeSet::from_iter(granted.chain(running.iter().flat_map(|it| &it.record.singles).map(|it| &it.id)));
        let mirrors = Vec::from_iter(entries.iter().filter_map(|entry| Stored::read(entry)?.ok()));
        let active = Vec::from_iter(mirrors.iter().filter(|stored| used.contains(&stored.id)));
        // What was in use at the first look has lost writes, also if it has stopped since.
        loss.written = written.get_or_insert_with(|| loss.written_now(&active, &running)).clone();
        // A dead disk gets no more writes, so most of its legs are dropped with all their bits, and need no full resync.
        if !device.starts_with("dm-") && remote(device).is_none() && !answers(&path) {
            return Ok(false);
        }
        let mirrored = BTreeSet::from_iter(mirrors.iter().map(|stored| stored.id.clone()));
        for mut stored in mirrors {
            let (next, lost) = loss.of_mirror(&stored.mirror, now());
            let has_changed = next != stored.mirror;
            if has_changed {
                stored.put(&mut client, Some(next))?;
            }
            self.tell(&name, has_changed, &lost)?;
        }
        for mut entry in records {
            let (next, lost) = loss.of_domain(&entry.record, &mirrored, now());
            let has_changed = next != entry.record;
            if has_changed {
                entry.put(&mut client, next)?;
            }
            self.tell(&name, has_changed, &lost)?;
        }
        Ok(true)
    }

    /// Notes in [`UNFLUSHED`] that a record `has_changed` for the failure of `disk`, and which volumes have `lost` writes.
    fn tell(&self, disk: &str, has_changed: bool, lost: &[String]) -> io::Result<()> {
        if !has_changed && lost.is_empty() {
            return Ok(());
        }
        self.has_changed.store(true, Relaxed);
        let lost = lost.join(" ");
        let fate = if lost.is_empty() {
            "a copy on this disk is stale, and will be resynced".into()
        } else {
            format!("{lost} may have lost writes")
        };
        log(format_args!("{disk}: has failed to flush its cache: {fate}"));
        create(UNFLUSHED)?;
        File::options().append(true).create(true).open(UNFLUSHED)?.write_all(format!("{disk} {lost}\n").as_bytes())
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

/// What [`UNFLUSHED`] has to tell. Each line has a disk, and the volumes that may have lost writes there.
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
