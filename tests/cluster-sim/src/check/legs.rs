//! Checks the volume that a host mirrors: its guest loses nothing that it has written or read, and two legs that the log
//! lists as current are equal. The data of a leg is the number of the last write to each region.

use cluster_engine::state::keys::Keys;
use nines_proto::records::keys::MIRRORS;
use nines_proto::records::mirrors::Mirror;

use super::{Verdict, must};

/// The true state of the host-mirrored volume. It does not depend on what the hosts believe.
#[derive(Debug, Default)]
pub struct Legs {
    /// The newest write to each region that the guest knows of. A write that was under way in a crash may be lost, but
    /// not after the guest has read it.
    known: Vec<u64>,
    /// The revision of the record at the last write, and which legs it lists as current.
    record: (u64, [bool; 2]),
    /// The legs from which that record would let an administrator start, if only that leg were left.
    offered: [bool; 2],
}

impl Legs {
    /// The legs that were current when the last write was acknowledged.
    #[must_use]
    pub fn current(&self) -> [bool; 2] {
        self.record.1
    }

    /// A leg has only `durable` left. If it is still current, the guest has crashed too, and may lose what it had not flushed.
    pub fn forgive(&mut self, volume: &str, keys: &Keys, leg: usize, durable: &[u64]) {
        let key = format!("{MIRRORS}{volume}");
        let mirror = keys.list(&key).find_map(|(_, entry)| serde_json::from_str::<Mirror>(&entry.value).ok());
        if mirror.is_none_or(|mirror| !mirror.is_old(leg)) {
            self.known.iter_mut().zip(durable).for_each(|(known, durable)| *known = (*known).min(*durable));
        }
    }

    /// D2: the guest never reads older data than it wrote or read before. It skips the region `busy`, which it writes.
    ///
    /// # Errors
    /// The leg that the guest reads from has older data.
    pub fn d2_reads_what_it_knows(&mut self, leg: &[u64], busy: usize) -> Verdict {
        self.known.resize(leg.len(), 0);
        must("d2_reads_what_it_knows", self.is_on(leg), || {
            format!("the guest knows {:?}, and reads {leg:?}", self.known)
        })?;
        (0..leg.len()).filter(|region| *region != busy).for_each(|region| self.known[region] = leg[region]);
        Ok(())
    }

    /// D3: when the write `number` to `region` is acknowledged, the current legs of `volume` are equal, and have all
    /// data that the guest has written or read.
    ///
    /// # Errors
    /// No leg is current, a current one lacks data, or the two differ.
    pub fn d3_current_legs_are_whole(
        &mut self,
        (region, number): (usize, u64),
        volume: &str,
        keys: &Keys,
        legs: [&[u64]; 2],
    ) -> Verdict {
        self.known.resize(legs[0].len(), 0);
        self.known[region] = number;
        if let Some((_, entry)) =
            keys.list(&format!("{MIRRORS}{volume}")).next().filter(|(_, it)| it.revision != self.record.0)
        {
            let mirror: Mirror = serde_json::from_str(&entry.value).unwrap_or_default();
            self.record =
                (entry.revision, [0, 1].map(|leg| mirror.legs.get(leg).is_some_and(|leg| leg.copy.is_in_sync())));
            self.offered = [[true, false], [false, true]].map(|usable| mirror.acceptable(&usable).is_some());
        }
        let current = self.current();
        let what = || format!("the guest knows {:?}, the legs have {legs:?}, current: {current:?}", self.known);
        let have_all = current.contains(&true) && (0..2).all(|leg| !current[leg] || self.is_on(legs[leg]));
        must("d3_current_legs_are_whole", have_all && (current != [true; 2] || legs[0] == legs[1]), what)
    }

    /// D2: whatever an administrator accepts, the volume does not start from a leg that has another volume's data.
    ///
    /// # Errors
    /// The record at the last write offers such a leg.
    pub fn d2_foreign_data_is_not_offered(&self, is_foreign: [bool; 2]) -> Verdict {
        let is_safe = (0..2).all(|leg| !(is_foreign[leg] && self.offered[leg]));
        must("d2_foreign_data_is_not_offered", is_safe, || {
            format!("foreign: {is_foreign:?}, offered: {:?}", self.offered)
        })
    }

    fn is_on(&self, leg: &[u64]) -> bool {
        leg.iter().zip(&self.known).all(|(has, known)| has >= known)
    }
}
