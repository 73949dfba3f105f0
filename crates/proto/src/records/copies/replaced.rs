//! Updates the records of mirrors after a disk was replaced. The copies on it become stale, because a copy is in sync
//! only on the disk that it was written to. In this file, `lost` has the ids of the volumes on the replaced disk.

use crate::records::copies::{Copy, Last, REBUILDING, REPLACED, Record, State};
use crate::records::mirrors::Mirror;

impl Copy {
    /// Records that the copy is rebuilt on new, empty extents on the disks of the host `home`.
    pub fn rebuild_on(&mut self, home: &str, now: u64) {
        if self.state != State::Replaced {
            self.state = State::Incomplete;
        }
        self.home = home.into();
        self.since = now;
        self.why = REBUILDING.into();
        self.attached = None;
        self.fill = None;
        self.furthest = None;
        self.taken_back = None;
        self.was_complete = false;
        self.exports.clear();
    }

    /// Marks the copy as one whose disk was replaced.
    fn replace(&mut self, now: u64) {
        if self.is_in_sync() {
            self.since = now;
        }
        self.state = State::Replaced;
        self.attached = None;
        self.fill = None;
        self.why = REPLACED.into();
        self.was_complete = false;
    }
}

impl Record {
    /// Returns the record with the `lost` copies marked as replaced.
    ///
    /// # Errors
    /// No in-sync copy of an array would be left.
    pub fn after_replacing(&self, lost: &[String], now: u64) -> Result<Self, Last> {
        let mut next = self.clone();
        for copy in next.copies.iter_mut().filter(|copy| lost.contains(&copy.id)) {
            copy.replace(now);
        }
        let has_source = |copy: &Copy| !lost.contains(&copy.id) || next.partners(copy).next().is_some();
        if next.copies.iter().all(has_source) { Ok(next) } else { Err(Last) }
    }
}

impl Mirror {
    /// As [`Self::after_replacing`], for legs that stay on their disks but need a full resync. Until then, their old
    /// data can still stand in for a sector that the other leg cannot read.
    ///
    /// # Errors
    /// No in-sync leg would be left.
    pub fn after_distrusting(&self, legs: &[String], now: u64) -> Result<Self, Last> {
        let mut next = self.after_replacing(legs, now)?;
        for (leg, former) in next.legs.iter_mut().zip(&self.legs) {
            leg.copy.was_complete = leg.copy.state.is_incomplete() && former.copy.has_had_all();
        }
        Ok(next)
    }

    /// Returns the record with each leg that has a `lost` part marked as replaced, and in need of a full resync.
    ///
    /// # Errors
    /// No in-sync leg would be left.
    pub fn after_replacing(&self, lost: &[String], now: u64) -> Result<Self, Last> {
        let mut next = self.clone();
        let mut has_lost_leg = false;
        for leg in next.legs.iter_mut().filter(|leg| leg.parts().any(|id| lost.contains(id))) {
            leg.copy.replace(now);
            leg.rebuild = true;
            has_lost_leg = true;
        }
        // A volume of type `mirror` does a full resync only if its log is cleared.
        let has_lost_log = self.log.as_ref().is_some_and(|log| lost.contains(log));
        next.log_is_old |= has_lost_leg || has_lost_log;
        let has_leg_in_sync = next.legs.iter().any(|leg| leg.copy.is_in_sync());
        if has_lost_leg && !has_leg_in_sync { Err(Last) } else { Ok(next) }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::records::mirrors::Leg;

    fn copies(second_is_current: bool) -> Vec<Copy> {
        let copy = |id: &str, state| Copy { id: id.into(), state, ..Copy::default() };
        let second = if second_is_current { State::InSync } else { State::Settling { was_in_sync: false } };
        vec![copy("a", State::InSync), copy("b", second)]
    }

    #[test]
    fn a_half_on_a_new_disk_is_old_and_the_record_says_why() {
        let record = Record { copies: copies(false), ..Record::default() };
        let next = record.after_replacing(&["b".into()], 9).unwrap();
        let text = r#"{"volume":"","id":"b","array":"","current":false,"replaced":true,"disk":"","since":0,"why":"its disk was replaced","state":{"name":"incomplete","since":0}}"#;
        assert_eq!(serde_json::to_string(&next.copies[1]).unwrap(), text);
        assert_eq!(serde_json::from_str::<Copy>(text).unwrap(), next.copies[1]);
        assert_eq!(next.with_in_sync("b", 10).copies[1].state, State::InSync);
        assert_eq!(record.after_replacing(&["a".into()], 9), Err(Last));
        assert_eq!(record.after_replacing(&["c".into()], 9), Ok(record));
    }

    #[test]
    fn a_leg_with_any_part_on_a_new_disk_is_copied_whole() {
        let leg = |copy: Copy| Leg { meta: Some(format!("{}-meta", copy.id)), copy, ..Leg::default() };
        let mirror = Mirror { legs: copies(true).into_iter().map(leg).collect(), ..Mirror::default() };
        let next = mirror.after_replacing(&["a-meta".into()], 9).unwrap();
        let states: Vec<_> = next.legs.iter().map(|leg| (leg.copy.is_in_sync(), leg.rebuild)).collect();
        assert_eq!((states, next.log_is_old), (vec![(false, true), (true, false)], true));
        assert_eq!(next.after_replacing(&["b".into()], 9), Err(Last));
    }
}
