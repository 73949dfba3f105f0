//! Converts a logical volume's segments to device-mapper targets.

use std::io;
use std::ops::Range;

use lvm2_edit::Shape;
use lvm2_format::{Lv, Mapping, Vg};
use nines_sys::dm::Target;

use super::flush::has_write_cache;
use crate::args::stop::{Context, Result, Stop};
use crate::disks::groups::{Group, World};

/// The device-mapper table of a linear or striped volume. In a clustered group, `sink` returns the device that receives
/// the flush requests for disks without a write cache.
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
    let size = vg.extent_size;
    let missing = group.missing();
    let mut targets = Vec::new();
    for segment in &lv.segments {
        if let Some(Shape::Virtual(kind)) = Shape::without_extents(&segment.kind) {
            let start = u64::from(segment.start) * size;
            let length = u64::from(segment.count) * size;
            targets.push(Target { start, length, kind: kind.into(), params: String::new() });
            continue;
        }
        let Mapping::Striped { stripe_size, areas } = &segment.mapping else {
            return Err(Stop::failed(format_args!("{}/{}: cannot map type {}", vg.name, lv.name, segment.kind)));
        };
        let mut places = Vec::new();
        let mut needs_sink = vg.is_clustered();
        let mut cuts_zeros = false;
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
            if device.has_lost_its_numbers() {
                return Err(Stop::failed(format_args!("{} has failed during this command. Try again.", device.name())));
            }
            let start = vg.pvs[index].pe_start + u64::from(area.extent) * size;
            let end = start + u64::from(segment.area_length()) * size;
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
            cuts_zeros |= device.most_zeros().is_some();
        }
        let sink = if needs_sink {
            Some(sink().at(format_args!("{}/{}: cannot make the helper device for its flushes", vg.name, lv.name))?)
        } else {
            None
        };
        let sectors = u64::from(segment.start) * size..(u64::from(segment.start) + u64::from(segment.count)) * size;
        targets.extend(lines(sectors, &places, stripe_size.unwrap_or_default(), sink, cuts_zeros));
    }
    Ok(targets)
}

/// The refusal of a volume that lies on a missing disk.
pub(super) fn partial(vg: &Vg, lv: &Lv) -> Stop {
    Stop::failed(format_args!(
        "Refusing activation of partial LV {}/{}.  Bring its missing PV back first.",
        vg.name, lv.name
    ))
}

/// The targets that map `sectors` of a volume to `places`, each a device and its first sector, in stripes of `chunk`.
///
/// If a disk `cuts_zeros`, the volume must not pass requests for zeros on. The target `delay` takes none, so the kernel
/// writes them as data.
pub(super) fn lines(
    sectors: Range<u64>,
    places: &[(String, u64)],
    chunk: u64,
    sink: Option<(u32, u32)>,
    cuts_zeros: bool,
) -> Vec<Target> {
    let target = |start, length, kind: &str, params| Target { start, length, kind: kind.into(), params };
    let plain = |start, length, (device, first): &(String, u64)| match sink {
        // The target `delay` takes a device, a start sector and a delay in ms for each of reads, writes and flushes.
        Some((major, minor)) => {
            target(start, length, "delay", format!("{device} {first} 0 {device} {first} 0 {major}:{minor} 0 0"))
        }
        None if cuts_zeros => target(start, length, "delay", format!("{device} {first} 0")),
        None => target(start, length, "linear", format!("{device} {first}")),
    };
    if let [place] = places {
        return vec![plain(sectors.start, sectors.end - sectors.start, place)];
    }
    // The target `striped` can do neither. But a single `delay` line decides for the whole device, so the first chunk of
    // each stripe gets one.
    let skipped = if sink.is_some() || cuts_zeros { chunk } else { 0 };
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
