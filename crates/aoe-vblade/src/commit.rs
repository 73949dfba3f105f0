//! Group commit: one flush makes several writes durable.
//!
//! Only one flush runs at a time. It covers the writes that ended before it began, and they are answered when it ends.
//! If the flush fails, the writes that ended while it ran fail, too. Their data may be lost, but the next flush would
//! succeed: Linux drops the data that it could not write, and reports that only once.
//!
//! Most disks do nothing else while they flush, and a flush takes as long for one write as for many. So the flush is
//! delayed: when the first write has ended, the flush waits until about half of the other writes in flight have ended,
//! too.
//!
//! On some disks a flush takes as long as one more write, and syncing each write separately is quicker. So both methods
//! are measured: from time to time, some writes use the method that was slower so far.

use std::time::Duration;

/// A burst begins when this many writes are in flight. Then one shared flush may be quicker than a sync for each write.
const BURST: usize = 16;
/// After the number of writes in flight has dropped below `BURST`, this many further writes still count as a burst.
const BURST_TAIL: usize = 256;

/// The writes of all bursts are numbered by one counter, which wraps to 0 at this value.
const PERIOD: u32 = 16384;
/// The writes with these numbers use the method that was slower so far, to measure it again. The range does not begin
/// at 0, because a burst may just have begun then.
const TRIAL: std::ops::Range<u32> = 512..768;

/// Measures which method makes the writes of a burst durable sooner: a sync for each write, or one shared flush.
#[derive(Debug, Default)]
struct Methods {
    /// The number of the last write, modulo `PERIOD`.
    writes: u32,
    /// How long a write takes until it is durable, in nanoseconds, as a moving average: `alone` for writes that are
    /// durable by themselves, `together` for writes that share a flush. 0 means that there was no such write yet.
    alone: u64,
    together: u64,
    /// Syncing each write was clearly quicker than a shared flush in the last measurement.
    alone_is_quicker: bool,
}

impl Methods {
    /// Whether the next write of a burst shares a flush with other writes. If not, it is made durable by itself.
    fn next_shares_flush(&mut self) -> bool {
        self.writes = (self.writes + 1) % PERIOD;
        if self.writes == TRIAL.end {
            let is_measured = self.alone > 0;
            let margin = self.alone / 8;
            self.alone_is_quicker = is_measured && self.alone + margin < self.together;
        }
        let is_trial = TRIAL.contains(&self.writes);
        if is_trial { self.alone_is_quicker } else { !self.alone_is_quicker }
    }

    /// Adds a write's time to the moving average of its method. `together`: the write has shared a flush.
    fn took(&mut self, together: bool, time: Duration) {
        let mean = if together { &mut self.together } else { &mut self.alone };
        let time = u64::try_from(time.as_nanos()).unwrap_or(u64::MAX >> 8).max(1);
        *mean = if *mean == 0 { time } else { (*mean / 32 * 31).saturating_add(time / 32).max(1) };
    }
}

/// The writes of one export that are not durable yet.
#[derive(Debug)]
pub struct Commit {
    /// The requests that wait for the next flush: writes that have ended, and flushes that clients have asked for.
    waiting: Vec<u32>,
    /// The requests that wait for the running flush to end.
    covered: Vec<u32>,
    flushing: bool,
    /// How many writes the disk is working on.
    writing: usize,
    /// How many more writes must end before the next flush begins.
    writes_before_flush: usize,
    /// How many further writes still count as part of a burst.
    burst: usize,
    methods: Methods,
}

impl Commit {
    /// Allocates the memory for `most` requests.
    #[must_use]
    pub fn new(most: usize) -> Self {
        let waiting = Vec::with_capacity(most);
        let covered = Vec::with_capacity(most);
        Self {
            waiting,
            covered,
            flushing: false,
            writing: 0,
            writes_before_flush: 0,
            burst: 0,
            methods: Methods::default(),
        }
    }

    /// Whether the next write should share a flush: it is part of a burst, and a shared flush is the quicker method.
    pub fn next_write_shares_flush(&mut self) -> bool {
        let many = self.writing + self.waiting.len() + self.covered.len() >= BURST;
        self.burst = if many { BURST_TAIL } else { self.burst.saturating_sub(1) };
        if self.burst == 0 {
            return false;
        }
        self.methods.next_shares_flush()
    }

    /// Notes how long a write took from its arrival to its answer, and whether a flush made it durable.
    pub fn took(&mut self, flushed: bool, time: Duration) {
        if self.burst > 0 {
            self.methods.took(flushed, time);
        }
    }

    /// Counts a write that was submitted to the disk.
    pub fn write_began(&mut self) {
        self.writing += 1;
    }

    /// Counts a write that has ended or failed.
    pub fn write_ended(&mut self) {
        self.writing -= 1;
        self.writes_before_flush = self.writes_before_flush.saturating_sub(1);
    }

