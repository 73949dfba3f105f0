//! Slows the resyncs of this host's raid1 volumes down while guests write to them.
//!
//! md keeps 2 MiB of a resync in the queue of each disk, and a guest's write waits behind them. Over AoE that is several
//! times as long as a write usually takes. Below its speed limit md sleeps most of the time, and the queue is empty.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};
use std::{fs, io};

use nines_cli::log;
use nines_sys::dm::Control;
use replica::host_raid::{LEGS, Top};

/// The sysctl with md's resync limit in KiB a second, for all arrays that have no limit of their own. A per-volume
/// limit is not used, because it is part of the table, and a table reload would stall the guest's I/O for a moment.
const LIMIT: &str = "/proc/sys/dev/raid/speed_limit_max";
/// The file with the lowered and the former limit, so that the next vg-keeper can restore the limit after a crash.
const LOWERED: &str = "/run/vg-keeper/speed-limit";
/// How often the speeds are measured.
const INTERVAL: Duration = Duration::from_secs(2);
/// Guests count as busy from this many writes a second. Even idle guests write a little.
const BUSY: u128 = 10;
/// A throttled resync gets this fraction of its full speed. With a tenth, more than one write in a hundred meets a burst.
const SHARE: u64 = 20;

/// The counters of one raid1 volume.
#[derive(Debug, Clone, Copy)]
struct Counters {
    /// The number of writes to the volume. Resync writes go directly to the legs, so they are not counted.
    writes: u64,
    /// The sector that a resync or a scrub has reached. `None`: none runs, or the volume has its own limit.
    position: Option<u64>,
}

/// The counters of all raid1 volumes at one moment, by the id of the volume.
type Sample = BTreeMap<String, Counters>;

#[derive(Debug)]
pub struct Throttle {
    sysctl: Sysctl,
    last: (Instant, Sample),
    is_on: bool,
}

impl Throttle {
    pub fn new() -> Self {
        let sysctl = Sysctl { limit: LIMIT.into(), lowered: LOWERED.into() };
        warn(sysctl.restore());
        Self { sysctl, last: (Instant::now(), Sample::new()), is_on: false }
    }

    /// Lowers or restores md's limit, if it is time to measure again.
    pub fn adjust(&mut self, control: &Control) {
        let (since, before) = &self.last;
        if since.elapsed() < INTERVAL {
            return;
        }
        let now = sample(control);
        let speed = disturbing_speed(before, &now, since.elapsed());
        self.last = (Instant::now(), now);
        match (self.is_on, speed) {
            // A resync that has made no progress yet tells nothing about its full speed.
            (false, None | Some(0)) | (true, Some(_)) => return,
            (false, Some(speed)) => warn(self.sysctl.lower(speed.div_ceil(SHARE))),
            (true, None) => warn(self.sysctl.restore()),
        }
        self.is_on = !self.is_on;
    }
}

impl Drop for Throttle {
    fn drop(&mut self) {
        warn(self.sysctl.restore());
    }
}

fn warn(result: io::Result<()>) {
    if let Err(error) = result {
        log(format_args!("{LIMIT}: {error}"));
    }
}

fn sample(control: &Control) -> Sample {
    let listed = control.list().unwrap_or_default();
    let volumes = listed.iter().filter_map(|device| {
        let id = device.uuid.as_deref()?.strip_prefix("LVM-")?.strip_suffix(LEGS)?;
        let top = Top::of(control, id).filter(|top| top.is_raid)?;
        // The fields are in Linux, Documentation/block/stat.rst.
        let stat = fs::read_to_string(format!("/sys/dev/block/{}:{}/stat", device.major, device.minor)).ok()?;
        let writes = stat.split_whitespace().nth(4)?.parse().ok()?;
        let is_running = top.max_rate == 0 && !["idle", "frozen"].contains(&top.action.as_str());
        Some((id.to_owned(), Counters { writes, position: is_running.then_some(top.synced.0) }))
    });
    volumes.collect()
}

