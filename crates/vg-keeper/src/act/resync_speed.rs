//! Sets the speed of the resyncs of this host's raid1 volumes: no limit while guests are idle, and a share while they write.
//!
//! md keeps 2 MiB of a resync in the queue of each disk, and a guest's write waits behind them. Below its speed limit md
//! sleeps a part of the time, and the queue is empty.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};
use std::{fs, io};

use nines_cli::log;
use nines_sys::dm::Control;
use replica::host_raid::{LEGS, SyncAction, Top};

/// The sysctl with md's resync limit in KiB a second, for all arrays that have no limit of their own. A per-volume
/// limit is not used, because it is part of the table, and a table reload would stall the guest's I/O for a moment.
const SYSCTL: &str = "/proc/sys/dev/raid/speed_limit_max";
/// The file with our limit and the former limit, so that the next vg-keeper can restore the limit after a crash.
const NOTE: &str = "/run/vg-keeper/speed-limit";
/// How often the speeds are measured.
const SAMPLE_INTERVAL: Duration = Duration::from_secs(2);
/// The full speed is measured again after this time, because it changes with the disks' other work.
const FULL_SPEED_LIFETIME: Duration = Duration::from_secs(300);
/// The kernel's own limit. Any other one is the administrator's, and is never raised.
const DEFAULT_LIMIT: u64 = 200_000;
const UNLIMITED: u64 = 50_000_000;
/// A resync loses one percent of its speed for each write in a second, from this many on. Even idle guests write a little.
const IDLE_WRITES: u64 = 10;
/// The least percentage of the full speed for a volume that has one copy left.
const ONE_COPY_FLOOR: u64 = 60;
/// The same for other resyncs, and for scrubs.
const FLOOR: u64 = 5;

/// The counters of one raid1 volume.
#[derive(Debug, Clone, Copy)]
struct Counters {
    /// The number of writes to the volume. Resync writes go directly to the legs, so they are not counted.
    writes: u64,
    /// A count of the sectors that a resync or a scrub has read. `None`: none runs, or the volume has its own limit.
    position: Option<u64>,
    /// Only one leg is in sync.
    has_one_copy: bool,
    is_scrub: bool,
}

/// The counters of all raid1 volumes at one moment, by the id of the volume.
type Sample = BTreeMap<String, Counters>;

/// Adjusts md's speed limit for resyncs. Dropping it restores the former limit.
#[derive(Debug)]
pub struct Throttle {
    sysctl: Sysctl,
    /// When the last sample was taken, and that sample.
    last: (Instant, Sample),
    /// The speed without a limit in KiB a second, and when it was measured. `None`: there is no limit now.
    full: Option<(u64, Instant)>,
}

impl Throttle {
    pub fn new() -> Self {
        let sysctl = Sysctl { limit: SYSCTL.into(), note: NOTE.into() };
        warn(sysctl.restore());
        Self { sysctl, last: (Instant::now(), Sample::new()), full: None }
    }

    /// Sets or restores md's limit, if it is time to measure again. `is_idle`: no resync or scrub runs.
    pub fn adjust(&mut self, control: &Control, is_idle: bool) {
        let (since, before) = &self.last;
        if since.elapsed() < SAMPLE_INTERVAL {
            return;
        }
        let now = if is_idle { Sample::new() } else { sample(control) };
        // `None`: no resync has to be slowed down.
        let slowdown = allowed_speed(before, &now, since.elapsed()).filter(|(_, share)| *share < 100);
        // A scrub is in no hurry, and keeps the kernel's limit.
        let is_resyncing = now.values().any(|volume| volume.position.is_some() && !volume.is_scrub);
        self.last = (Instant::now(), now);

        self.full = match (self.full, slowdown) {
            (Some((speed, measured)), Some(_)) if measured.elapsed() < FULL_SPEED_LIFETIME => Some((speed, measured)),
            // A resync that has made no progress yet tells nothing about its full speed.
            (None, Some((speed @ 1.., share))) => {
                log(format_args!("resyncs are limited to {share}% of {speed} KiB a second while guests write"));
                Some((speed, Instant::now()))
            }
            _ => None,
        };
        let limit = match (self.full, slowdown) {
            (Some((full_speed, _)), Some((_, share))) => (full_speed * share).div_ceil(100),
            _ => UNLIMITED,
        };
        if is_resyncing || self.full.is_some() {
            warn(self.sysctl.set(limit));
        } else {
            warn(self.sysctl.restore());
        }
    }
}

impl Drop for Throttle {
    fn drop(&mut self) {
        warn(self.sysctl.restore());
    }
}

fn warn(result: io::Result<()>) {
    if let Err(error) = result {
        log(format_args!("{SYSCTL}: {error}"));
    }
}

/// The sectors read and the number of writes of the device `MAJOR:MINOR` (Linux, Documentation/block/stat.rst).
fn stat(numbers: &str) -> Option<(u64, u64)> {
    let text = fs::read_to_string(format!("/sys/dev/block/{numbers}/stat")).ok()?;
    let field = |index| text.split_whitespace().nth(index)?.parse::<u64>().ok();
    let sectors_read = field(2)?;
    let writes = field(4)?;
    Some((sectors_read, writes))
}

fn sample(control: &Control) -> Sample {
    let listed = control.list().unwrap_or_default();
    let volumes = listed.iter().filter_map(|device| {
        let id = device.uuid.as_deref()?.strip_prefix("LVM-")?.strip_suffix(LEGS)?;
        let top = Top::of(control, id).filter(|top| top.is_raid)?;
        Some((id.to_owned(), counters(&top, &format!("{}:{}", device.major, device.minor))?))
    });
    volumes.collect()
}

