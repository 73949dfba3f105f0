//! Finds out which reads wait in a gate. The kernel does not say, so the gate is opened for a moment while device-mapper
//! counts the reads in each area of the volume. The good requests end. A read of a bad sector fails, waits again, and so
//! is among the reads of each such round. Each round counts in smaller areas, and only where the last one saw reads.

use std::io;
use std::ops::Range;

use nines_sys::dm::{By, Control};
use replica::counters::{areas, joined, regions};

/// The name under which device-mapper's statistics list the counted ranges.
const PROGRAM: &str = "vg-keeper";
/// A round counts in about this many areas. Each costs the kernel about 100 bytes per CPU.
const AREAS_PER_ROUND: u64 = 4096;
/// The smallest area, in sectors.
const MIN_AREA: u64 = 64;
/// This many sectors are few enough to read them page by page.
const FEW_SECTORS: u64 = 4096;
/// The most sectors that are read page by page, if a busy guest keeps the rounds from narrowing them down further.
const MAX_SECTORS: u64 = 1 << 16;
const MAX_ROUNDS: usize = 4;

/// The ranges of bytes in which the waiting reads lie. `uuid` is the device behind the gate, which has `size` bytes.
/// `let_through` sends the waiting requests to the disk, and returns when they have ended or failed again.
pub fn waiting_reads(
    control: &Control,
    uuid: &str,
    size: u64,
    mut let_through: impl FnMut() -> io::Result<()>,
) -> io::Result<Vec<Range<u64>>> {
    let statistics = Statistics { control, uuid };
    let sectors = narrow(size / 512, |suspects, step| {
        statistics.delete()?;
        statistics.create(suspects, step)?;
        let_through()?;
        statistics.areas_with_reads()
    });
    statistics.delete()?;
    Ok(sectors?.into_iter().map(|range| range.start * 512..range.end * 512).collect())
}

/// vg-keeper's counters on the device `uuid`.
struct Statistics<'a> {
    control: &'a Control,
    uuid: &'a str,
}

impl Statistics<'_> {
    /// Counts the requests within `ranges`, in areas of `step` sectors.
    fn create(&self, ranges: &[Range<u64>], step: u64) -> io::Result<()> {
        for Range { start, end } in ranges {
            self.send(&format!("@stats_create {start}+{} {step} {PROGRAM}", end - start))?;
        }
        Ok(())
    }

    fn areas_with_reads(&self) -> io::Result<Vec<Range<u64>>> {
        let mut read = Vec::new();
        for region in self.regions()? {
            let areas = areas(&self.send(&format!("@stats_print {region}"))?).ok_or(io::ErrorKind::InvalidData)?;
            read.extend(areas.into_iter().filter(|area| area.reads > 0).map(|area| area.sectors));
        }
        Ok(read)
    }

    fn delete(&self) -> io::Result<()> {
        for region in self.regions()? {
            self.send(&format!("@stats_delete {region}"))?;
        }
        Ok(())
    }

    fn regions(&self) -> io::Result<Vec<String>> {
        Ok(regions(&self.send(&format!("@stats_list {PROGRAM}"))?))
    }

    fn send(&self, message: &str) -> io::Result<String> {
        self.control.message(By::Uuid(self.uuid), message)
    }
}

/// Narrows a volume of this many `sectors` down to the ranges with waiting reads. The result is empty if too many
/// sectors remain. `round` counts in areas of a given number of sectors, within the given ranges, and returns the areas
/// with reads.
fn narrow(
    sectors: u64,
    mut round: impl FnMut(&[Range<u64>], u64) -> io::Result<Vec<Range<u64>>>,
) -> io::Result<Vec<Range<u64>>> {
    let length = |ranges: &[Range<u64>]| ranges.iter().map(|range| range.end - range.start).sum::<u64>();
    let mut suspects: Vec<_> = std::iter::once(0..sectors).collect();
    for _ in 0..MAX_ROUNDS {
        let step = length(&suspects).div_ceil(AREAS_PER_ROUND).next_power_of_two().max(MIN_AREA);
        let mut read = round(&suspects, step)?;
        read.sort_by_key(|range| range.start);
        suspects = joined(&read);
        if length(&suspects) <= FEW_SECTORS {
            break;
        }
    }
    Ok(if length(&suspects) <= MAX_SECTORS { suspects } else { Vec::new() })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn one_read_among_hundreds_of_a_busy_guest_is_found_in_a_few_rounds_at_any_size() {
        for (sectors, most_rounds) in [(1u64 << 16, 2), (1 << 31, 3), (1 << 35, 4)] {
            let bad = sectors / 3;
            let mut rounds = 0;
            let mut random = 1u64;
            let found = narrow(sectors, |suspects, step| {
                rounds += 1;
                let others = (0..200).map(|_| {
                    random = random.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1);
                    (random >> 20) % sectors
                });
                let area = |at: u64| {
                    let Range { start, end } = suspects.iter().find(|range| range.contains(&at))?;
                    let first = start + (at - start) / step * step;
                    Some((first, (first + step).min(*end)))
                };
                let read: std::collections::BTreeSet<_> = others.chain([bad]).filter_map(area).collect();
                Ok(read.into_iter().map(|(start, end)| start..end).collect())
            });
            assert!(found.unwrap().iter().any(|range| range.contains(&bad)) && rounds <= most_rounds, "{sectors}");
        }
    }
}
