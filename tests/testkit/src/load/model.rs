//! Decides which data a read may return while there are unfinished writes to the same sectors.
//!
//! Frames arrive in the order in which they are sent, and a target must execute overlapping requests in the order of
//! arrival. So a read must return the newest write before it that was not lost on the network. Nobody knows at first
//! which writes were lost. If a read returns an older write, all writes between the two must have been lost. If the
//! target answers one of them later, it has made an error.

use std::collections::HashMap;

/// An error of the target.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Wrong {
    /// A read returned data that cannot be on the disk.
    Data,
    /// The target executed a write after a later read, which did not see the write.
    Order,
}

/// One transmission of a write.
#[derive(Debug, Clone, Copy)]
struct Sending {
    first: u64,
    sectors: u8,
    write: u64,
    /// A later read did not find this write.
    missed: bool,
}

/// The writes that a read may find in one sector, the newest last, as (transmission number, write number). Transmission
/// 0 stands for the last write that is certainly on the disk.
type Candidates = Vec<(u64, u64)>;

/// What a read may return. This is decided when the read is sent.
#[derive(Debug, Clone, Default)]
pub struct Expected {
    first: u64,
    sectors: Vec<Candidates>,
}

/// The known contents of the disk, and the unfinished writes.
#[derive(Debug)]
pub struct Model {
    /// For each sector, the last write that is certainly on the disk; 0 for none.
    certain: Vec<u64>,
    /// For each sector, the transmissions after that write that have no answer yet, in order.
    open: HashMap<u64, Candidates>,
    sendings: HashMap<u64, Sending>,
    last: u64,
}

impl Model {
    /// A disk with unknown contents.
    #[must_use]
    pub fn new(sectors: usize) -> Self {
        Self { certain: vec![0; sectors], open: HashMap::new(), sendings: HashMap::new(), last: 0 }
    }

    /// Call this when a write is sent, also when it is sent again. Returns the number of the transmission.
    pub fn sends(&mut self, first: u64, sectors: u8, write: u64) -> u64 {
        self.last += 1;
        self.sendings.insert(self.last, Sending { first, sectors, write, missed: false });
        for sector in first..first + u64::from(sectors) {
            self.open.entry(sector).or_default().push((self.last, write));
        }
        self.last
    }

    /// Call this when a transmission is answered.
    ///
    /// # Errors
    /// The target has executed the write after a later read.
    pub fn answered(&mut self, number: u64) -> Result<(), Wrong> {
        let Some(Sending { first, sectors, write, missed }) = self.sendings.remove(&number) else { return Ok(()) };
        for sector in first..first + u64::from(sectors) {
            let Some(open) = self.open.get_mut(&sector) else { continue };
            // This write is certain now, and has overwritten all earlier ones.
            let Some(at) = open.iter().position(|(other, _)| *other == number) else { continue };
            open.drain(..=at);
            if open.is_empty() {
                self.open.remove(&sector);
            }
            self.certain[index(sector)] = write;
        }
        if missed { Err(Wrong::Order) } else { Ok(()) }
    }

    /// Call this when a read is sent.
    #[must_use]
    pub fn expects(&self, first: u64, sectors: u8) -> Expected {
        let candidates = |sector| {
            let mut candidates = vec![(0, self.certain[index(sector)])];
            candidates.extend(self.open.get(&sector).into_iter().flatten());
            candidates
        };
        Expected { first, sectors: (first..first + u64::from(sectors)).map(candidates).collect() }
    }

    /// Call this when a read is answered. `writes` has the write that was found in each sector: 0 for data from before
    /// this run, and `None` for damaged data.
    ///
    /// # Errors
    /// A sector contains a write that the read cannot have found.
    pub fn found(&mut self, expected: &Expected, writes: impl Iterator<Item = Option<u64>>) -> Result<(), Wrong> {
        for (candidates, found) in expected.sectors.iter().zip(writes) {
            let at = candidates.iter().rposition(|(_, write)| Some(*write) == found).ok_or(Wrong::Data)?;
            for (newer, _) in &candidates[at + 1..] {
                // If the newer write was answered, it was not lost, so the read should have found it.
                self.sendings.get_mut(newer).ok_or(Wrong::Data)?.missed = true;
            }
        }
        Ok(())
    }

    /// Whether the contents of any of these sectors are known.
    #[must_use]
    pub fn knows(&self, first: u64, sectors: u8) -> bool {
        (first..first + u64::from(sectors)).any(|sector| self.certain[index(sector)] != 0)
    }
}

impl Expected {
    /// The first sector of the read.
    #[must_use]
    pub fn first(&self) -> u64 {
        self.first
    }
}

fn index(sector: u64) -> usize {
    usize::try_from(sector).unwrap_or(usize::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn found(model: &mut Model, expected: &Expected, write: u64) -> Result<(), Wrong> {
        model.found(expected, [Some(write)].into_iter())
    }

    #[test]
    fn a_read_must_find_the_last_write_before_it() {
        let mut model = Model::new(8);
        let before = model.expects(3, 1);
        let first = model.sends(3, 1, 10);
        let second = model.sends(2, 2, 11);
        let between = model.expects(3, 1);
        assert_eq!(model.answered(first), Ok(()));
        assert_eq!(model.answered(second), Ok(()));
        assert_eq!(found(&mut model, &before, 10), Err(Wrong::Data), "not written yet");
        assert_eq!(found(&mut model, &before, 0), Ok(()));
        assert_eq!(found(&mut model, &between, 11), Ok(()));
        assert_eq!(found(&mut model, &between, 10), Err(Wrong::Data), "the second one was answered");
        let after = model.expects(3, 1);
        assert_eq!(found(&mut model, &after, 11), Ok(()));
        assert_eq!(found(&mut model, &after, 10), Err(Wrong::Data));
        assert_eq!(model.found(&after, [None].into_iter()), Err(Wrong::Data), "torn");
        assert!(model.knows(0, 3) && !model.knows(0, 2));
    }

    #[test]
    fn a_write_that_a_read_did_not_find_must_not_be_answered_later() {
        let mut model = Model::new(8);
        let first = model.sends(0, 1, 10);
        assert_eq!(model.answered(first), Ok(()));
        let lost = model.sends(0, 1, 11);
        let read = model.expects(0, 1);
        assert_eq!(found(&mut model, &read, 10), Ok(()), "it may have been lost");
        let again = model.sends(0, 1, 11);
        let read = model.expects(0, 1);
        assert_eq!(found(&mut model, &read, 11), Ok(()));
        assert_eq!(model.answered(again), Ok(()));
        assert_eq!(model.answered(lost), Err(Wrong::Order), "it was there and the read did not find it");
    }

    #[test]
    fn an_old_write_that_overwrites_a_newer_one_is_detected() {
        let mut model = Model::new(8);
        let first = model.sends(0, 2, 10);
        let again = model.sends(0, 2, 10);
        assert_eq!(model.answered(again), Ok(()));
        let newer = model.sends(1, 1, 11);
        assert_eq!(model.answered(newer), Ok(()));
        let read = model.expects(0, 2);
        assert_eq!(model.answered(first), Ok(()), "its answer was only slow");
        assert_eq!(model.found(&read, [Some(10), Some(11)].into_iter()), Ok(()));
        assert_eq!(model.found(&read, [Some(10), Some(10)].into_iter()), Err(Wrong::Data));
    }
}
