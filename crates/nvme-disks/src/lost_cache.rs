//! Handles the loss of a disk's write cache in a crash of this host.
//!
//! Over NVMe/TCP a write is answered from the disk's write cache. If this host crashes, the other hosts that wrote to
//! the disk, called survivors, keep running and believe that the lost writes are stored. Their next flush would
//! succeed. So before such a disk is used again:
//!
//! - its stale `raid1` legs are marked for a resync by their own bitmaps too, and other stale copies for a full one
//! - a copy in sync that a survivor has written is replaced from another one
//! - a survivor's guest that has no other copy must restart, as if it had lost its power too

use std::collections::{BTreeMap, BTreeSet};

use nines_proto::ctl::{Client, MemberState};
use nines_proto::records::copies::{Copy, Entry, Record};
use nines_proto::records::domain_lock::held;
use nines_proto::records::keys;
use nines_proto::records::mirrors::{Mirror, Stored};

use crate::state::Writer;

const WHY: &str = "its host has crashed with a write cache";

/// The disk whose cache is lost.
struct Loss<'a> {
    export: &'a str,
    host: &'a str,
    members: BTreeSet<&'a str>,
    now: u64,
}

/// Corrects the cluster's records for the disk at `export`, whose cache had writes of the `writers`. Returns the hosts
/// that must not use the disk yet, each with the domains that it must restart first. The list is empty for a lost host
/// that still has locks: it may come back.
pub fn record_loss(export: &str, writers: &[Writer]) -> anyhow::Result<BTreeMap<String, Vec<String>>> {
    let mut client = Client::connect(None)?;
    // This needs a majority, so what is read next is up to date too.
    let mut entries = Entry::all(&mut client)?;
    let (_, mirrors) = client.current_keys(keys::MIRRORS)?;
    let locks = client.locks()?;
    let status = client.status()?;
    let in_state = |state| status.members.iter().filter(move |member| member.state == state);
    let writers_in = |state| {
        let same = in_state(state).filter(|it| writers.iter().any(|was| was.may_be(&it.name, &it.boot)));
        same.map(|member| &member.name).collect::<BTreeSet<_>>()
    };
    let survivors = writers_in(MemberState::Member);
    let lost = writers_in(MemberState::Lost);
    let members = in_state(MemberState::Member).map(|member| member.name.as_str()).collect();
    let loss = Loss { export, host: &status.node, members, now: nines_cli::now() };

    let mut broken = BTreeSet::new();
    for mut stored in mirrors.iter().filter_map(|entry| Stored::read(entry)?.ok()) {
        let mut holders = locks.iter().filter(|lock| lock.resource == stored.id).flat_map(|lock| &lock.granted);
        let is_in_use = holders.any(|holder| survivors.contains(&holder.node));
        let (next, has_all_writes) = loss.of_mirror(&stored.mirror, is_in_use);
        if !has_all_writes {
            broken.insert(stored.id.clone());
        }
        if next != stored.mirror {
            stored.put(&mut client, Some(next))?;
        }
    }

    let has_locks = |node: &&String| locks.iter().flat_map(|lock| &lock.granted).any(|it| it.node == **node);
    let mut waiting: BTreeMap<_, _> =
        lost.into_iter().filter(has_locks).map(|node| (node.clone(), Vec::new())).collect();
    let is_mirror = |id: &str| mirrors.iter().any(|entry| entry.key.ends_with(id));
    for entry in &mut entries {
        let holder = locks.iter().filter_map(held).find(|(domain, _)| *domain == entry.domain);
        let survivor = holder.map(|(_, holder)| &holder.node).filter(|node| survivors.contains(node));
        let (next, has_all_writes) = loss.of_halves(&entry.record, survivor.is_some());
        // With a timeout, the admin wants the guest to go on without the volume.
        let mut needed = next.singles.iter().filter(|single| single.timeout.is_none());
        let lacks_writes =
            needed.any(|it| if is_mirror(&it.id) { broken.contains(&it.id) } else { loss.has(&it.home, &it.exports) });
        if let Some(node) = survivor
            && (lacks_writes || !has_all_writes)
        {
            waiting.entry(node.clone()).or_default().push(entry.domain.clone());
        }
        if next != entry.record {
            entry.put(&mut client, next)?;
        }
    }
    Ok(waiting)
}

