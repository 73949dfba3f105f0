//! Decides which disk requests may run at the same time. Requests that overlap run in the order they arrived, unless
//! both only read. All others run at once.
//!
//! An initiator that gets no answer in time retransmits its request with a new tag, and ignores the answer to the
//! original. Without ordering, a slow original write could complete late and overwrite newer data.

use std::ops::Range;

/// Whether a request reads or writes its sectors.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Access {
    Read,
    Write,
}

/// A request that runs or waits, with the sectors that it touches.
#[derive(Debug, Clone, Copy)]
struct Entry {
    request: u32,
    first: u64,
    /// The sector after the last one.
    end: u64,
    access: Access,
    /// The id of the client that sent the request.
    client: u16,
    /// How many earlier, conflicting requests must end before this request may start.
    behind: u32,
}

impl Entry {
    fn conflicts(&self, other: &Self) -> bool {
        let both_read = self.access == Access::Read && other.access == Access::Read;
        let overlaps = self.first < other.end && other.first < self.end;
        overlaps && !both_read
    }

    /// Whether both entries are the same request of the same client, sent twice.
    fn is_copy_of(&self, other: &Self) -> bool {
        let has_same_sectors = self.first == other.first && self.end == other.end;
        has_same_sectors && self.access == other.access && self.client == other.client
    }
}

/// What [`Order::add`] finds out about a new request.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Admission {
    /// The request may start now. If false, a later call of [`Order::done`] reports when it may start.
    pub runs: bool,
    /// The request is a retransmission: the same client has sent it before, and the disk has not finished that copy.
    pub repeats: bool,
}

/// The requests of one export that have not ended, in the order they arrived.
#[derive(Debug)]
pub struct Order {
    entries: Vec<Entry>,
}

impl Order {
    /// Allocates the memory for `most` requests.
    #[must_use]
    pub fn new(most: usize) -> Self {
        Self { entries: Vec::with_capacity(most) }
    }

    /// How many requests have not ended.
    #[must_use]
    pub fn len(&self) -> usize {
        self.entries.len()
    }

    /// Whether all requests have ended.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.entries.is_empty()
    }

    /// Appends a new request, and finds out whether it has to wait for earlier ones.
    pub fn add(&mut self, request: u32, sectors: &Range<u64>, access: Access, client: u16) -> Admission {
        let Range { start: first, end } = *sectors;
        let mut new = Entry { request, first, end, access, client, behind: 0 };
        let mut repeats = false;
        for entry in &self.entries {
            new.behind += u32::from(entry.conflicts(&new));
            repeats |= new.is_copy_of(entry);
        }
        self.entries.push(new);
        Admission { runs: new.behind == 0, repeats }
    }

    /// Removes a request that has ended or was dropped. Calls `free` with each request that waited for it and may run
    /// now, in the order of their arrival.
    pub fn done(&mut self, request: u32, mut free: impl FnMut(u32)) {
        let Some(at) = self.entries.iter().position(|entry| entry.request == request) else { return };
        let gone = self.entries.remove(at);
        for entry in &mut self.entries[at..] {
            if entry.conflicts(&gone) {
                entry.behind -= 1;
                if entry.behind == 0 {
                    free(entry.request);
                }
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use Access::{Read, Write};
    use proptest::prelude::*;

    fn extent(first: u64, sectors: u8) -> Range<u64> {
        first..first + u64::from(sectors)
    }

    fn runs(order: &mut Order, request: u32, sectors: &Range<u64>, access: Access, client: u16) -> bool {
        order.add(request, sectors, access, client).runs
    }

    fn done(order: &mut Order, request: u32) -> Vec<u32> {
        let mut free = Vec::new();
        order.done(request, |request| free.push(request));
        free
    }

    #[test]
    fn a_repeated_write_waits_for_the_first_and_the_next_write_for_both() {
        let mut order = Order::new(8);
        assert!(runs(&mut order, 1, &extent(8, 8), Write, 0));
        assert!(!runs(&mut order, 2, &extent(8, 8), Write, 0));
        assert!(!runs(&mut order, 3, &extent(15, 1), Write, 0));
        assert!(runs(&mut order, 4, &extent(16, 8), Write, 0), "beside it");
        assert_eq!(done(&mut order, 1), [2]);
        assert_eq!(done(&mut order, 2), [3]);
        assert!(done(&mut order, 3).is_empty());
        assert!(done(&mut order, 4).is_empty());
        assert!(order.is_empty());
    }

    #[test]
    fn reads_share_and_a_write_waits_for_all_of_them() {
        let mut order = Order::new(8);
        assert!(runs(&mut order, 1, &extent(0, 4), Read, 0));
        assert!(runs(&mut order, 2, &extent(2, 4), Read, 0));
        assert!(!runs(&mut order, 3, &extent(3, 1), Write, 0));
        assert!(!runs(&mut order, 4, &extent(0, 4), Read, 0), "it has to read what was written before");
        assert!(done(&mut order, 1).is_empty());
        assert_eq!(done(&mut order, 2), [3]);
        assert_eq!(done(&mut order, 3), [4]);
    }

    #[test]
    fn the_same_request_of_the_same_client_is_a_repeated_one() {
        let mut order = Order::new(8);
        let mut repeats = |request, sectors, access, client| order.add(request, &sectors, access, client).repeats;
        assert!(!repeats(1, extent(8, 8), Write, 3));
        assert!(!repeats(2, extent(8, 8), Write, 4));
        assert!(!repeats(3, extent(8, 8), Read, 3));
        assert!(!repeats(4, extent(8, 7), Write, 3));
        assert!(repeats(5, extent(8, 8), Write, 3));
        for request in 1..=5 {
            done(&mut order, request);
        }
        assert!(!order.add(6, &extent(8, 8), Write, 3).repeats);
    }

    proptest! {
        /// A request may run once all earlier requests that it conflicts with have ended.
        #[test]
        fn requests_run_as_soon_as_they_may_and_no_sooner(
            requests in proptest::collection::vec((0_u64..20, 1_u8..6, any::<bool>()), 1..60),
            choices in proptest::collection::vec(any::<prop::sample::Index>(), 60),
        ) {
            let all: Vec<Entry> = requests
                .iter()
                .zip(0..)
                .map(|((first, sectors, write), request)| {
                    let Range { start: first, end } = extent(*first, *sectors);
                    Entry { request, first, end, access: if *write { Write } else { Read }, client: 0, behind: 0 }
                })
                .collect();
            let mut order = Order::new(all.len());
            let mut running = Vec::new();
            let mut gone = vec![false; all.len()];
            for entry in &all {
                let sectors = entry.first..entry.end;
                if order.add(entry.request, &sectors, entry.access, 0).runs {
                    running.push(entry.request);
                }
            }
            for choice in choices {
                if running.is_empty() {
                    break;
                }
                let request = running.remove(choice.index(running.len()));
                gone[request as usize] = true;
                order.done(request, |free| running.push(free));
                for (number, entry) in all.iter().enumerate().filter(|(number, _)| !gone[*number]) {
                    let may = all[..number].iter().enumerate().all(|(at, earlier)| gone[at] || !earlier.conflicts(entry));
                    prop_assert_eq!(may, running.contains(&entry.request));
                }
            }
            prop_assert!(running.is_empty() && (order.is_empty() || gone.iter().any(|gone| !gone)));
        }
    }
}
