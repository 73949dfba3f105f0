//! Parses the answers of device-mapper's statistics, which count the finished requests in each area of a device (Linux,
//! `Documentation/admin-guide/device-mapper/statistics.rst`). A request that has failed counts too. Backups, moves and
//! the search for bad sectors use them to learn where a volume is read or written.

use std::ops::Range;

/// The counters of one range of sectors.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Area {
    pub sectors: Range<u64>,
    pub reads: u64,
    /// The number of writes to the area, and the number of sectors written.
    pub written: (u64, u64),
}

/// Reads the answer to `@stats_print`. `None`: it has an unknown form.
#[must_use]
pub fn areas(text: &str) -> Option<Vec<Area>> {
    let areas = text.lines().map(area).collect::<Option<Vec<_>>>()?;
    if areas.is_empty() { None } else { Some(areas) }
}

/// Reads the ids of the regions from the answer to `@stats_list`.
#[must_use]
pub fn regions(text: &str) -> Vec<String> {
    text.lines().filter_map(|line| line.split_once(':')).map(|(id, _)| id.to_owned()).collect()
}

/// Joins ranges that touch. They must be in their order.
#[must_use]
pub fn joined(ranges: &[Range<u64>]) -> Vec<Range<u64>> {
    ranges.chunk_by(|a, b| a.end == b.start).map(|run| run[0].start..run[run.len() - 1].end).collect()
}

/// Reads a line `START+LENGTH`, four counters of reads, and the same four of writes.
fn area(line: &str) -> Option<Area> {
    let numbers = line.split([' ', '+']).take(10).map(|word| word.parse().ok()).collect::<Option<Vec<u64>>>()?;
    let [start, length, reads, _, _, _, writes, _, sectors, _] = numbers[..] else { return None };
    Some(Area { sectors: start..start.checked_add(length)?, reads, written: (writes, sectors) })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_line_of_the_kernels_statistics_is_read_and_a_cut_one_is_refused() {
        let line = "8192+64 3 0 24 1 5 0 40 2 0 3 3 1 2";
        assert_eq!(areas(line), Some(vec![Area { sectors: 8192..8256, reads: 3, written: (5, 40) }]));
        assert!((0..="8192+64 3 0 24 1 5 0 40 ".len()).all(|end| areas(&line[..end]).is_none()));
    }
}
