//! Writes zeros to a part of a volume, straight to its disk.

use std::fs::File;
use std::ops::Range;
use std::time::{Duration, Instant};

use lvm2_format::{Lv, Vg};
use nix::fcntl::{FallocateFlags, fallocate};

use super::halves::{Need, need};
use super::samples::Samples;
use super::{Hold, is_reserve};
use crate::args::progress::Progress;
use crate::args::stop::{Context, Result, Stop};
use crate::changes::opened::{Opened, Purpose};
use crate::changes::session::Session;
use crate::cluster::lock::{Cluster, still_locked};
use crate::disks::dev::Device;

/// How long one step works. vg-keeper runs no other order meanwhile.
const STEP_TIME_LIMIT: Duration = Duration::from_secs(5);
/// Requests are sized to take about this long, because guests' requests wait behind them.
const REQUEST_TIME_TARGET: Duration = Duration::from_millis(100);
/// A step has the disk of each of its ranges open, so it takes at most this many.
const MAX_RANGES: usize = 64;
const SMALLEST_REQUEST: u64 = 4 << 20;
const LARGEST_REQUEST: u64 = 4 << 30;

/// A run of a volume's extents on one disk.
pub struct Place {
    /// Its bytes in the volume. The stripes of a segment count one after the other.
    pub bytes: Range<u64>,
    /// The index of the disk in [`Vg::pvs`].
    pub pv: usize,
    /// Its bytes on the disk.
    pub on_disk: Range<u64>,
}

/// Where the volume's bytes lie on its disks, in the order of the volume.
pub fn places(vg: &Vg, lv: &Lv) -> Vec<Place> {
    let bytes = |extents: u32| u64::from(extents) * vg.extent_size * 512;
    let mut places = Vec::new();
    let mut offset = 0;
    for segment in &lv.segments {
        let length = bytes(segment.area_length());
        for area in segment.areas() {
            let Some(pv) = vg.pv_index(&area.on) else { continue };
            let start = vg.pvs[pv].pe_start * 512 + bytes(area.extent);
            places.push(Place { bytes: offset..offset + length, pv, on_disk: start..start + length });
            offset += length;
        }
    }
    places
}

/// Bytes of a disk that are about to be erased.
struct Target {
    device: Device,
    disk: File,
    bytes: Range<u64>,
}

/// Erases a reserve or a new half from the byte `from` on, at most to the end of that [`Place`]. Returns up to where the
/// zeros are durable.
///
/// # Errors
/// As [`erase_step`].
pub fn erase_from(session: &Session, group: &str, volume: &str, from: u64) -> Result<u64> {
    let rest = from..u64::MAX;
    Ok(from + erase_step(session, group, volume, &[rest])?)
}

/// Erases these ranges of a reserve or a new half in their order, for about [`STEP_TIME_LIMIT`]. A range ends with its
/// [`Place`] at the latest. Returns how many zeros are durable.
///
/// # Errors
/// The volume is of another kind, or is gone. Or a disk fails.
pub fn erase_step(session: &Session, group: &str, volume: &str, ranges: &[Range<u64>]) -> Result<u64> {
    session.refuse_test()?;
    let mut opened = Opened::lock_and_read(session, group, Purpose::Activate)?;
    let vg = opened.vg();
    let name = format!("{group}/{volume}");
    let lv = match vg.lv(volume) {
        Some(lv) if is_reserve(&lv) || need(&mut opened, lv)? == Need::ZerosNow => lv,
        _ => return Err(Stop::failed(format_args!("Cannot erase {name}: no command has reserved it for that."))),
    };
    let places = places(&vg, lv);
    let mut targets = Vec::new();
    for range in ranges.iter().take(MAX_RANGES) {
        let place = places.iter().find(|place| place.bytes.contains(&range.start));
        let place = place.ok_or("ends before the range to erase").at(&name)?;
        let found = opened.group().devices[place.pv].ok_or("its disk is missing").at(&name)?;
        let device = opened.world.pvs[found].device.clone();
        let disk = File::options().write(true).open(&device.path).at(device.name())?;
        let start = place.on_disk.start + (range.start - place.bytes.start);
        let length = range.end.min(place.bytes.end) - range.start;
        targets.push(Target { device, disk, bytes: start..start + length });
    }
    let hold = Hold::take(session, &vg, lv)?;
    drop(opened);

    let paths = targets.iter().map(|target| target.device.path.clone());
    let erased = transport::late_writes::wait_for(paths)
        .at(&name)
        .and_then(|()| erase_in_order(&targets, hold.cluster.as_ref(), group));
    hold.release(&vg, lv);
    erased
}

/// Erases one target after the other, for about [`STEP_TIME_LIMIT`]. Returns how many zeros are durable.
fn erase_in_order(targets: &[Target], lock: Option<&Cluster>, group: &str) -> Result<u64> {
    let deadline = Instant::now() + STEP_TIME_LIMIT;
    let mut done = 0;
    for Target { device, disk, bytes } in targets {
        let erased = write_zeros(disk, device, bytes.clone(), deadline, lock, group)?;
        done += erased;
        let is_complete = erased == bytes.end - bytes.start;
        if !is_complete || Instant::now() >= deadline {
            break;
        }
    }
    Ok(done)
}

/// Erases these bytes of a device that is about to join `group`. Nothing is written after `lock` is lost.
///
/// # Errors
/// The disk fails.
pub fn erase_new_disk(
    session: &Session,
    device: &Device,
    ranges: &[Range<u64>],
    lock: Option<&Cluster>,
    group: &str,
) -> Result<()> {
    let disk = File::options().write(true).open(&device.path).at(device.name())?;
    let samples = Samples::on(device, ranges);
    let progress = Progress::new(session.say, "erasing", ranges.iter().map(|range| range.end - range.start).sum());
    samples.mark()?;
    let mut done = 0;
    for mut range in ranges.iter().cloned() {
        while !range.is_empty() {
            progress.show(done);
            let erased = write_zeros(&disk, device, range.clone(), Instant::now() + STEP_TIME_LIMIT, lock, group)?;
            range.start += erased;
            done += erased;
        }
    }
    samples.check()
}

/// Erases the first of these bytes of a disk, at least some, until the `deadline`. Returns how many zeros are durable.
fn write_zeros(
    disk: &File,
    device: &Device,
    bytes: Range<u64>,
    deadline: Instant,
    lock: Option<&Cluster>,
    group: &str,
) -> Result<u64> {
    let largest = device.most_zeros().unwrap_or(LARGEST_REQUEST);
    let mut next = bytes.start;
    let mut size = SMALLEST_REQUEST;
    while next == bytes.start || (next < bytes.end && Instant::now() < deadline) {
        still_locked(lock, group)?;
        let asked = Instant::now();
        let length = size.min(bytes.end - next);
        // The kernel uses the disk's command for zeros, or writes them. It never discards, which promises no zeros.
        fallocate(disk, FallocateFlags::FALLOC_FL_ZERO_RANGE, next.cast_signed(), length.cast_signed())
            .at(device.name())?;
        next += length;
        size = if asked.elapsed() < REQUEST_TIME_TARGET { size * 2 } else { size / 2 };
        size = size.clamp(SMALLEST_REQUEST, largest);
    }
    disk.sync_data().at(device.name())?;
    Ok(next - bytes.start)
}
