//! Converts a logical volume's segments to the lines ("targets") of a device-mapper table.
//!
//! Normally these are `linear` or `striped` targets. Two cases use the target `delay` with a delay of zero instead:
//!
//! - It can send flushes to a separate dummy device, the sink. A clustered volume needs that if its disks have no write
//!   cache, see [`super::flush`].
//! - It does not support write-zeroes requests, so the kernel writes zeros as ordinary data. That is needed on a remote
//!   disk that limits the size of such requests.

use std::io;
use std::ops::Range;

use lvm2_edit::Shape;
use lvm2_format::{Lv, Mapping, Vg};
use nines_sys::dm::Target;

use super::flush::has_write_cache;
use crate::args::stop::{Context, Result, Stop};
use crate::disks::groups::{Group, World};

/// The device-mapper table of a linear or striped volume. `sink` returns the major and minor number of the flush sink,
/// and is called only if a segment needs it.
///
/// # Errors
/// A physical volume of the volume is missing, or the volume is neither linear nor striped.
pub fn targets(
    world: &World,
    group: &Group,
    lv: &Lv,
    sink: impl Fn() -> io::Result<(u32, u32)>,
) -> Result<Vec<Target>> {
    let vg = &group.vg;
    let extent_sectors = vg.extent_size;
    let missing = group.missing();
    let mut targets = Vec::new();
    for segment in &lv.segments {
        if let Some(Shape::Virtual(kind)) = Shape::without_extents(&segment.kind) {
            let start = u64::from(segment.start) * extent_sectors;
            let length = u64::from(segment.count) * extent_sectors;
            targets.push(Target { start, length, kind: kind.into(), params: String::new() });
            continue;
        }
        let Mapping::Striped { stripe_size, areas } = &segment.mapping else {
            return Err(Stop::failed(format_args!("{}/{}: cannot map type {}", vg.name, lv.name, segment.kind)));
        };
        // For each stripe, its disk as `major:minor` and its first sector there.
        let mut places = Vec::new();
        let mut needs_sink = vg.is_clustered();
        let mut must_write_zeros_as_data = false;
        for area in areas {
            let index = vg.pvs.iter().position(|pv| pv.key == area.on);
            let Some(index) = index else {
                return Err(Stop::failed(format_args!(
                    "{}/{}: cannot be mapped, because it lies on {}, another volume",
                    vg.name, lv.name, area.on
                )));
            };
            let device = match group.devices[index] {
                Some(device) if !missing.contains(&index) => &world.pvs[device].device,
                _ => return Err(partial(vg, lv)),
            };
            if device.was_removed_since_scan() {
                return Err(Stop::failed(format_args!("{} has failed during this command. Try again.", device.name())));
            }
            let start = vg.pvs[index].pe_start + u64::from(area.extent) * extent_sectors;
            let end = start + u64::from(segment.area_length()) * extent_sectors;
            if end > device.size {
                return Err(Stop::failed(format_args!(
                    "{}/{}: ends at sector {end} of {}, which has only {} sectors",
                    vg.name,
                    lv.name,
                    device.name(),
                    device.size
                )));
            }
            places.push((format!("{}:{}", device.major, device.minor), start));
            needs_sink = needs_sink && !has_write_cache(device);
            must_write_zeros_as_data |= device.most_zeros().is_some();
        }
        let sink = if needs_sink {
            let numbers =
                sink().at(format_args!("{}/{}: cannot make the helper device for its flushes", vg.name, lv.name))?;
            Some(numbers)
        } else {
            None
        };
        let first_sector = u64::from(segment.start) * extent_sectors;
        let end_sector = first_sector + u64::from(segment.count) * extent_sectors;
        targets.extend(lines(
            first_sector..end_sector,
            &places,
            stripe_size.unwrap_or_default(),
            sink,
            must_write_zeros_as_data,
        ));
    }
    Ok(targets)
}

/// The refusal of a volume that lies on a missing disk.
pub(super) fn partial(vg: &Vg, lv: &Lv) -> Stop {
    Stop::activation_refused(format_args!("partial LV {}/{}.  Bring its missing PV back first.", vg.name, lv.name))
}

/// The targets that map `sectors` of a volume to `places`, each a device and its first sector, in stripes of `chunk`.
///
/// Flushes go to `sink`, if there is one. With `must_write_zeros_as_data`, the targets do not accept write-zeroes
/// requests.
pub(super) fn lines(
    sectors: Range<u64>,
    places: &[(String, u64)],
    chunk: u64,
    sink: Option<(u32, u32)>,
    must_write_zeros_as_data: bool,
) -> Vec<Target> {
    let target = |start, length, kind: &str, params| Target { start, length, kind: kind.into(), params };
    let plain = |start, length, (device, first): &(String, u64)| match sink {
        // The target `delay` takes a device, a start sector and a delay in ms for each of reads, writes and flushes.
        Some((major, minor)) => {
            target(start, length, "delay", format!("{device} {first} 0 {device} {first} 0 {major}:{minor} 0 0"))
        }
        None if must_write_zeros_as_data => target(start, length, "delay", format!("{device} {first} 0")),
        None => target(start, length, "linear", format!("{device} {first}")),
    };
    if let [place] = places {
        return vec![plain(sectors.start, sectors.end - sectors.start, place)];
    }
    // The target `striped` can neither redirect flushes nor refuse write-zeroes requests. But a single `delay` line
    // decides for the whole device, so the first chunk of each stripe gets one.
    let skipped = if sink.is_some() || must_write_zeros_as_data { chunk } else { 0 };
    let mut lines = Vec::new();
    if skipped > 0 {
        lines.extend((0..).zip(places).map(|(index, place)| plain(sectors.start + index * chunk, chunk, place)));
    }
    let start = sectors.start + skipped * places.len() as u64;
    if start < sectors.end {
        let rest: Vec<_> = places.iter().map(|(device, first)| format!("{device} {}", first + skipped)).collect();
        lines.push(target(
            start,
            sectors.end - start,
            "striped",
            format!("{} {chunk} {}", places.len(), rest.join(" ")),
        ));
    }
    lines
}
