//! Plans edits of the mask list of Coraid's vblade.
//!
//! vblade has a bug (seen in release 25): when it searches its list for the address of an edit, it counts bytes
//! instead of entries. An entry has six bytes. With n entries in the list:
//!
//! - It searches only the first ceil(n/6) entries.
//! - An add that does not find its address there overwrites the entry after these, whatever it contains. n grows by
//!   one.
//! - A delete of entry i moves n - 6 - 6i bytes to its place, and n shrinks by one. For fewer than six entries this
//!   length is negative: vblade dies of SIGABRT, and all hosts lose their storage. If the length is not a multiple of
//!   six, wrong addresses remain in the list.
//!
//! So the entry of a fenced host is not deleted. An add overwrites it instead. But an add overwrites only the entry
//! after the searched ones. To get to entries further down, the plan first adds addresses that no host has, because a
//! longer list has more searched entries. The first entry is always searched and cannot be overwritten. It is deleted
//! when the list has 12 entries or a larger multiple of six, because then the delete moves whole entries.
//!
//! [`plan`] computes the result of all edits before they are sent. They are sent in one message, because vblade serves
//! no requests while it handles a message. The list is read again afterwards. Each fence operation makes the list
//! longer, so its 32 entries are enough for about a dozen operations. A restarted vblade has the list of its command
//! line again.

use nines_proto::aoe::mask::{Directive, Verb};
use nines_proto::mac::Mac;

/// The content of entries that vblade counts in its list but has never written. No host has this address.
pub const NOBODY: Mac = Mac([0; 6]);

/// Whether a host can have this address: it is neither a group address nor [`NOBODY`].
#[must_use]
pub fn is_host(mac: Mac) -> bool {
    mac.0[0] & 1 == 0 && mac != NOBODY
}

/// The size of vblade's list.
const MAX_ENTRIES: usize = 32;

/// A simulation of vblade's list.
#[derive(Debug, Clone)]
struct List {
    /// vblade does not report the entries after `length`, so they are assumed to be empty. A wrong assumption is
    /// detected when the list is read again after the edits.
    places: [Mac; MAX_ENTRIES],
    length: usize,
}

impl List {
    fn of(list: &[Mac]) -> Option<Self> {
        let mut places = [NOBODY; MAX_ENTRIES];
        places.get_mut(..list.len())?.copy_from_slice(list);
        Some(Self { places, length: list.len() })
    }

    fn entries(&self) -> &[Mac] {
        &self.places[..self.length]
    }

    /// How many entries vblade searches. This is also the index of the entry that an add overwrites.
    fn searched(&self) -> usize {
        self.length.div_ceil(6)
    }

    fn finds(&self, mac: Mac) -> bool {
        self.places[..self.searched()].contains(&mac)
    }

    /// Adds an address that is not among the searched entries. Like vblade, this overwrites the entry after them.
    fn add(&mut self, mac: Mac) {
        self.places[self.searched()] = mac;
        self.length += 1;
    }

    /// Deletes the first entry. The length must be 12 or a larger multiple of six.
    fn delete_first(&mut self) {
        self.places.copy_within(1..self.length / 6, 0);
        self.length -= 1;
    }

    fn has(&self, mac: Mac) -> bool {
        self.entries().contains(&mac)
    }
}

/// Returns the directives that remove all of `remove` from the list and add all of `add`. All other hosts stay on the
/// list. Returns `None` if the list has not enough room.
#[must_use]
pub fn plan(list: &[Mac], remove: &[Mac], add: &[Mac]) -> Option<Vec<Directive>> {
    let mut wanted: Vec<Mac> = Vec::new();
    for mac in list.iter().chain(add) {
        if !remove.contains(mac) && is_host(*mac) && !wanted.contains(mac) {
            wanted.push(*mac);
        }
    }
    let mut list = List::of(list)?;
    let mut directives = Vec::new();
    // Adds make the list longer and deletes make it shorter, so the number of steps needs a limit.
    for _ in 0..4 * MAX_ENTRIES {
        let removed = !list.entries().iter().any(|mac| remove.contains(mac));
        if removed && wanted.iter().all(|mac| list.has(*mac)) {
            return Some(directives);
        }
        let first = list.places[0];
        let whole = list.length >= 12 && list.length.is_multiple_of(6);
        // A delete also drops the last entry of the list, so check that this entry is not needed.
        let last = list.places[list.length.saturating_sub(1)];
        let harmless = !wanted.contains(&last) || list.entries()[..list.length - 1].contains(&last);
        if remove.contains(&first) && whole && harmless {
            list.delete_first();
            directives.push(Directive { verb: Verb::Delete, mac: first });
            continue;
        }
        if list.length >= MAX_ENTRIES {
            return None;
        }
        let mac = next_add(&list, &wanted)?;
        list.add(mac);
        directives.push(Directive { verb: Verb::Add, mac });
    }
    None
}