/// The speed of the fastest resync between two samples, in KiB a second. `None`: no resync runs, or no guest is busy.
fn disturbing_speed(before: &Sample, now: &Sample, elapsed: Duration) -> Option<u64> {
    let per_second = |count: u64| u128::from(count) * 1000 / elapsed.as_millis().max(1);
    let both = || now.iter().filter_map(|(id, now)| Some((before.get(id)?, now)));
    let writes = both().map(|(before, now)| now.writes.saturating_sub(before.writes)).sum();
    let sectors = both().filter_map(|(before, now)| Some(now.position?.saturating_sub(before.position?))).max()?;
    u64::try_from(per_second(sectors / 2)).ok().filter(|_| per_second(writes) >= BUSY)
}

/// The paths of [`LIMIT`] and [`LOWERED`].
#[derive(Debug)]
struct Sysctl {
    limit: PathBuf,
    lowered: PathBuf,
}

impl Sysctl {
    /// Sets the limit, unless the administrator has set a lower one.
    fn lower(&self, limit: u64) -> io::Result<()> {
        let former: u64 = fs::read_to_string(&self.limit)?.trim().parse().map_err(io::Error::other)?;
        if limit < former {
            fs::create_dir_all(self.lowered.parent().unwrap_or(Path::new("/")))?;
            fs::write(&self.lowered, format!("{limit} {former}"))?;
            fs::write(&self.limit, limit.to_string())?;
            log(format_args!("resyncs are limited to {limit} KiB a second while guests write"));
        }
        Ok(())
    }

    /// Puts the former limit back, unless the administrator has set another one meanwhile.
    fn restore(&self) -> io::Result<()> {
        let Ok(text) = fs::read_to_string(&self.lowered) else { return Ok(()) };
        if let Some((lowered, former)) = text.split_once(' ')
            && fs::read_to_string(&self.limit).is_ok_and(|limit| limit.trim() == lowered)
        {
            fs::write(&self.limit, former)?;
        }
        fs::remove_file(&self.lowered)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn sample(volumes: &[(u64, Option<u64>)]) -> Sample {
        (0..).zip(volumes).map(|(id, &(writes, position))| (format!("{id}"), Counters { writes, position })).collect()
    }

    #[test]
    fn a_resync_disturbs_only_while_some_volume_is_written() {
        let before = sample(&[(100, Some(1000)), (100, None)]);
        for (now, wanted) in [
            ([(150, Some(201_000)), (100, None)], Some(20_000)),
            ([(100, Some(201_000)), (150, None)], Some(20_000)),
            ([(149, Some(201_000)), (100, None)], None),
            // One resync has ended, and the other one has no speed yet.
            ([(900, None), (100, Some(5000))], None),
            // The resync has begun again, and the counters too.
            ([(0, Some(0)), (900, None)], Some(0)),
        ] {
            assert_eq!(disturbing_speed(&before, &sample(&now), Duration::from_secs(5)), wanted, "{now:?}");
        }
    }

    #[test]
    fn the_limit_of_the_administrator_is_kept() {
        let folder = tempfile::tempdir().unwrap();
        let sysctl = Sysctl { limit: folder.path().join("limit"), lowered: folder.path().join("run/lowered") };
        let limit = || fs::read_to_string(&sysctl.limit).unwrap();
        for (before, lowered, meanwhile, after) in
            [("200000\n", "2000", None, "200000"), ("200000", "2000", Some("9000"), "9000"), ("1", "1", None, "1")]
        {
            fs::write(&sysctl.limit, before).unwrap();
            sysctl.lower(2000).unwrap();
            assert_eq!(limit(), lowered);
            if let Some(limit) = meanwhile {
                fs::write(&sysctl.limit, limit).unwrap();
            }
            sysctl.restore().unwrap();
            assert_eq!((limit().as_str(), sysctl.lowered.exists()), (after, false));
        }
    }
}
