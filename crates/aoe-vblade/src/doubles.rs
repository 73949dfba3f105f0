//! Remembers other targets that answer from an export's address. Linux would use all of them as paths to one disk.
//! There is no I/O and no clock here; [`crate::serve`] receives the answers and asks which disk each target has.

use std::time::{Duration, Instant};

use nines_proto::mac::Mac;

use crate::interface::InterfaceId;

/// How many other targets are remembered for one export. A mistake in a configuration causes only a few. Without a
/// limit, forged answers could fill the memory.
const MOST: usize = 8;
/// Timeout for another target to identify its disk. After the timeout, its disk counts as a different one.
const PATIENCE: Duration = Duration::from_millis(500);
/// A target that has sent nothing for this long is considered gone: it has left three queries unanswered.
const SILENT: Duration = Duration::from_secs(200);

/// Another target that answers from the same AoE address as one of our exports.
#[derive(Debug, Clone, Copy)]
pub struct Double {
    /// The Ethernet address of the other target.
    pub mac: Mac,
    /// The interface that received the last answer of the other target.
    pub interface: InterfaceId,
    /// Whether the other target serves the same disk as our export. `None`: not known yet.
    same: Option<bool>,
    first: Instant,
    last: Instant,
}

/// All other targets that answer from the address of one export.
#[derive(Debug, Default)]
pub struct Doubles(Vec<Double>);

impl Doubles {
    /// Notes an answer of another target. Returns true if that target has to be asked which disk it has.
    pub fn hear(&mut self, mac: Mac, interface: InterfaceId, now: Instant) -> bool {
        if let Some(known) = self.0.iter_mut().find(|known| known.mac == mac) {
            (known.interface, known.last) = (interface, now);
            return known.same.is_none();
        }
        let room = self.0.len() < MOST;
        if room {
            self.0.push(Double { mac, interface, same: None, first: now, last: now });
        }
        room
    }

    /// Records whether another target has the same disk. Returns true when its disk is first found to differ.
    pub fn judge(&mut self, mac: Mac, same: bool) -> bool {
        let Some(known) = self.0.iter_mut().find(|known| known.mac == mac) else { return false };
        let news = !same && known.same != Some(false);
        known.same = Some(same);
        news
    }

    /// Returns the targets that have not identified their disk in time. From now on their disks count as different.
    pub fn settle(&mut self, now: Instant) -> Vec<Mac> {
        let late = |known: &&mut Double| known.same.is_none() && now.saturating_duration_since(known.first) >= PATIENCE;
        let settle = |known: &mut Double| {
            known.same = Some(false);
            known.mac
        };
        self.0.iter_mut().filter(late).map(settle).collect()
    }

    /// Forgets the targets that have been silent for `SILENT`. Returns those of them that had a different disk.
    pub fn forget(&mut self, now: Instant) -> Vec<Mac> {
        let gone = self.0.extract_if(.., |known| now.saturating_duration_since(known.last) >= SILENT);
        gone.filter(|known| known.same == Some(false)).map(|known| known.mac).collect()
    }

    /// The targets that have not identified their disk yet.
    pub fn unknown(&self) -> impl Iterator<Item = &Double> {
        self.0.iter().filter(|known| known.same.is_none())
    }

    /// The targets whose disk differs from the disk of our export.
    pub fn others(&self) -> impl Iterator<Item = &Double> {
        self.0.iter().filter(|known| known.same == Some(false))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const ONE: Mac = Mac([2, 0, 0, 0, 0, 1]);

    #[test]
    fn another_disk_is_new_once_until_it_is_gone() {
        let (mut doubles, start) = (Doubles::default(), Instant::now());
        assert!(doubles.hear(ONE, 0.into(), start) && doubles.hear(ONE, 1.into(), start));
        assert!(!doubles.judge(ONE, true) && !doubles.hear(ONE, 0.into(), start));
        assert_eq!(doubles.others().count(), 0);
        assert!(doubles.judge(ONE, false) && !doubles.judge(ONE, false));
        assert_eq!(doubles.others().count(), 1);
        assert!(doubles.forget(start + SILENT / 2).is_empty());
        assert_eq!(doubles.forget(start + SILENT), [ONE]);
        assert!(!doubles.judge(ONE, false), "no such target");
    }

    #[test]
    fn a_target_that_does_not_say_which_disk_it_has_has_another() {
        let (mut doubles, start) = (Doubles::default(), Instant::now());
        doubles.hear(ONE, 0.into(), start);
        assert!(doubles.settle(start + PATIENCE / 2).is_empty());
        assert_eq!((doubles.settle(start + PATIENCE), doubles.unknown().count()), (vec![ONE], 0));
        assert!(doubles.settle(start + PATIENCE).is_empty());
    }

    #[test]
    fn forged_addresses_take_bounded_memory() {
        let (mut doubles, start) = (Doubles::default(), Instant::now());
        let asked = (0..=255).filter(|number| doubles.hear(Mac([2, 0, 0, 0, 0, *number]), 0.into(), start)).count();
        assert_eq!((asked, doubles.0.len()), (MOST, MOST));
    }
}
