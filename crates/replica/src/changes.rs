//! Where a raid1 volume was written since its last backup.
//!
//! Before its snapshot, a backup starts counters on the device with the legs, under the name of its mark. They end with
//! that device, so a host that gives the volume up first adds them to the [`Map`] in the cluster. The next host starts
//! counters of that name only if the record of the legs still has the same revision: every version changes it at each
//! activation. So wherever the counters exist, they and the map have every write since the mark.

use std::io;

use nines_proto::ctl::Client;
use nines_proto::records::keys::CHANGES;
use nines_proto::records::room::takes_map;
use serde::{Deserialize, Serialize};

use crate::counters::{areas, regions};

const PROGRAM: &str = "domu-backup";
/// The most areas in a volume. Each costs the kernel 120 bytes, and 104 for each processor.
const AREAS: u64 = 16_384;
/// The smallest area, in sectors.
const SMALLEST: u64 = 32_768;

/// The key `lvm/changes/ID`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Map {
    pub mark: String,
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
        let area = sectors.div_ceil(AREAS).next_power_of_two().max(SMALLEST);
        let written = (0..sectors.div_ceil(area).div_ceil(4)).map(|_| '0').collect();
        Self { mark: mark.into(), sectors, area, written, closed: 0 }
    }

    /// `None`: this version would not have written that.
    #[must_use]
    pub fn parse(text: &str) -> Option<Self> {
        let map: Self = serde_json::from_str(text).ok()?;
        let (new, is_plain) = (Self::new("", map.sectors), |text: &str| text.bytes().all(|it| it.is_ascii_hexdigit()));
        let fits = (map.area, map.written.len()) == (new.area, new.written.len());
        (fits && !map.mark.is_empty() && is_plain(&map.mark) && is_plain(&map.written)).then_some(map)
    }

    /// The map of the volume with this id. With `stale`, the caller must just have read another key with a majority.
    pub fn get(client: &mut Client, id: &str, stale: bool) -> Option<Self> {
        Self::parse(&client.get(&format!("{CHANGES}{id}"), stale).ok()?.1?.value)
    }

    /// Stores or deletes the map. The caller has the volume's lock, or that of its group.
    ///
    /// # Errors
    /// The cluster has no majority, or no room for one more map.
    pub fn put(client: &mut Client, id: &str, map: Option<&Self>) -> io::Result<()> {
        let (key, value) = (format!("{CHANGES}{id}"), map.map(serde_json::to_string).transpose()?);
        let revision = client.get(&key, false).map_err(io::Error::other)?.1.map_or(0, |entry| entry.revision);
        if revision == 0 && value.is_none() {
            return Ok(());
        }
        let length = key.len() + value.as_ref().map_or(0, String::len);
        if revision == 0 && !takes_map(client.status().map_err(io::Error::other)?.fill, length) {
            return Err(io::Error::other("the cluster's keys have no room for another map of changes"));
        }
        client.replace(&key, value, revision).map(drop).map_err(io::Error::other)
    }

    /// Whether the area with this byte may have changed.
    #[must_use]
    pub fn has(&self, offset: u64) -> bool {
        let area = offset / 512 / self.area;
        let digit = usize::try_from(area / 4).ok().and_then(|place| self.written.as_bytes().get(place));
        digit.and_then(|digit| char::from(*digit).to_digit(16)).is_none_or(|digit| digit >> (area % 4) & 1 == 1)
    }

    fn with(self, counters: &str) -> Option<Self> {
        let areas = areas(counters).filter(|all| all.len() as u64 == self.sectors.div_ceil(self.area))?;
        let written = Vec::from_iter(areas.iter().map(|it| it.written != (0, 0) || self.has(it.sectors.start * 512)));
        let digit = |four: &[bool]| char::from_digit(four.iter().rfold(0, |bits, bit| bits << 1 | u32::from(*bit)), 16);
        Some(Self { written: written.chunks(4).map(digit).collect::<Option<_>>()?, ..self })
    }
}

/// The counters of one device. The function sends a message to that device.
#[derive(Debug)]
pub struct Counters<F>(pub F);

impl<F: Fn(&str) -> io::Result<String>> Counters<F> {
    /// # Errors
    /// The kernel has no memory for them.
    pub fn start(&self, map: &Map) -> io::Result<()> {
        self.0(&format!("@stats_create 0+{} {} {PROGRAM} {}", map.sectors, map.area, map.mark)).map(drop)
    }

    #[must_use]
    pub fn exist(&self) -> bool {
        self.regions(|_| true).is_ok_and(|regions| !regions.is_empty())
    }

    /// Adds the writes on this host. `None`: they were not all counted.
    #[must_use]
    pub fn add_to(&self, map: Map) -> Option<Map> {
        let region = self.regions(|mark| mark == map.mark).ok()?.pop()?;
        map.with(&self.0(&format!("@stats_print {region}")).ok()?)
    }

    /// Deletes all counters but those of the mark `kept`.
    ///
    /// # Errors
    /// The kernel refuses.
    pub fn stop_others(&self, kept: Option<&str>) -> io::Result<()> {
        let others = self.regions(|mark| Some(mark) != kept)?;
        others.iter().try_for_each(|region| self.0(&format!("@stats_delete {region}")).map(drop))
    }

    /// A line of the list is `ID: START+LENGTH AREA PROGRAM MARK`.
    fn regions(&self, is_wanted: impl Fn(&str) -> bool) -> io::Result<Vec<String>> {
        let list = self.0(&format!("@stats_list {PROGRAM}"))?;
        Ok(list.lines().filter(|line| line.split(' ').nth(4).is_some_and(&is_wanted)).flat_map(regions).collect())
    }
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
    fn only_the_counters_of_its_own_mark_are_added() {
        let line =
            |area: u64| format!("{}+32768 9 0 9 0 {1} 0 {1} 0 0 0 0 0 0\n", area * SMALLEST, u8::from(area == 4));
        let counters = Counters(|message: &str| match message {
            "@stats_print 3" => Ok((0..5).map(line).collect()),
            _ => Ok("2: 0+163840 32768 domu-backup ff\n3: 0+163840 32768 domu-backup 5e1f\n".into()),
        });
        let map = counters.add_to(Map::parse(GOLDEN).unwrap()).unwrap();
        assert_eq!([0, 1, 2, 3, 4].map(|area| map.has(area << 24)), [false, true, false, false, true]);
        assert_eq!(counters.add_to(Map::new("aa", 163_840)), None);
    }
}
