//! Arguments of the form `DEVICE[:EXTENTS]...` or `@TAG`: the part of a group that a command may allocate.

use std::path::Path;

use lvm2_edit::{Run, allocatable};

use crate::args::stop::{Result, Stop};
use crate::changes::opened::Opened;
use crate::disks::dev;

/// The extents that the arguments name, in their order. Without arguments, all of the group. Failed disks are left
/// out, and so are extents beyond the end of a disk that has shrunk.
///
/// # Errors
/// A device is not in the group or not allocatable, a range cannot be read, or two overlap.
pub fn named(opened: &Opened, devices: &[String]) -> Result<Vec<Run>> {
    let vg = opened.vg();
    let mut all = allocatable(&vg);
    let failed = opened.group().failed();
    all.retain(|run| !failed.contains(&run.pv));
    for run in &mut all {
        let Some(found) = opened.group().devices[run.pv] else { continue };
        let sectors = (opened.world.pvs[found].size / 512).saturating_sub(vg.pvs[run.pv].pe_start);
        run.count = run.count.min(u32::try_from(sectors / vg.extent_size).unwrap_or(u32::MAX));
    }
    if devices.is_empty() { Ok(all) } else { among(opened, &all, devices) }
}

/// The extents that one argument names, also on a device that is not allocatable.
///
/// # Errors
/// As [`named`].
pub fn source(opened: &Opened, text: &str) -> Result<Vec<Run>> {
    let vg = opened.vg();
    let all: Vec<_> =
        vg.pvs.iter().enumerate().map(|(pv, found)| Run { pv, start: 0, count: found.pe_count }).collect();
    among(opened, &all, &[text.to_owned()])
}

/// Splits an argument into the device and its ranges. The name of a device can contain colons itself.
#[must_use]
pub fn split(text: &str) -> (&str, &str) {
    match text.split_once(':') {
        Some(parts) if !Path::new(text).exists() => parts,
        _ => (text, ""),
    }
}

/// The index in the group of the disk with this path or UUID. Only the UUID names a missing disk, and the same disk on
/// every host.
///
/// # Errors
/// The group has no such disk.
pub fn disk(opened: &Opened, name: &str) -> Result<usize> {
    let vg = opened.vg();
    let by_path = || opened.member(dev::find(&opened.world.devices, name).ok()?);
    vg.pvs.iter().position(|pv| pv.id.to_string() == name).or_else(by_path).ok_or_else(|| {
        Stop::failed(format_args!("Physical Volume \"{name}\" not found in Volume Group \"{}\".", vg.name))
    })
}

/// The parts of `all` that the arguments `devices` select.
fn among(opened: &Opened, all: &[Run], devices: &[String]) -> Result<Vec<Run>> {
    let mut named: Vec<Run> = Vec::new();
    for text in devices {
        if let Some(tag) = text.strip_prefix('@') {
            let vg = opened.vg();
            let is_new =
                |run: &&Run| vg.pvs[run.pv].tags.iter().any(|it| it == tag) && named.iter().all(|it| it.pv != run.pv);
            let tagged: Vec<Run> = all.iter().filter(is_new).copied().collect();
            named.extend(tagged);
            continue;
        }
        let (path, ranges) = split(text);
        let pv = disk(opened, path)?;
        let Some(whole) = all.iter().find(|run| run.pv == pv) else {
            return Err(Stop::failed(format_args!("Physical Volume \"{path}\" is not allocatable.")));
        };
        let mut runs = Vec::new();
        for text in ranges.split(':').filter(|text| !text.is_empty()) {
            let (first, last) =
                range(text).ok_or_else(|| Stop::usage(format_args!("Physical extent parsing error at {text}")))?;
            let end = last.saturating_add(1).min(whole.count);
            runs.push(Run { pv, start: first, count: end.saturating_sub(first) });
        }
        if runs.is_empty() {
            runs.push(*whole);
        }
        for run in runs {
            if let Some(other) = named.iter().find(|other| other.overlaps(&run)) {
                let [new, old] = [run, *other].map(|run| format!("{}-{}", run.start, run.end() - 1));
                return Err(Stop::failed(format_args!("Overlapping PE ranges specified ({new}, {old}) on {path}.")));
            }
            named.push(run);
        }
    }
    if named.is_empty() {
        return Err(Stop::failed("No specified PVs have space available."));
    }
    Ok(named)
}

/// Reads the first and the last extent of `10-20`, `30-`, `-5`, `7` or `10+4`.
fn range(text: &str) -> Option<(u32, u32)> {
    let number = |text: &str, default: u32| if text.is_empty() { Some(default) } else { text.parse().ok() };
    if let Some((start, count)) = text.split_once('+') {
        let start: u32 = number(start, 0)?;
        let count = count.parse::<u32>().ok().filter(|count| *count > 0)?;
        return Some((start, start.checked_add(count - 1)?));
    }
    let (first, last) = match text.split_once('-') {
        Some((first, last)) => (number(first, 0)?, number(last, u32::MAX)?),
        None => (text.parse().ok()?, text.parse().ok()?),
    };
    (first <= last).then_some((first, last))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ranges_of_extents_are_read_as_lvm2_reads_them() {
        for (text, wanted) in [
            ("10-20", Some((10, 20))),
            ("30-", Some((30, u32::MAX))),
            ("-5", Some((0, 5))),
            ("7", Some((7, 7))),
            ("10+4", Some((10, 13))),
            ("20-10", None),
            ("x", None),
            ("1+0", None),
        ] {
            assert_eq!(range(text), wanted, "{text}");
        }
    }
}
