//! Tracks which areas of a raid1 volume were written since its last backup, so that the next backup reads only those.
//!
//! Before it takes its snapshot, a backup starts device-mapper's I/O counters on the device that combines the legs. The
//! counters are named with the backup's "mark", a hexadecimal id. They disappear with that device, so a host that
//! deactivates the volume first adds them to the [`Map`], which is stored in the cluster.
//!
//! The next host starts counters with the same mark only if the record of the legs still has the revision that the map
//! has noted. Every version of vg-tool changes that revision at each activation, so no uncounted write can lie in
//! between. Wherever the counters exist, they and the map together have every write since the backup.

use std::{fs, io};

use nines_proto::ctl::Client;
use nines_proto::records::keys::CHANGES;
use nines_proto::records::room::takes_map;
use serde::{Deserialize, Serialize};

use crate::counters::{areas, regions};

/// The name under which device-mapper's statistics list these counters.
const PROGRAM: &str = "domu-backup";
const COUNTERS_MEMORY: &str = "/sys/module/dm_mod/parameters/stats_current_allocated_bytes";
const POSSIBLE_CPUS: &str = "/sys/devices/system/cpu/possible";
/// The most areas in a volume. Each costs the kernel 120 bytes, and 104 for each CPU.
const MAX_AREAS: u64 = 16_384;
/// The smallest area, in sectors.
const MIN_AREA: u64 = 32_768;

/// A bitmap of the areas of a volume that were written. It is the value of the key `lvm/changes/ID`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Map {
    /// The id of the backup since which the writes are counted.
    pub mark: String,
    /// The size of the volume.
    pub sectors: u64,
    /// The sectors in an area.
    area: u64,
    /// A hexadecimal digit for each four areas, with the first one in its lowest bit.
    written: String,
    /// The revision of the record of the legs when the last counters were added. 0: none were.
    pub closed: u64,
}

impl Map {
    #[must_use]
    pub fn new(mark: &str, sectors: u64) -> Self {
        let area = sectors.div_ceil(MAX_AREAS).next_power_of_two().max(MIN_AREA);
        let written = (0..sectors.div_ceil(area).div_ceil(4)).map(|_| '0').collect();
        Self { mark: mark.into(), sectors, area, written, closed: 0 }
    }

    /// Reads the value of a key. `None`: it is no map that this version would have written.
    #[must_use]
    pub fn parse(text: &str) -> Option<Self> {
        let map: Self = serde_json::from_str(text).ok()?;
        let new = Self::new("", map.sectors);
        let fits = map.area == new.area && map.written.len() == new.written.len();
        let is_hex = |text: &str| text.bytes().all(|it| it.is_ascii_hexdigit());
        let has_mark = !map.mark.is_empty() && is_hex(&map.mark);
        if fits && has_mark && is_hex(&map.written) { Some(map) } else { None }
    }

    /// Reads the map of the volume with this id. `None`: there is no valid one, or the cluster does not answer.
    pub fn current(client: &mut Client, id: &str) -> Option<Self> {
        let (_, entry) = client.current_key(&format!("{CHANGES}{id}")).ok()?;
        Self::parse(&entry?.value)
    }

    /// As [`Self::current`], from this host's copy of the key. So the caller must just have read another key with a
    /// majority.
    pub fn last_seen(client: &mut Client, id: &str) -> Option<Self> {
        let (_, entry) = client.last_seen_key(&format!("{CHANGES}{id}")).ok()?;
        Self::parse(&entry?.value)
    }

    /// Stores or deletes the map. The caller has the volume's lock, or that of its group.
    ///
    /// # Errors
    /// The cluster has no majority, or no room for one more map.
    pub fn put(client: &mut Client, id: &str, map: Option<&Self>) -> io::Result<()> {
        let key = format!("{CHANGES}{id}");
        let value = map.map(serde_json::to_string).transpose()?;
        let (_, entry) = client.current_key(&key).map_err(io::Error::other)?;
        let revision = entry.map_or(0, |entry| entry.revision);
        if revision == 0 && value.is_none() {
            return Ok(());
        }
        let length = key.len() + value.as_ref().map_or(0, String::len);
        if revision == 0 && !takes_map(client.status().map_err(io::Error::other)?.fill, length) {
            return Err(io::Error::other(
                "the cluster's keys have no room to record this volume's changes since its last backup",
            ));
        }
        client.replace(&key, value, revision).map(drop).map_err(io::Error::other)
    }

    /// Whether the area with this byte may have changed.
    #[must_use]
    pub fn has(&self, offset: u64) -> bool {
        let area = offset / 512 / self.area;
        let digit = usize::try_from(area / 4).ok().and_then(|place| self.written.as_bytes().get(place));
        let Some(bits) = digit.and_then(|digit| char::from(*digit).to_digit(16)) else { return true };
        (bits >> (area % 4)) & 1 == 1
    }

    /// Adds the writes in an answer to `@stats_print`. `None`: it does not cover the volume.
    fn with(self, counters: &str) -> Option<Self> {
        // A counter may stand for several areas of the map.
        let counted = areas(counters)?;
        let is_written = |start: u64| {
            let end = self.sectors.min(start + self.area);
            let counter = counted.get(counted.partition_point(|it| it.sectors.end <= start))?;
            let covers = counter.sectors.start <= start && end <= counter.sectors.end;
            covers.then(|| counter.written != (0, 0) || self.has(start * 512))
        };
        let starts = (0..self.sectors.div_ceil(self.area)).map(|index| index * self.area);
        let written = starts.map(is_written).collect::<Option<Vec<_>>>()?;
        let digit = |four: &[bool]| char::from_digit(four.iter().rfold(0, |bits, bit| bits << 1 | u32::from(*bit)), 16);
        Some(Self { written: written.chunks(4).map(digit).collect::<Option<_>>()?, ..self })
    }
}

