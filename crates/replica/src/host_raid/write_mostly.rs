//! Decides which legs of a `raid1` volume may be marked as write-mostly, so that md does not read from them. The mark
//! is wanted for legs on other hosts, because a local disk answers faster.

use md_format::Meta;

use super::Plan;

/// Returns those of the `remote` legs that can be marked without harm. Legs are given by their indexes. `headers` has
/// the first bytes of the metadata of each leg that is not stale, and `sectors` is the volume's size.
#[must_use]
pub fn safe_marks(mut remote: Vec<usize>, plan: &Plan, headers: &[Vec<u8>], sectors: u64) -> Vec<usize> {
    if headers.iter().any(|bytes| Meta::writes_behind(bytes)) {
        return Vec::new();
    }
    // With a source in the plan, the other legs are not in sync for md, and get all regions that may differ.
    let is_in_sync = |bytes: &Vec<u8>| {
        Meta::read(bytes, sectors).is_some_and(|meta| meta.sectors == sectors)
            && (plan.source.is_some() || Meta::is_resynced(bytes, sectors))
    };
    // md resyncs a new or grown volume from its first unmarked leg, but Linux 6.12 reads from its very first leg until
    // then (`choose_first_rdev` in drivers/md/raid1.c). If these were two legs, data would change after it was read.
    if !headers.iter().all(is_in_sync) {
        let first_local = plan.legs.iter().copied().filter(|index| !remote.contains(index)).min();
        remote.retain(|index| Some(*index) > first_local);
    }
    remote
}

#[cfg(test)]
mod tests {
    use super::*;
    use nines_proto::records::mirrors::Mirror;
    use nines_testkit::md_disk;

    const SIZE: u64 = 32768;

    /// The marks for three legs, of which the middle one is local.
    fn marks(header: &[u8], sectors: u64, source: Option<(usize, Meta)>) -> Vec<usize> {
        let plan = Plan { source, ..Plan::plain(Mirror::default(), vec![2, 1, 0]) };
        safe_marks(vec![0, 2], &plan, &[header.to_vec()], sectors)
    }

    #[test]
    fn the_marks_never_change_the_source_of_a_resync() {
        let mut header = md_disk("dm-raid-clean");
        let source = Some((0, Meta::default()));
        assert_eq!(marks(&header, SIZE, None), [0, 2]);
        assert_eq!(marks(&header, 2 * SIZE, source), [2], "grown");
        assert!((0..4352).all(|length| marks(&header[..length], SIZE, None) == [2]), "new");
        header[40..48].fill(0);
        assert_eq!(marks(&header, SIZE, None), [2], "in its first resync");
        assert_eq!(marks(&header, SIZE, source), [0, 2]);
    }

    #[test]
    fn no_leg_is_marked_if_md_would_not_wait_for_its_writes() {
        let mut header = md_disk("dm-raid-clean");
        header[4096 + 60] = 16;
        assert!(marks(&header, SIZE, None).is_empty());
    }
}
