//! Decides what a failed flush means for the copies on its disk. The disk may have lost writes that it had
//! acknowledged, so its copies can no longer count as in sync.
//!
//! No bitmap is sure to name the lost writes, because md clears a bit after the next flush that succeeds. So a copy is
//! overwritten in full, if another one can be its source.

mod pending;
mod records;

use std::collections::{BTreeMap, BTreeSet};

use nines_proto::records::copies::{Copy, Entry, Record};
use nines_proto::records::mirrors::{Mirror, Stored, whole_name};
pub use pending::Pending;
pub use records::{Cost, Records, held_locks};

const WHY: &str = "its disk has failed to flush";

/// The copies and volumes that were being written when the flush failed, by id. The value is `Some` for a copy whose
/// bitmap keeps the lost writes if the copy is dropped soon. It is then the time of the copy's last change of state, by
/// which such a drop is noticed. With `None`, no bitmap helps.
pub type Written = BTreeMap<String, Option<u64>>;

/// A volume of which no other copy has the lost writes.
#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Lost {
    id: String,
    /// As VG/LV.
    volume: String,
}

/// A disk that has failed a flush, and what lies on it.
#[derive(Debug, Clone, Default)]
pub struct Loss {
    /// The volumes on the disk that are active on this host.
    pub ids: BTreeSet<String>,
    /// The disk's addresses, by which the records of other hosts' volumes name it.
    pub exports: BTreeSet<String>,
    /// The hosts that are members of the cluster. Only their copies can be the source of a resync.
    pub members: BTreeSet<String>,
    /// See [`Records::written`].
    pub written: Written,
}

impl Loss {
    /// The copies on the disk that are in sync or being resynced, and the domains' volumes there.
    fn written_now(&self, mirrors: &[&Stored], domains: &[&Entry]) -> Written {
        let legs = mirrors.iter().flat_map(|stored| &stored.mirror.legs).map(|leg| (&leg.copy, leg.split));
        let halves = domains.iter().flat_map(|entry| &entry.record.copies).map(|copy| (copy, false));
        let copies = legs.chain(halves).filter(|(copy, _)| self.has(&copy.id, &copy.exports) && is_written(copy));
        // A split leg's bits are cleared by the flushes of another disk, and a resync may end without a drop.
        let copies = copies.map(|(it, is_split)| (it.id.clone(), (it.is_in_sync() && !is_split).then_some(it.since)));
        let singles = domains.iter().flat_map(|entry| &entry.record.singles).filter(|it| self.has(&it.id, &it.exports));
        singles.map(|single| (single.id.clone(), None)).chain(copies).collect()
    }

    /// All copies and volumes on the disk, whatever their state is by now.
    fn possibly_written(&self, mirrors: &[&Stored], domains: &[&Entry]) -> Written {
        let legs = mirrors.iter().flat_map(|stored| &stored.mirror.legs).map(|leg| (&*leg.copy.id, &leg.copy.exports));
        let others = domains.iter().flat_map(|entry| entry.record.places()).map(|(id, _, exports)| (id, exports));
        legs.chain(others).filter(|(id, exports)| self.has(id, exports)).map(|(id, _)| (id.to_owned(), None)).collect()
    }

    /// The next record of a mirrored volume, and the volume if no other leg has the writes.
    fn of_mirror(&self, mirror: &Mirror, now: u64) -> (Mirror, Vec<Lost>) {
        let (to_overwrite, lost) = self.classify(&mirror.legs.iter().map(|leg| &leg.copy).collect::<Vec<_>>());
        let mut next = mirror.after_distrusting(&to_overwrite, now).unwrap_or_else(|_| mirror.clone());
        for leg in next.legs.iter_mut().filter(|leg| to_overwrite.contains(&leg.copy.id)) {
            leg.copy.why = WHY.into();
        }
        (next, lost)
    }

    /// The same for a guest's own mirrors, and for its volumes that are not `mirrored` by the host either.
    fn of_domain(&self, record: &Record, mirrored: &BTreeSet<String>, now: u64) -> (Record, Vec<Lost>) {
        let (to_overwrite, mut lost) = self.classify(&record.copies.iter().collect::<Vec<_>>());
        let singles =
            record.singles.iter().filter(|it| !mirrored.contains(&it.id) && self.written.contains_key(&it.id));
        lost.extend(singles.map(|single| Lost { id: single.id.clone(), volume: single.volume.clone() }));
        let mut next = record.clone();
        for id in &to_overwrite {
            next = next.with_full_resync_due(id, now, WHY);
        }
        (next, lost)
    }

