//! Decides whether a suspended guest can safely resume with the requests that one of its disks has in flight.
//!
//! A write that belongs to a flush is not safe (see the parent module), but the ring does not show which writes do. So this
//! counts the disk's writes and flushes: after enough writes without a flush, those in flight must be plain writes.

use std::fs;
use std::path::Path;

use super::ring::Pending;

/// A write that belongs to a flush follows that flush at once. So after this many full rings of writes without a flush,
/// the writes in flight are plain writes. Without this rule a guest that copies a large file could never migrate.
const RINGFULS: u64 = 4;
/// How often a suspension is cancelled for a [`Pending::Read`]. Its risk is small, and a guest that always reads has to
/// move too.
const TRIES_FOR_READS: u32 = 2;

/// Whether try number `tried`, counted from 1, is cancelled for a read in flight.
#[must_use]
pub fn avoids_reads(vcpus: u32, tried: u32) -> bool {
    vcpus > 1 && tried <= TRIES_FOR_READS
}

/// The counters of a disk's back end.
#[derive(Debug, Clone, Copy)]
struct Sample {
    writes: u64,
    flushes: u64,
}

/// What is known of one disk's writes since its last flush.
#[derive(Debug, Clone, Copy, Default)]
pub struct Requests {
    /// `None`: the counters could not be read, or have not been read yet.
    last: Option<Sample>,
    /// At least this many writes have followed the last flush.
    since_flush: u64,
    /// How often the rings were emptied since then, each time after further writes.
    emptied: u64,
    /// The value of `since_flush` when they were last emptied.
    since_flush_when_emptied: u64,
}

impl Requests {
    /// Reads the counters of the back end with this folder in sysfs.
    pub fn sample(&mut self, back_end: &Path) {
        let read = |name: &str| fs::read_to_string(back_end.join("statistics").join(name)).ok()?.trim().parse().ok();
        // Writes are read first, so a flush between the reads is not missed.
        let writes = read("wr_req");
        let flushes = read("f_req");
        match (writes, flushes) {
            (Some(writes), Some(flushes)) => self.note(Some(Sample { writes, flushes })),
            _ => self.note(None),
        }
    }

    fn note(&mut self, now: Option<Sample>) {
        match (self.last, now) {
            (Some(former), Some(now)) if now.flushes == former.flushes => {
                self.since_flush += now.writes.saturating_sub(former.writes);
            }
            _ => *self = Self::default(),
        }
        self.last = now;
    }

    /// All requests of the suspended guest are answered. If it has written since the last time, that counts as a full
    /// ring in each queue, also in those that it does not use.
    pub fn note_emptied(&mut self) {
        if self.since_flush > self.since_flush_when_emptied {
            self.emptied += 1;
        }
        self.since_flush_when_emptied = self.since_flush;
    }

    /// Whether the guest can resume while `pending` is in flight. `slots` is the number of slots in its rings.
    #[must_use]
    pub fn allow(self, pending: Pending, slots: u64, avoids_reads: bool) -> bool {
        match pending {
            Pending::Harmless => true,
            Pending::Read => !avoids_reads,
            Pending::Write => self.since_flush >= RINGFULS * slots || self.emptied >= RINGFULS,
            Pending::Flush | Pending::Unanswered => false,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn after(looks: &[Option<(u64, u64)>]) -> Requests {
        let mut requests = Requests::default();
        for look in looks {
            requests.note(look.map(|(writes, flushes)| Sample { writes, flushes }));
        }
        requests
    }

    #[test]
    fn a_write_is_plain_only_far_behind_the_last_flush() {
        let allows = |looks: &[Option<(u64, u64)>]| after(looks).allow(Pending::Write, 32, false);
        assert!(allows(&[Some((1000, 7)), Some((1100, 7)), Some((1128, 7))]));
        assert!(!allows(&[Some((1000, 7)), Some((1127, 7))]));
        // The flush may have come after the writes of the last interval, or just before the first look.
        assert!(!allows(&[Some((1000, 7)), Some((5000, 7)), Some((9000, 8))]));
        assert!(!allows(&[Some((9000, 8))]));
        assert!(!allows(&[Some((1000, 7)), None, Some((9000, 7))]));
    }

    #[test]
    fn a_flush_under_way_is_never_safe_and_an_idle_disk_always() {
        assert!(!after(&[Some((0, 7)), Some((9000, 7))]).allow(Pending::Flush, 32, false));
        assert!(after(&[None]).allow(Pending::Harmless, 32, false));
    }

    #[test]
    fn checkpoints_count_as_full_rings_while_the_guest_writes_and_does_not_flush() {
        let mut requests = after(&[Some((0, 7))]);
        let allowed = [(9, 7), (18, 7), (18, 7), (27, 7), (36, 7), (45, 8), (54, 8)].map(|(writes, flushes)| {
            requests.note(Some(Sample { writes, flushes }));
            requests.note_emptied();
            requests.allow(Pending::Write, 128, false)
        });
        assert_eq!(allowed, [false, false, false, false, true, false, false]);
    }

    #[test]
    fn a_read_costs_a_guest_with_several_processors_two_tries() {
        let allows = |(vcpus, tried)| after(&[]).allow(Pending::Read, 32, avoids_reads(vcpus, tried));
        assert_eq!([(1, 1), (2, 1), (2, 2), (2, 3)].map(allows), [true, false, false, true]);
    }
}