/// Chooses the address for the next add.
fn next_add(list: &List, wanted: &[Mac]) -> Option<Mac> {
    let place = list.searched();
    let there = list.places[place];
    // If the add would overwrite the only entry of a wanted host, it writes that host again.
    let elsewhere = |mac: Mac| list.entries().iter().enumerate().any(|(at, entry)| at != place && *entry == mac);
    if place < list.length && wanted.contains(&there) && !elsewhere(there) {
        return Some(there);
    }
    let missing = wanted.iter().find(|mac| !list.has(**mac));
    // To make the list longer, a wanted host can be added a second time. That does no harm.
    let again = wanted.iter().find(|mac| !list.finds(**mac));
    // Filler addresses that no host has: [`NOBODY`], and multicast addresses, which never send frames. Several are
    // needed, because vblade does not add an address that it finds in its list.
    let groups = (0..MAX_ENTRIES).filter_map(|n| u8::try_from(n).ok()).map(|n| Mac([1, 0, 0, 0, 0, n]));
    let unused = std::iter::once(NOBODY).chain(groups).find(|mac| !list.finds(*mac));
    match (missing, again) {
        (Some(mac), _) | (None, Some(mac)) => Some(*mac),
        (None, None) => unused,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    fn host(n: u8) -> Mac {
        Mac([2, 0, 0, 0, 0, n])
    }

    /// Edits a list in the same way as vblade's source, byte by byte. Returns `None` where vblade aborts.
    fn edit_like_vblade(list: &[Mac], directives: &[Directive]) -> Option<Vec<Mac>> {
        let mut bytes = [0_u8; MAX_ENTRIES * 6];
        let mut n = list.len();
        for (at, mac) in list.iter().enumerate() {
            bytes[at * 6..at * 6 + 6].copy_from_slice(&mac.0);
        }
        for directive in directives {
            let mut at = 0;
            while at < n && bytes[at..at + 6] != directive.mac.0 {
                at += 6;
            }
            match directive.verb {
                Verb::Add if at < n => {}
                Verb::Add => {
                    assert!(n < MAX_ENTRIES);
                    bytes[at..at + 6].copy_from_slice(&directive.mac.0);
                    n += 1;
                }
                _ if at >= n => {}
                _ => {
                    let length = n.checked_sub(at + 6)?;
                    bytes.copy_within(at + 6..at + 6 + length, at);
                    n -= 1;
                }
            }
        }
        Some(bytes.chunks(6).take(n).map(|mac| Mac(mac.try_into().unwrap())).collect())
    }

    fn assert_result(list: &[Mac], remove: &[Mac], add: &[Mac], directives: &[Directive]) {
        let after = edit_like_vblade(list, directives).expect("vblade survives");
        for mac in list.iter().chain(add).filter(|mac| **mac != NOBODY) {
            assert_eq!(after.contains(mac), !remove.contains(mac), "{mac}: {list:?} became {after:?}");
        }
        let stranger = |mac: &&Mac| is_host(**mac) && !list.contains(mac) && !add.contains(mac);
        assert_eq!(after.iter().find(stranger), None);
    }

    #[test]
    fn each_host_of_a_cluster_can_be_denied_and_admitted_again() {
        for hosts in 2..=6 {
            let list: Vec<Mac> = (1..=hosts).map(host).collect();
            for victim in &list {
                let directives = plan(&list, &[*victim], &[]).unwrap_or_else(|| panic!("{victim} of {hosts}"));
                assert_result(&list, &[*victim], &[], &directives);
                let after = edit_like_vblade(&list, &directives).unwrap();
                if let Some(directives) = plan(&after, &[], &[*victim]) {
                    assert_result(&after, &[], &[*victim], &directives);
                } else {
                    assert!(after.len() > 20, "{after:?}");
                }
            }
        }
    }

    #[test]
    fn a_delete_from_a_short_list_aborts_vblade() {
        let list: Vec<Mac> = (1..=3).map(host).collect();
        assert_eq!(edit_like_vblade(&list, &[Directive { verb: Verb::Delete, mac: host(1) }]), None);
    }

    proptest! {
        #[test]
        fn a_plan_gives_the_wanted_list_and_never_aborts_vblade(
            list in prop::collection::vec((0..40_u8).prop_map(|n| if n < 3 { NOBODY } else { host(n) }), 1..=MAX_ENTRIES),
            remove in prop::collection::vec((3..40_u8).prop_map(host), 0..4),
            add in prop::collection::vec((3..40_u8).prop_map(host), 0..4),
        ) {
            let add: Vec<Mac> = add.into_iter().filter(|mac| !remove.contains(mac)).collect();
            if let Some(directives) = plan(&list, &remove, &add) {
                prop_assert!(directives.len() <= 4 * MAX_ENTRIES);
                assert_result(&list, &remove, &add, &directives);
            }
        }
    }
}
