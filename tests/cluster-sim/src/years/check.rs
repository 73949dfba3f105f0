//! The invariants about copies in histories of years. They compare the cluster's records with the disks' real content.

use super::Years;
use crate::check::{Verdict, must};

impl Years {
    /// Y1: a copy that a guest may use has every acknowledged write. `reached` says which copies are reachable.
    pub(super) fn y1_current_copies_have_every_write(&self, name: &str, reached: &[bool]) -> Verdict {
        let guest = &self.guests[name];
        let mut used = (0..reached.len()).filter(|at| reached[*at] && guest.record.copies[*at].is_in_sync());
        must("y1_current_copies_have_every_write", used.all(|at| guest.has[at] == Some(guest.written)), || {
            format!("{name}: {guest:?}")
        })
    }

    /// Y2: no host has two copies of one mirror, or more data than its disk holds.
    pub(super) fn y2_copies_are_apart_and_fit(&self) -> Verdict {
        for (name, guest) in &self.guests {
            let copies = &guest.record.copies;
            let is_apart = |at: usize| copies[..at].iter().all(|other| other.home != copies[at].home);
            must("y2_copies_are_apart_and_fit", (0..copies.len()).all(is_apart), || format!("{name}: {copies:?}"))?;
        }
        let full = self.hosts.iter().find(|(name, host)| self.used(name) > host.disk);
        must("y2_copies_are_apart_and_fit", full.is_none(), || format!("too much is on {full:?}"))
    }

    /// Y3: a copy that has every write is discarded only if another copy also has every write.
    pub(super) fn y3_no_newest_data_is_given_up(&self, name: &str, at: usize) -> Verdict {
        let guest = &self.guests[name];
        let is_whole = |other: usize| guest.has[other] == Some(guest.written);
        let is_last = is_whole(at) && (0..guest.has.len()).all(|other| other == at || !is_whole(other));
        must("y3_no_newest_data_is_given_up", !is_last, || format!("{name}: {guest:?}"))
    }

    /// Y4: after a day without events, a mirror with an in-sync copy is degraded only if no host has room to rebuild.
    pub(super) fn y4_copies_are_restored(&self) -> Verdict {
        for (name, guest) in &self.guests {
            let copies = &guest.record.copies;
            let sound = copies.iter().filter(|copy| copy.is_in_sync() && self.reaches(&copy.home)).count();
            let has_room = |host: &&String| {
                self.reaches(host) && copies.iter().all(|copy| copy.home != **host && self.free(host) >= copy.size)
            };
            let room = self.hosts.keys().find(has_room).filter(|_| (1..copies.len()).contains(&sound));
            let plan = || self.situation.rebuilds(self.now, None);
            must("y4_copies_are_restored", room.is_none(), || format!("{room:?} has room for {name}: {:?}", plan()))?;
        }
        Ok(())
    }
}
