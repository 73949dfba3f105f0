//! The ring in which a guest's disk requests and their responses travel (Xen `xen/include/public/io/ring.h` and
//! `blkif.h`). Numbers are little-endian.
//!
//! ```text
//!  0  u32   requests so far
//!  8  u32   responses so far
//! 12  u32   the response at which the guest wants an interrupt: the first one that it has not taken, counted from 1
//! 64        slots; their number is a power of two. A response has its operation at byte 8 of its slot
//! ```

use std::collections::BTreeSet;

const HEADER: usize = 64;
/// The offsets of the header's numbers.
const REQUESTS_AT: usize = 0;
const RESPONSES_AT: usize = 8;
const INTERRUPT_AT: usize = 12;
/// The operations of a request.
const READ: u8 = 0;
const WRITE: u8 = 1;
const DISCARD: u8 = 5;

/// A kind of request that a guest has sent and not seen completed. The variants are ordered by risk.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Pending {
    /// A discard.
    Harmless,
    /// A read. Xen does not see the back end write into a page that stays mapped, so a copy of the guest may have the
    /// response without the data. The guest repeats the read there, unless it takes the response first. It does that if
    /// one CPU got the interrupt just as another one disabled it (`check_irq_resend`).
    Read,
    /// A write. The ring does not show whether it belongs to a flush.
    Write,
    /// A flush. The guest may take the response while it resumes, and send the write that waits for the flush to the
    /// old ring. An invalid ring also counts as `Flush`.
    Flush,
    /// The back end is still at work.
    Unanswered,
}

/// The pages of one ring.
#[derive(Debug, Clone, Copy)]
pub struct Ring<'a> {
    pub bytes: &'a [u8],
    pub is_32_bit: bool,
}

impl Ring<'_> {
    /// How many requests can be in flight.
    #[must_use]
    pub fn slots(self) -> usize {
        let fitting = self.bytes.len().saturating_sub(HEADER) / self.slot_size();
        fitting.checked_ilog2().map_or(0, |power| 1 << power)
    }

    /// The kinds of requests that are still in flight from the suspended guest's point of view.
    #[must_use]
    pub fn pending(self) -> BTreeSet<Pending> {
        self.untaken().unwrap_or_else(|| [Pending::Flush].into())
    }

    /// Whether the back end owes the guest a response. This needs only the ring's first page, and the guest may run.
    #[must_use]
    pub fn has_unanswered(self) -> bool {
        match (self.number(REQUESTS_AT), self.number(RESPONSES_AT)) {
            (Some(requests), Some(responses)) => requests != responses,
            _ => false,
        }
    }

    fn number(self, at: usize) -> Option<u32> {
        Some(u32::from_le_bytes(*self.bytes.get(at..)?.first_chunk()?))
    }

    /// The kinds of the requests whose responses the guest has not taken yet. `None`: the ring is invalid.
    fn untaken(self) -> Option<BTreeSet<Pending>> {
        let responses = self.number(RESPONSES_AT)?;
        let taken = self.number(INTERRUPT_AT)?.wrapping_sub(1);
        let count = responses.wrapping_sub(taken);
        let slots = self.slots();
        if slots == 0 || count as usize > slots {
            return None;
        }
        if self.has_unanswered() {
            return Some([Pending::Unanswered].into());
        }
        let kinds = (0..count).map(|index| {
            let slot = taken.wrapping_add(index) as usize % slots;
            match self.bytes[HEADER + slot * self.slot_size() + 8] {
                DISCARD => Pending::Harmless,
                READ => Pending::Read,
                WRITE => Pending::Write,
                _ => Pending::Flush,
            }
        });
        Some(kinds.collect())
    }

    /// The size of a slot, which is that of a request.
    fn slot_size(self) -> usize {
        if self.is_32_bit { 108 } else { 112 }
    }
}
