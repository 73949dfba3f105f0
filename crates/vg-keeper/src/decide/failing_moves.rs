//! Decides whether the background work in a volume group keeps failing, so that it has to be reported to the admin.
//! That work is a move of data (`pvmove`) or the rebuild of a leg, and vg-keeper runs vg-tool for it again and again.
//!
//! A successful run does not always prove that the work goes on. The hosts take turns at moving an inactive volume, and
//! vg-tool also succeeds if another host has the turn, even if the move is failing there. So during a move, a
//! successful run resets the count of failures only if data has moved since the last failure.
//!
//! Rebuilds come before moves, and can delay them for hours. During a rebuild each successful run resets the count,
//! because `cluster-stat --check` reports the group anyway.

use nines_proto::records::groups::Group;

/// The work is reported after this many failures.
const REPORT_AFTER_FAILURES: u32 = 3;
/// A report has at most this many characters of the last error.
const MAX_ERROR_LENGTH: usize = 300;

/// This host's failures in one group, since the work there has last been seen to go on.
#[derive(Debug, Default)]
pub struct Failures {
    count: u32,
    /// The error of the last failure.
    error: String,
    /// How many moves the group had at that time.
    moves: usize,
    /// The value of [`last_moved`] at that time.
    moved: u32,
}

impl Failures {
    /// The former vg-keeper has reported that the work keeps failing with `error`.
    pub fn inherited(group: &Group, error: String) -> Self {
        Self { count: REPORT_AFTER_FAILURES, error, moves: group.moves, moved: last_moved(group) }
    }

    /// Notes the end of a run. `error` is empty if it has ended well. `is_filling`: a new leg is not in sync yet.
    pub fn note(&mut self, group: &Group, is_filling: bool, error: &str) {
        let is_moving = group.moves > 0 && !is_filling && group.rebuilds == 0;
        if !error.is_empty() {
            let count = self.count.saturating_add(1);
            let error = error.chars().take(MAX_ERROR_LENGTH).collect();
            *self = Self { count, error, moves: group.moves, moved: last_moved(group) };
            return;
        }
        let has_advanced = group.moves < self.moves || last_moved(group) > self.moved;
        if !is_moving || has_advanced {
            *self = Self::default();
        }
    }

    /// The error to tell the cluster, if the work keeps failing.
    pub fn lasting_error(&mut self, group: &Group, is_filling: bool) -> Option<&str> {
        // This host's run may take hours. With other work in the group, only its end shows whether all goes on.
        let has_other = is_filling || group.rebuilds > 0 || group.erasing > 0 || !group.unwritable.is_empty();
        let is_advancing = !has_other && self.moves == 1 && group.moves == 1 && last_moved(group) > self.moved;
        // A piece that is undone looks like progress too, so that only ends a report, and prevents none.
        let is_reported = self.count >= REPORT_AFTER_FAILURES;
        let is_finished = !is_filling && !group.is_copying();
        if (is_advancing && is_reported) || is_finished {
            *self = Self::default();
        }
        (self.count >= REPORT_AFTER_FAILURES).then_some(&self.error)
    }
}

/// The sequence number of the last metadata that has moved anything. Each piece of a move has its own.
fn last_moved(group: &Group) -> u32 {
    group.moved.values().copied().filter(|seqno| *seqno <= group.committed).max().unwrap_or(0)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn moving(moves: usize, moved: u32) -> Group {
        Group { moves, moved: [("done".into(), moved)].into(), committed: 100, ..Group::default() }
    }

    /// Three failures, each followed by a run that finds another host at work.
    fn failing(group: &Group) -> Failures {
        let mut failures = Failures::default();
        for _ in 0..3 {
            assert_eq!(failures.lasting_error(group, false), None);
            failures.note(group, false, "bad");
            failures.note(group, false, "");
        }
        assert_eq!(failures.lasting_error(group, false), Some("bad"));
        failures
    }

    #[test]
    fn a_move_is_told_until_it_goes_on_or_ends() {
        for later in [moving(1, 8), moving(0, 7)] {
            assert_eq!(failing(&moving(1, 7)).lasting_error(&later, false), None);
        }
    }

    #[test]
    fn neither_a_backup_nor_a_piece_that_is_not_committed_is_progress() {
        for later in [Group { committed: 200, ..moving(1, 7) }, moving(1, 101)] {
            let mut failures = failing(&moving(1, 7));
            failures.note(&later, false, "");
            assert_eq!(failures.lasting_error(&later, false), Some("bad"));
        }
    }

    #[test]
    fn with_other_work_only_the_end_of_a_run_tells() {
        for (moves, is_filling) in [(2, false), (1, true)] {
            let mut failures = failing(&moving(moves, 7));
            let later = moving(moves, 9);
            assert_eq!(failures.lasting_error(&later, is_filling), Some("bad"));
            failures.note(&later, is_filling, "");
            assert_eq!(failures.lasting_error(&later, is_filling), None);
        }
    }

    #[test]
    fn one_good_run_ends_the_report_during_a_rebuild() {
        let mut failures = Failures::default();
        let group = Group { rebuilds: 1, ..moving(1, 7) };
        (0..3).for_each(|_| failures.note(&group, true, "not quorate"));
        assert_eq!(failures.lasting_error(&group, true), Some("not quorate"));
        failures.note(&group, true, "");
        assert_eq!(failures.lasting_error(&group, true), None);
    }
}
