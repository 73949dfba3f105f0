//! Writes zeros to a part of a reserve volume, straight to its disk.

use std::fs::File;
use std::ops::Range;
use std::time::{Duration, Instant};

use lvm2_format::{Lv, Vg};
use nix::fcntl::{FallocateFlags, fallocate};

use super::{Hold, is_reserve};
use crate::args::stop::{Context, Result, Stop};
use crate::changes::opened::{Opened, Purpose};
use crate::changes::session::Session;
use crate::cluster::lock::still_locked;

/// How long one call works. vg-keeper runs no other order meanwhile.
const TURN: Duration = Duration::from_secs(5);
/// Requests are sized to take about this long, because guests' requests wait behind them.
const REQUEST: Duration = Duration::from_millis(100);
const SMALLEST: u64 = 4 << 20;
const LARGEST: u64 = 4 << 30;

/// For each segment: its bytes in the reserve, the index of its disk, and the byte at which it begins there.
pub fn places<'a>(vg: &'a Vg, reserve: &'a Lv) -> impl Iterator<Item = (Range<u64>, usize, u64)> + 'a {
    let bytes = |extents: u32| u64::from(extents) * vg.extent_size * 512;
    reserve.segments.iter().filter_map(move |segment| {
        let (area, start) = (segment.linear_area()?, bytes(segment.start));
        let pv = vg.pv_index(&area.on)?;
        Some((start..start + bytes(segment.count), pv, vg.pvs[pv].pe_start * 512 + bytes(area.extent)))
    })
}

/// Erases the reserve from the byte `from` on, at most to the end of that segment. Returns up to where the zeros are durable.
///
/// # Errors
/// The volume is no reserve, or is gone. Or the disk fails.
pub fn erase_from(session: &Session, group: &str, volume: &str, from: u64) -> Result<u64> {
    session.refuse_test()?;
    let opened = Opened::lock_and_read(session, group, Purpose::Activate)?;
    let (vg, name) = (opened.vg(), format!("{group}/{volume}"));
    let reserve = vg.lv(volume).filter(is_reserve);
    let reserve = reserve
        .ok_or_else(|| Stop::failed(format_args!("Cannot erase {name}: no command has reserved it for that.")))?;
    let (bytes, pv, start) =
        places(&vg, reserve).find(|it| it.0.contains(&from)).ok_or("ends before the range to erase").at(&name)?;
    let device = opened.world.pvs[opened.group().devices[pv].ok_or("its disk is missing").at(&name)?].device.clone();
    let disk = File::options().write(true).open(&device.path).at(device.name())?;
    let hold = Hold::take(session, &vg, reserve)?;
    drop(opened);

    let largest = device.most_zeros().unwrap_or(LARGEST);
    let work = || {
        transport::late_writes::wait_for([device.path.clone()]).at(&name)?;
        let (began, mut next, mut size) = (Instant::now(), from, SMALLEST);
        while next == from || next < bytes.end && began.elapsed() < TURN {
            still_locked(hold.cluster.as_ref(), group)?;
            let (asked, length) = (Instant::now(), size.min(bytes.end - next));
            // The kernel uses the disk's command for zeros, or writes them. It never discards, which promises no zeros.
            let place = (start + next - bytes.start).cast_signed();
            fallocate(&disk, FallocateFlags::FALLOC_FL_ZERO_RANGE, place, length.cast_signed()).at(device.name())?;
            next += length;
            size = if asked.elapsed() < REQUEST { size * 2 } else { size / 2 }.clamp(SMALLEST, largest);
        }
        disk.sync_data().at(device.name()).map(|()| next)
    };
    let next = work();
    hold.release(&vg, reserve);
    next
}