/// The counters of one device. The function sends a message to that device.
#[derive(Debug)]
pub struct Counters<F>(pub F);

impl<F: Fn(&str) -> io::Result<String>> Counters<F> {
    /// Starts counting the writes under the map's mark.
    ///
    /// # Errors
    /// They would take too much of the host's memory.
    pub fn start(&self, map: &Map) -> io::Result<()> {
        // A volume's former counters go when its backup is complete, so their successors take no more.
        if !self.exist() && is_memory_used_up() {
            return Err(io::Error::other(
                "the counters of changed blocks, for backups, use an eighth of this host's memory already: raise \
                 dom0_mem",
            ));
        }
        // So a host with many CPUs needs no more memory than one with four.
        let area = map.area * possible_cpus().div_ceil(4).next_power_of_two();
        self.send(&format!("@stats_create 0+{} {area} {PROGRAM} {}", map.sectors, map.mark)).map(drop)
    }

    #[must_use]
    pub fn exist(&self) -> bool {
        self.regions(|_| true).is_ok_and(|regions| !regions.is_empty())
    }

    /// Adds the writes on this host. `None`: they were not all counted.
    #[must_use]
    pub fn add_to(&self, map: Map) -> Option<Map> {
        let region = self.regions(|mark| mark == map.mark).ok()?.pop()?;
        map.with(&self.send(&format!("@stats_print {region}")).ok()?)
    }

    /// Deletes all counters but those of the mark `kept`.
    ///
    /// # Errors
    /// The kernel refuses.
    pub fn stop_others(&self, kept: Option<&str>) -> io::Result<()> {
        let others = self.regions(|mark| Some(mark) != kept)?;
        others.iter().try_for_each(|region| self.send(&format!("@stats_delete {region}")).map(drop))
    }

    fn send(&self, message: &str) -> io::Result<String> {
        (self.0)(message)
    }

    /// A line of the list is `ID: START+LENGTH AREA PROGRAM MARK`.
    fn regions(&self, is_wanted: impl Fn(&str) -> bool) -> io::Result<Vec<String>> {
        let list = self.send(&format!("@stats_list {PROGRAM}"))?;
        Ok(list.lines().filter(|line| line.split(' ').nth(4).is_some_and(&is_wanted)).flat_map(regions).collect())
    }
}

/// Whether all counters take an eighth of the host's memory. The kernel's own limit is a quarter. The rest of that is for
/// pvmove, and for the search for bad sectors.
fn is_memory_used_up() -> bool {
    let number = |file: &str, word| fs::read_to_string(file).ok()?.split_whitespace().nth(word)?.parse::<u64>().ok();
    let used = number(COUNTERS_MEMORY, 0);
    let total_kib = number("/proc/meminfo", 1);
    match (used, total_kib) {
        (Some(used), Some(total_kib)) => used >= (total_kib << 10) / 8,
        _ => false,
    }
}

fn possible_cpus() -> u64 {
    let range = fs::read_to_string(POSSIBLE_CPUS).unwrap_or_default();
    let last = range.trim().rsplit('-').next().and_then(|number| number.parse::<u64>().ok());
    last.unwrap_or(0) + 1
}

#[cfg(test)]
mod tests {
    use super::*;

    const GOLDEN: &str = include_str!("../../../tests/golden/records/changes.json");

    #[test]
    fn a_map_has_its_golden_bytes_and_fits_into_a_key_at_any_size() {
        let text = GOLDEN.trim_end();
        assert_eq!(serde_json::to_string(&Map::parse(text).unwrap()).unwrap(), text);
        assert!((0..text.len()).all(|end| Map::parse(&text[..end]).is_none()));
        for map in (0..64).flat_map(|bit| [1 << bit, (1 << bit) + 1]).map(|sectors| Map::new("a", sectors)) {
            let text = serde_json::to_string(&map).unwrap();
            assert!(text.len() < 4200 && Map::parse(&text) == Some(map));
        }
    }

    #[test]
    fn a_counter_marks_all_areas_that_it_stands_for_and_a_gap_marks_none() {
        let counters = "0+131072 0 0 0 0 1 0 8 0 0 0 0 0 0\n131072+32768 0 0 0 0 0 0 0 0 0 0 0 0 0\n";
        let map = Map::new("aa", 163_840).with(counters).unwrap();
        assert_eq!([0, 1, 2, 3, 4].map(|area| map.has(area << 24)), [true, true, true, true, false]);
        assert!(counters.lines().all(|line| Map::new("aa", 163_840).with(line).is_none()));
    }

    #[test]
    fn only_the_counters_of_its_own_mark_are_added() {
        let line =
            |area: u64| format!("{}+32768 9 0 9 0 {1} 0 {1} 0 0 0 0 0 0\n", area * MIN_AREA, u8::from(area == 4));
        let counters = Counters(|message: &str| match message {
            "@stats_print 3" => Ok((0..5).map(line).collect()),
            _ => Ok("2: 0+163840 32768 domu-backup ff\n3: 0+163840 32768 domu-backup 5e1f\n".into()),
        });
        let map = counters.add_to(Map::parse(GOLDEN).unwrap()).unwrap();
        assert_eq!([0, 1, 2, 3, 4].map(|area| map.has(area << 24)), [false, true, false, false, true]);
        assert_eq!(counters.add_to(Map::new("aa", 163_840)), None);
    }
}
