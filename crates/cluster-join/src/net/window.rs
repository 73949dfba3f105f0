//! Detects duplicate messages, which have already arrived over the other link to the same node.
//!
//! A message is sent over every link with the same number. Only the first copy is used. Each link keeps its messages in
//! order, so the first copies are in order too, unless a link goes up or down while messages are in flight.

/// The size of the window: a duplicate is detected only among this many latest messages. That is more messages than the
/// queue of one link and its socket buffers can hold.
const WIDTH: u64 = 8192;
const WORDS: usize = (WIDTH / 64) as usize;

/// The message numbers that were received from one run of a node's daemon.
#[derive(Debug)]
pub struct Window {
    run: u64,
    newest: u64,
    /// A ring of [`WIDTH`] bits. A bit is set if the message with its number has arrived.
    seen: Box<[u64; WORDS]>,
}

impl Default for Window {
    fn default() -> Self {
        Self { run: 0, newest: 0, seen: Box::new([0; WORDS]) }
    }
}

impl Window {
    /// Records message `number` of the run `run`. Returns false if it is a duplicate, or is older than the window.
    pub fn record_if_new(&mut self, run: u64, number: u64) -> bool {
        if run != self.run {
            *self = Self { run, ..Self::default() };
        }
        if number > self.newest {
            if number - self.newest >= WIDTH {
                self.seen.fill(0);
            } else {
                for between in self.newest + 1..=number {
                    self.mark(between, false);
                }
            }
            self.newest = number;
        } else if self.newest - number >= WIDTH || self.marked(number) {
            return false;
        }
        self.mark(number, true);
        true
    }

    /// The index of the word in `seen` that has the bit for `number`, and the mask of that bit.
    fn place(number: u64) -> (usize, u64) {
        // The result is less than `WORDS`, so the conversion does not fail.
        let word = usize::try_from(number % WIDTH / 64).unwrap_or_default();
        (word, 1 << (number % 64))
    }

    fn marked(&self, number: u64) -> bool {
        let (word, bit) = Self::place(number);
        self.seen[word] & bit != 0
    }

    fn mark(&mut self, number: u64, on: bool) {
        let (word, bit) = Self::place(number);
        if on {
            self.seen[word] |= bit;
        } else {
            self.seen[word] &= !bit;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::collections::BTreeSet;

    use proptest::prelude::*;

    #[test]
    fn the_second_copy_of_a_message_is_none_and_a_late_one_is_taken_once() {
        let mut window = Window::default();
        assert!([1, 2, 5].into_iter().all(|number| window.record_if_new(7, number)));
        assert!([1, 2, 5].into_iter().all(|number| !window.record_if_new(7, number)));
        assert!(window.record_if_new(7, 3) && !window.record_if_new(7, 3) && window.record_if_new(7, 4));
        // After a message with a much higher number, old messages cannot be distinguished from duplicates.
        assert!(
            window.record_if_new(7, 5 + 3 * WIDTH)
                && !window.record_if_new(7, 6)
                && window.record_if_new(7, 6 + 2 * WIDTH)
        );
        assert!(window.record_if_new(7, u64::MAX) && !window.record_if_new(7, u64::MAX));
    }

    #[test]
    fn a_daemon_that_started_again_counts_from_one() {
        let mut window = Window::default();
        assert!(
            window.record_if_new(7, 1000)
                && window.record_if_new(8, 1)
                && !window.record_if_new(8, 1)
                && window.record_if_new(8, 2)
        );
    }

    proptest! {
        #[test]
        fn within_its_width_it_is_a_set(steps in prop::collection::vec((0u64..200, 0u64..3), 0..400)) {
            let mut window = Window::default();
            let mut seen = BTreeSet::new();
            let mut base = 1;
            for (offset, advance) in steps {
                base += advance * 40;
                prop_assert_eq!(window.record_if_new(1, base + offset), seen.insert(base + offset));
            }
        }
    }
}