impl Loss<'_> {
    /// Whether a copy of the host `home`, on disks with these addresses, may lie on this disk.
    fn has(&self, home: &str, exports: &BTreeSet<String>) -> bool {
        exports.contains(self.export) || (exports.is_empty() && home == self.host)
    }

    /// Returns the ids of the copies that a survivor has been writing and that can be replaced from another copy. The
    /// flag is false if some such copy has no source for that. `is_in_use`: a survivor uses the volume.
    fn replaced(&self, copies: &[&Copy], is_in_use: bool) -> (Vec<String>, bool) {
        let is_source =
            |it: &Copy| it.is_in_sync() && !self.has(&it.home, &it.exports) && self.members.contains(&*it.home);
        let has_source = |copy: &&&Copy| copies.iter().any(|other| other.array == copy.array && is_source(other));
        let is_written =
            |it: &&&Copy| is_in_use && self.has(&it.home, &it.exports) && (it.is_in_sync() || it.fill.is_some());
        let (replaced, last): (Vec<&Copy>, Vec<&Copy>) = copies.iter().filter(is_written).partition(has_source);
        (replaced.into_iter().map(|copy| copy.id.clone()).collect(), last.is_empty())
    }

    /// The next record of a mirrored volume, and whether it still has all writes.
    fn of_mirror(&self, mirror: &Mirror, is_in_use: bool) -> (Mirror, bool) {
        let (replaced, has_all_writes) =
            self.replaced(&mirror.legs.iter().map(|leg| &leg.copy).collect::<Vec<_>>(), is_in_use);
        let mut next = mirror.after_distrusting(&replaced, self.now).unwrap_or_else(|_| mirror.clone());
        for leg in next.legs.iter_mut().filter(|it| self.has(&it.copy.home, &it.copy.exports)) {
            if leg.copy.is_in_sync() {
                // Otherwise the next start finds the loss in the bitmap. A needless change would cost the map of changes.
                leg.copy.lost_cache |= leg.split;
            } else {
                leg.rebuild |= leg.meta.is_none() || leg.split;
                leg.copy.lost_cache = !leg.rebuild;
                leg.copy.why = WHY.into();
                next.log_is_old = true;
            }
        }
        (next, has_all_writes)
    }

    /// The same for a guest's own mirrors.
    fn of_halves(&self, record: &Record, is_in_use: bool) -> (Record, bool) {
        let (replaced, has_all_writes) = self.replaced(&record.copies.iter().collect::<Vec<_>>(), is_in_use);
        let next = record.after_replacing(&replaced, self.now).unwrap_or_else(|_| record.clone());
        let stale = next.copies.iter().filter(|it| !it.is_in_sync() && self.has(&it.home, &it.exports));
        (stale.fold(next.clone(), |next, copy| next.with_full_resync_due(&copy.id, self.now, WHY)), has_all_writes)
    }
}

#[cfg(test)]
mod tests {
    use nines_proto::records::copies::State::{self, InSync, Replaced, Stale};
    use nines_proto::records::mirrors::Leg;

    use super::*;

    #[test]
    fn a_raid1_leg_needs_no_full_resync_if_its_bitmap_is_on_the_disk_of_its_data() {
        let loss = Loss { export: "e0.1", host: "n1", members: ["n1", "n2"].into(), now: 9 };
        let after = |state, split| {
            let copy = Copy { home: "n1".into(), state, ..Copy::default() };
            let legs = vec![Leg { meta: Some("m".into()), split, copy, ..Leg::default() }];
            let leg = loss.of_mirror(&Mirror { legs, ..Mirror::default() }, false).0.legs.remove(0);
            (leg.rebuild, leg.copy.lost_cache)
        };
        assert_eq!([after(Stale, false), after(Stale, true)], [(false, true), (true, false)]);
        assert_eq!([after(InSync, false), after(InSync, true)], [(false, false), (false, true)]);
    }

    #[test]
    fn other_kinds_of_mirror_overwrite_the_copy_unless_it_is_the_last_in_reach() {
        let loss = Loss { export: "e0.1", host: "n1", members: ["n1", "n2"].into(), now: 9 };
        let copy = |home: &str, state: State| Copy { id: home.into(), home: home.into(), state, ..Copy::default() };
        // The copy on the disk, the other one, whether a survivor uses them; then its state, a full resync, no restart.
        for (own, other, is_in_use, wanted) in [
            (Stale, ("n2", InSync), false, (Stale, true, true)),
            (Stale, ("n2", InSync), true, (Stale, true, true)),
            (InSync, ("n2", InSync), false, (InSync, false, true)),
            (InSync, ("n2", InSync), true, (Replaced, true, true)),
            (InSync, ("n2", Stale), true, (InSync, false, false)),
            (InSync, ("away", InSync), true, (InSync, false, false)),
        ] {
            let copies = vec![copy("n1", own), copy(other.0, other.1)];
            let legs = copies.iter().map(|copy| Leg { copy: copy.clone(), ..Leg::default() }).collect();
            let (next, has_all_writes) = loss.of_mirror(&Mirror { legs, ..Mirror::default() }, is_in_use);
            assert_eq!((next.legs[0].copy.state, next.legs[0].rebuild, has_all_writes), wanted, "{own:?} {other:?}");
            assert_eq!(next.legs[1].copy, copies[1]);
            let (next, has_all_writes) = loss.of_halves(&Record { copies, ..Record::default() }, is_in_use);
            assert_eq!((next.copies[0].state, next.copies[0].overwrite, has_all_writes), wanted, "{own:?} {other:?}");
        }
    }
}