    /// Whether the copy or volume with this id and these disk addresses lies on the disk.
    fn has(&self, id: &str, exports: &BTreeSet<String>) -> bool {
        self.ids.contains(id) || !exports.is_disjoint(&self.exports)
    }

    /// The ids of the copies to overwrite, and the volumes that have no source for that.
    fn classify(&self, copies: &[&Copy]) -> (Vec<String>, Vec<Lost>) {
        let is_source = |it: &Copy| {
            it.is_in_sync()
                && !self.has(&it.id, &it.exports)
                && !self.written.contains_key(&it.id)
                && self.members.contains(&it.home)
        };
        let can_be_overwritten =
            |copy: &&&Copy| !copy.is_in_sync() || copies.iter().any(|it| it.array == copy.array && is_source(it));
        let has_lost_writes = |copy: &&&Copy| match self.written.get(&copy.id) {
            None => false,
            Some(None) => true,
            // Its bitmap has the lost writes if it was dropped since.
            Some(Some(since)) => is_written(copy) && copy.since == *since,
        };
        let (to_overwrite, last): (Vec<&Copy>, Vec<&Copy>) =
            copies.iter().filter(has_lost_writes).partition(can_be_overwritten);
        let lost = |copy: &Copy| {
            let volume = whole_name(&copy.volume);
            let id = if volume == copy.volume { &copy.id } else { &copy.array };
            Lost { id: id.clone(), volume: volume.into() }
        };
        (to_overwrite.iter().map(|it| it.id.clone()).collect(), last.into_iter().map(lost).collect())
    }
}

fn is_written(copy: &Copy) -> bool {
    copy.is_in_sync() || copy.progress().is_some()
}

#[cfg(test)]
mod tests {
    use nines_proto::records::copies::Resync;
    use nines_proto::records::copies::State::{self, InSync, Replaced, Stale};
    use nines_proto::records::mirrors::Leg;

    use super::*;

    fn mirror(own: State, other: State, home: &str) -> Stored {
        let leg = |(id, state, home): (&str, State, &str)| {
            let volume = format!("vg/db_rimage_{id}");
            let exports = [format!("e0.{id}")].into();
            Leg {
                copy: Copy {
                    id: id.into(),
                    array: "db".into(),
                    volume,
                    state,
                    home: home.into(),
                    exports,
                    ..Copy::default()
                },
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
        loss.written = loss.written_now(&[at_failure], &[]);
        let (next, lost) = loss.of_mirror(&at_return.mirror, 9);
        assert_eq!(next.legs[1], at_return.mirror.legs[1]);
        assert!(lost.iter().all(|lost| lost.id == "db"));
        (next.legs[0].copy.state, lost.into_iter().map(|lost| lost.volume).collect())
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
        let before = mirror(InSync, InSync, "n2");
        let mut later = mirror(InSync, InSync, "n2");
        for is_in_sync in [false, true] {
            later.mirror.legs[0].mark(is_in_sync, 5, "");
            assert_eq!(after(&before, &later), (State::in_sync_if(is_in_sync), vec![]));
        }
    }

    #[test]
    fn a_leg_that_was_dropped_before_the_failure_could_be_recorded_is_overwritten() {
        let dropped = mirror(Stale, InSync, "n2");
        let mut loss = Loss { exports: ["e0.1".into()].into(), ..Loss::default() };
        loss.written = loss.possibly_written(&[&dropped], &[]);
        let (next, lost) = loss.of_mirror(&dropped.mirror, 9);
        assert!(next.legs[0].rebuild && lost.is_empty());
        assert_eq!(next.legs[1], dropped.mirror.legs[1]);
    }

    #[test]
    fn no_bitmap_covers_a_split_leg_or_one_that_was_being_filled() {
        let mut split = mirror(InSync, InSync, "n2");
        let mut filled = mirror(Stale, InSync, "n2");
        split.mirror.legs[0].split = true;
        filled.mirror.legs[0].copy.fill = Some(Resync::default());
        for (before, is_in_sync) in [(split, false), (filled, true)] {
            let mut later = before.clone();
            later.mirror.legs[0].mark(is_in_sync, 5, "");
            assert_eq!(after(&before, &later), (Replaced, vec![]));
        }
    }
}