/// `numbers` are those of the device with the legs.
fn counters(top: &Top, numbers: &str) -> Option<Counters> {
    let (read, writes) = stat(numbers)?;
    let is_scrub = matches!(top.action, SyncAction::Check | SyncAction::Repair);
    let is_running = top.max_rate == 0 && !matches!(top.action, SyncAction::Idle | SyncAction::Frozen);
    let has_one_copy = top.action == SyncAction::Recover && top.whole_legs() < 2;
    let position = if is_running {
        // md reports its position only every few seconds. So count what it reads from the legs for itself.
        let read_from_legs: u64 = top.parts.keys().filter_map(|leg| stat(leg)).map(|(read, _)| read).sum();
        let legs_read = if is_scrub { top.places.max(1) as u64 } else { 1 };
        Some(read_from_legs.saturating_sub(read) / legs_read)
    } else {
        None
    };
    Some(Counters { writes, position, has_one_copy, is_scrub })
}

/// The speed of the fastest resync between two samples in KiB a second, and the percentage of the full speed that it may
/// have. `None`: no resync runs.
fn allowed_speed(before: &Sample, now: &Sample, elapsed: Duration) -> Option<(u64, u64)> {
    let per_second = |count: u64| u64::try_from(u128::from(count) * 1000 / elapsed.as_millis().max(1)).ok();
    let both = || now.iter().filter_map(|(id, now)| Some((before.get(id)?, now)));
    let writes = per_second(both().map(|(before, now)| now.writes.saturating_sub(before.writes)).sum())?;
    let sectors = both().filter_map(|(before, now)| Some(now.position?.saturating_sub(before.position?))).max()?;
    let floor = if now.values().any(|it| it.has_one_copy && it.position.is_some()) { ONE_COPY_FLOOR } else { FLOOR };
    let share = (100 + IDLE_WRITES).saturating_sub(writes).clamp(floor, 100);
    Some((per_second(sectors / 2)?, share))
}

/// The paths of [`SYSCTL`] and [`NOTE`].
#[derive(Debug)]
struct Sysctl {
    limit: PathBuf,
    note: PathBuf,
}

impl Sysctl {
    /// Sets the limit, but not above the administrator's own limit.
    fn set(&self, limit: u64) -> io::Result<()> {
        let now = fs::read_to_string(&self.limit)?;
        let noted = fs::read_to_string(&self.note).unwrap_or_default();
        let former = match noted.split_once(' ') {
            Some((ours, former)) if ours == now.trim() => former,
            _ => now.trim(),
        };
        let former: u64 = former.parse().map_err(io::Error::other)?;
        let limit = if former == DEFAULT_LIMIT { limit } else { limit.min(former) }.to_string();
        if limit != now.trim() {
            fs::create_dir_all(self.note.parent().unwrap_or(Path::new("/")))?;
            fs::write(&self.note, format!("{limit} {former}"))?;
            fs::write(&self.limit, limit)?;
        }
        Ok(())
    }

    /// Puts the former limit back, unless the administrator has set another one meanwhile.
    fn restore(&self) -> io::Result<()> {
        let Ok(text) = fs::read_to_string(&self.note) else { return Ok(()) };
        if let Some((ours, former)) = text.split_once(' ')
            && fs::read_to_string(&self.limit).is_ok_and(|limit| limit.trim() == ours)
        {
            fs::write(&self.limit, former)?;
        }
        fs::remove_file(&self.note)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn sample(volumes: &[(u64, Option<u64>)]) -> Sample {
        (0..)
            .zip(volumes)
            .map(|(id, &(writes, position))| {
                (format!("{id}"), Counters { writes, position, has_one_copy: id == 1, is_scrub: false })
            })
            .collect()
    }

    #[test]
    fn a_resync_gives_way_to_writes_down_to_its_floor() {
        let before = sample(&[(0, Some(1000)), (0, Some(1000))]);
        for (now, wanted) in [
            ([(50, Some(201_000)), (0, None)], Some((20_000, 100))),
            ([(0, Some(201_000)), (200, None)], Some((20_000, 70))),
            ([(9000, Some(201_000)), (0, None)], Some((20_000, 5))),
            // The second volume has one copy left.
            ([(9000, None), (0, Some(201_000))], Some((20_000, 60))),
            ([(900, None), (100, None)], None),
            // The resync has begun again.
            ([(0, Some(0)), (0, None)], Some((0, 100))),
        ] {
            assert_eq!(allowed_speed(&before, &sample(&now), Duration::from_secs(5)), wanted, "{now:?}");
        }
    }

    #[test]
    fn the_limit_of_the_administrator_is_kept() {
        let folder = tempfile::tempdir().unwrap();
        let sysctl = Sysctl { limit: folder.path().join("limit"), note: folder.path().join("run/ours") };
        let limit = || fs::read_to_string(&sysctl.limit).unwrap();
        for (before, ours, meanwhile, after) in
            [("200000\n", "2000", None, "200000"), ("200000", "2000", Some("9000"), "9000"), ("1", "1", None, "1")]
        {
            fs::write(&sysctl.limit, before).unwrap();
            sysctl.set(UNLIMITED).unwrap();
            assert_eq!(limit() == UNLIMITED.to_string(), before != "1");
            sysctl.set(2000).unwrap();
            assert_eq!(limit(), ours);
            if let Some(limit) = meanwhile {
                fs::write(&sysctl.limit, limit).unwrap();
            }
            sysctl.restore().unwrap();
            assert_eq!((limit().as_str(), sysctl.note.exists()), (after, false));
        }
    }
}
