//! Decides what a failed flush means for the copies on its disk. This file uses no clock, disk or cluster.
//!
//! No bitmap is sure to name the lost writes, because md clears a bit after the next flush that succeeds. So a copy is
//! overwritten in full, if another one can be its source.

use std::collections::BTreeSet;

use nines_proto::records::copies::{Copy, Entry, Record};
use nines_proto::records::mirrors::{Mirror, Stored, whole_name};

const WHY: &str = "its disk has failed to flush";

/// Copies that get writes, each with its id and the time of its last change of state.
pub type Written = BTreeSet<(String, u64)>;

#[derive(Debug, Default)]
pub struct Loss {
    /// The volumes on the disk that are active on this host.
    pub ids: BTreeSet<String>,
    /// The disk's addresses, by which the records of other hosts' volumes name it.
    pub exports: BTreeSet<String>,
    pub members: BTreeSet<String>,
    /// See [`Self::written_now`]. A copy that has left its mirror since then has kept its bits.
    pub written: Written,
}

impl Loss {
    /// The copies on the disk that are in sync or being resynced.
    pub fn written_now(&self, mirrors: &[Stored], domains: &[Entry]) -> Written {
        let legs = mirrors.iter().flat_map(|stored| &stored.mirror.legs).map(|leg| &leg.copy);
        let copies = legs.chain(domains.iter().flat_map(|entry| &entry.record.copies));
        let written = copies.filter(|copy| self.has(&copy.id, &copy.exports) && is_written(copy));
        written.map(|copy| (copy.id.clone(), copy.since)).collect()
    }

    /// The next record of a mirrored volume, and its name if no other leg has the writes.
    pub fn of_mirror(&self, mirror: &Mirror, now: u64) -> (Mirror, Vec<String>) {
        let (spoiled, lost) = self.sort(&Vec::from_iter(mirror.legs.iter().map(|leg| &leg.copy)));
        let mut next = mirror.after_distrusting(&spoiled, now).unwrap_or_else(|_| mirror.clone());
        next.legs.iter_mut().filter(|leg| spoiled.contains(&leg.copy.id)).for_each(|leg| leg.copy.why = WHY.into());
        (next, lost)
    }

    /// The same for a guest's own mirrors, and for its volumes that are not `mirrored` by the host either.
    pub fn of_domain(&self, record: &Record, mirrored: &BTreeSet<String>, now: u64) -> (Record, Vec<String>) {
        let (spoiled, mut lost) = self.sort(&Vec::from_iter(&record.copies));
        let singles = record.singles.iter().filter(|it| !mirrored.contains(&it.id) && self.has(&it.id, &it.exports));
        lost.extend(singles.map(|single| single.volume.clone()));
        (spoiled.iter().fold(record.clone(), |next, id| next.with_spoiled(id, now, WHY)), lost)
    }

    fn has(&self, id: &str, exports: &BTreeSet<String>) -> bool {
        self.ids.contains(id) || !exports.is_disjoint(&self.exports)
    }

    /// The ids of the copies to overwrite, and the names of the volumes that have no source for that.
    fn sort(&self, copies: &[&Copy]) -> (Vec<String>, Vec<String>) {
        let is_source =
            |it: &Copy| it.is_in_sync() && !self.has(&it.id, &it.exports) && self.members.contains(&it.home);
        let can_go =
            |copy: &&&Copy| !copy.is_in_sync() || copies.iter().any(|it| it.array == copy.array && is_source(it));
        let is_hit = |copy: &&&Copy| is_written(copy) && self.written.contains(&(copy.id.clone(), copy.since));
        let (spoiled, last): (Vec<&Copy>, Vec<&Copy>) = copies.iter().filter(is_hit).partition(can_go);
        (
            spoiled.iter().map(|it| it.id.clone()).collect(),
            last.iter().map(|it| whole_name(&it.volume).into()).collect(),
        )
    }
}

fn is_written(copy: &Copy) -> bool {
    copy.is_in_sync() || copy.progress().is_some()
}

#[cfg(test)]
mod tests {
    use nines_proto::records::copies::State::{self, InSync, Replaced, Stale};
    use nines_proto::records::mirrors::Leg;

    use super::*;

    fn mirror(own: State, other: State, home: &str) -> Stored {
        let leg = |(id, state, home): (&str, State, &str)| {
            let (volume, exports) = (format!("vg/db_rimage_{id}"), [format!("e0.{id}")].into());
            Leg {
                copy: Copy { id: id.into(), volume, state, home: home.into(), exports, ..Copy::default() },
                ..Leg::default()
            }
        };
        let legs = [("1", own, "n1"), ("2", other, home)].map(leg).into();
        Stored { mirror: Mirror { legs, ..Mirror::default() }, ..Stored::default() }
    }

    /// The state of the leg on the disk, and the volumes that have lost writes.
    fn after(at_failure: &Stored, at_return: &Stored) -> (State, Vec<String>) {
        let members = ["n1", "n2"].map(String::from).into();
        let mut loss = Loss { exports: ["e0.1".into()].into(), members, ..Loss::default() };
        loss.written = loss.written_now(std::slice::from_ref(at_failure), &[]);
        let (next, lost) = loss.of_mirror(&at_return.mirror, 9);
        assert_eq!(next.legs[1], at_return.mirror.legs[1]);
        (next.legs[0].copy.state, lost)
    }

    #[test]
    fn a_leg_is_overwritten_unless_it_is_the_last_in_reach() {
        for (stored, wanted) in [
            (mirror(InSync, InSync, "n2"), (Replaced, vec![])),
            (mirror(Stale, InSync, "n2"), (Stale, vec![])),
            (mirror(InSync, Stale, "n2"), (InSync, vec!["vg/db".to_owned()])),
            (mirror(InSync, InSync, "away"), (InSync, vec!["vg/db".to_owned()])),
        ] {
            assert_eq!(after(&stored, &stored), wanted);
        }
    }

    #[test]
    fn a_leg_that_was_dropped_while_its_disk_was_dead_keeps_its_bitmap() {
        let (before, mut later) = (mirror(InSync, InSync, "n2"), mirror(InSync, InSync, "n2"));
        for is_in_sync in [false, true] {
            later.mirror.legs[0].mark(is_in_sync, 5, "");
            assert_eq!(after(&before, &later), (State::in_sync_if(is_in_sync), vec![]));
        }
    }
}
