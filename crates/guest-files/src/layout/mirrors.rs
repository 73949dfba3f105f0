//! Assembles the guest's md mirrors without the kernel. Each mirror is read from one member: the one that the guest's
//! kernel would trust.

use std::collections::{BTreeMap, BTreeSet};

use md_format::Superblock;
use md_format::superblock::Membership;

use super::{Assembled, Named, SECTOR};

/// A device, and what its md superblock says.
type Member = (Named, Membership);

pub(super) fn assemble(members: Vec<Member>) -> Vec<Assembled> {
    let mut arrays: BTreeMap<u128, Vec<Member>> = BTreeMap::new();
    for (named, membership) in members {
        arrays.entry(membership.superblock.array).or_default().push((named, membership));
    }
    let mut assembled = Vec::new();
    for members in arrays.values() {
        let numbers: BTreeSet<_> = members.iter().map(|(_, member)| member.superblock.number).collect();
        // Two members with one number are a disk and its copy, and either may be the one in use.
        let together = if numbers.len() == members.len() { members.len() } else { 1 };
        assembled.extend(members.chunks(together).map(mirror));
    }
    assembled
}

fn mirror(members: &[Member]) -> Assembled {
    let (_, first) = &members[0];
    let name = first.name.clone();
    if first.superblock.level != 1 {
        return Assembled::Unsupported { name, cause: "it is an md array, but no mirror".to_owned() };
    }
    let is_current = |own: &Superblock| {
        let is_outvoted_by =
            |other: &Superblock| other.is_ahead_of(own) || (other.events > own.events && !other.counts(own));
        own.counts(own) && !own.lacks_data() && !members.iter().any(|(_, other)| is_outvoted_by(&other.superblock))
    };
    let current = members.iter().filter(|(_, member)| is_current(&member.superblock));
    // A write-mostly member may lag. After a crash, md copies the member with the first role over the others.
    let best = current.min_by_key(|(_, member)| (member.superblock.is_write_mostly, member.superblock.role()));
    let Some((named, member)) = best else {
        return Assembled::Unsupported { name, cause: "no member of this mirror has all its data".to_owned() };
    };
    let device = named.device.part(member.data, member.superblock.size.saturating_mul(SECTOR));
    let aliases = members.iter().map(|(named, _)| named.name.clone()).collect();
    Assembled::Device(Named { aliases, ..Named::whole(name, device) })
}