    /// Adds a request whose answer must wait for the next flush: a write that has ended, or a flush that a client asks
    /// for. Returns true if no other request was waiting for that flush. The flush may then be due now.
    pub fn add(&mut self, request: u32) -> bool {
        if self.waiting.is_empty() {
            self.writes_before_flush = self.writing / 2;
        }
        self.waiting.push(request);
        self.waiting.len() == 1
    }

    /// Whether the caller must start a flush now. If so, the flush is recorded as running.
    #[must_use]
    pub fn begin(&mut self) -> bool {
        if self.flushing || self.waiting.is_empty() || self.writes_before_flush > 0 {
            return false;
        }
        std::mem::swap(&mut self.waiting, &mut self.covered);
        self.flushing = true;
        true
    }

    /// Whether the next flush waits only for writes in flight to end.
    #[must_use]
    pub fn is_flush_delayed(&self) -> bool {
        !self.flushing && !self.waiting.is_empty()
    }

    /// Ends the flush. Calls `flushed` with each request that the flush covered. If the flush has failed, also calls it
    /// with each request that has ended since the flush began. Returns true if other requests wait for the next flush.
    pub fn end(&mut self, failed: bool, mut flushed: impl FnMut(u32)) -> bool {
        self.flushing = false;
        self.covered.drain(..).for_each(&mut flushed);
        if failed {
            self.waiting.drain(..).for_each(flushed);
        }
        !self.waiting.is_empty()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn ended(commit: &mut Commit, failed: bool) -> Vec<u32> {
        let mut flushed = Vec::new();
        let more = commit.end(failed, |request| flushed.push(request));
        assert_eq!(more, commit.is_flush_delayed());
        flushed
    }

    #[test]
    fn a_flush_covers_the_writes_that_ended_before_it_began() {
        let mut commit = Commit::new(8);
        assert!(!commit.begin(), "nothing to flush");
        assert!(commit.add(1));
        assert!(!commit.add(2));
        assert!(commit.begin());
        assert!(commit.add(3));
        assert!(!commit.begin(), "one at a time");
        assert_eq!(ended(&mut commit, false), [1, 2]);
        assert!(commit.begin());
        assert_eq!(ended(&mut commit, false), [3]);
        assert!(!commit.begin());
    }

    #[test]
    fn a_flush_that_fails_fails_the_writes_that_ended_while_it_ran() {
        let mut commit = Commit::new(8);
        assert!(commit.add(1) && commit.begin());
        assert!(commit.add(2));
        assert_eq!(ended(&mut commit, true), [1, 2]);
        assert!(!commit.begin());
        assert!(commit.add(3) && commit.begin(), "a later write has a flush of its own");
        assert_eq!(ended(&mut commit, false), [3]);
    }

    #[test]
    fn a_flush_waits_for_half_of_the_writes_and_for_none_that_come_later() {
        let mut commit = Commit::new(8);
        (0..5).for_each(|_| commit.write_began());
        commit.write_ended();
        assert!(commit.add(1));
        for _ in 0..2 {
            assert!(!commit.begin() && commit.is_flush_delayed());
            // Whenever a write ends, a new one begins. So four writes are always under way.
            commit.write_ended();
            commit.write_began();
        }
        assert!(commit.begin() && !commit.is_flush_delayed());
    }

    #[test]
    fn the_quicker_way_is_found_and_the_other_one_is_tried_again() {
        let mut commit = Commit::new(8);
        (0..BURST).for_each(|_| commit.write_began());
        let mut run = |alone: u64, together: u64| {
            let flushed = (0..PERIOD).filter(|_| {
                let flushed = commit.next_write_shares_flush();
                commit.took(flushed, Duration::from_micros(if flushed { together } else { alone }));
                flushed
            });
            flushed.count()
        };
        let trial = TRIAL.len();
        let all = PERIOD as usize;
        assert_eq!(run(1000, 500), all - trial);
        assert_eq!(run(500, 1000), TRIAL.start as usize - 1, "found out by the first trial");
        assert_eq!(run(500, 1000), trial);
        assert!(run(1000, 500) > all / 2);
        assert_eq!(run(1000, 500), all - trial);
    }

    #[test]
    fn a_burst_goes_on_for_a_number_of_writes() {
        let mut commit = Commit::new(8);
        (1..BURST).for_each(|_| commit.write_began());
        assert!(!commit.next_write_shares_flush());
        commit.write_began();
        assert!(commit.next_write_shares_flush());
        (0..BURST).for_each(|_| commit.write_ended());
        assert_eq!((0..2 * BURST_TAIL).take_while(|_| commit.next_write_shares_flush()).count(), BURST_TAIL - 1);
    }
}
