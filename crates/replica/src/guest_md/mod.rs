//! Decides which copies of its mirrored disks a domain may start from.
//!
//! A copy is in sync if the record says so, and no other copy's superblock lists it as failed. At a domain's first
//! start there is no record, so all copies must be present. A recorded copy still counts as a copy if its superblock is
//! gone. A mirror ends only when an admin deletes the record.

mod choice;

use std::collections::{BTreeMap, BTreeSet};

use md_format::superblock::Superblock;
use nines_proto::records::copies::{Copy, Record};

/// A volume that the domain writes to.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Volume {
    /// The volume's name as VG/LV.
    pub name: String,
    pub id: String,
    /// xl's specification of the disk.
    pub disk: String,
    pub state: State,
}

/// What was found on a volume.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum State {
    /// The volume cannot be used on this host now, for this reason.
    Missing(String),
    /// The volume has no md superblock.
    Single,
    /// The volume is a member of an md mirror.
    Member(Superblock),
}

/// The result of [`choose`]: the volumes that a domain starts with and without.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Start {
    /// The copies for the new record. Empty: the domain mirrors nothing.
    pub copies: Vec<Copy>,
    /// The id of each volume that the domain starts without, and the reason.
    pub without: Vec<(String, String)>,
    /// See [`Record::absent`].
    pub absent: BTreeMap<String, u32>,
}

/// Why a domain cannot start.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum Refusal {
    #[error("{volume}: {why}")]
    Missing { volume: String, why: String },
    #[error("the newest copy of its data is on {}, which cannot be used here now: {why}", volumes.join(" and "))]
    OnlyOld { volumes: Vec<String>, why: String },
    #[error("the first resync of {} has not finished yet", volumes.join(" and "))]
    Unfinished { volumes: Vec<String> },
    #[error("the newest copy of its data is on {}, and no md superblock is found there", volumes.join(" and "))]
    Blank { volumes: Vec<String> },
    #[error("{} may lack the guest's last writes, because its mirror uses write-behind", volumes.join(" and "))]
    Lagging { volumes: Vec<String> },
    #[error("{} have both run alone, and each has writes that the other lacks", volumes.join(" and "))]
    Parted { volumes: Vec<String> },
    #[error(
        "the cluster has recorded {newer} as stale, but the guest has gone on with that copy and without {recorded}"
    )]
    Contradicted { recorded: String, newer: String },
}

/// Chooses the copies that a domain starts with. `stale` is an admin's reason to start from a stale copy if there is no
/// other. `now` is in seconds since 1970.
///
/// # Errors
/// No in-sync copy can be used on this host, or it is unknown which copy is in sync.
pub fn choose(record: Option<&Record>, volumes: &[Volume], stale: Option<&str>, now: u64) -> Result<Start, Refusal> {
    let mut start = Start::default();
    let mut arrays: Vec<String> = Vec::new();
    for volume in volumes {
        match array(record, volumes, volume) {
            Some(array) if !arrays.contains(&array) => arrays.push(array),
            Some(_) => {}
            None => {
                if let State::Missing(why) = &volume.state {
                    // By giving `stale`, the admin states that the missing volume is only one of several copies.
                    if stale.is_none() {
                        return Err(Refusal::Missing { volume: volume.name.clone(), why: why.clone() });
                    }
                    start.without.push((volume.id.clone(), why.clone()));
                }
            }
        }
    }

    for array in arrays {
        let copies: Vec<_> =
            volumes.iter().filter(|volume| self::array(record, volumes, volume).as_ref() == Some(&array)).collect();
        let known = record.is_some_and(|record| record.copies.iter().any(|copy| copy.array == array));
        let count = u32::try_from(copies.len()).unwrap_or(u32::MAX);
        let members = copies.iter().filter_map(|volume| Some((member(volume)?, &volume.name)));
        if let Some((newest, name)) = members.max_by_key(|(member, _)| member.events)
            && newest.members > count
        {
            start.absent.insert(name.clone(), newest.members - count);
        }
        // The array's other members are not among the domain's volumes, so their state cannot be tracked.
        if copies.len() < 2 && !known {
            continue;
        }
        choice::choose_in(&mut start, record, &array, &copies, stale, now)?;
    }

    // A domain cannot start without any volume, even if the admin accepts stale data.
    if !volumes.is_empty() && volumes.iter().all(|volume| start.without.iter().any(|(id, _)| *id == volume.id)) {
        let (_, why) = &start.without[0];
        return Err(Refusal::Missing { volume: volumes[0].name.clone(), why: why.clone() });
    }
    Ok(start)
}

/// The name of the array that a volume belongs to. Superblocks on several volumes override the record, because the
/// guest may have made a new array on them since. A new volume with the name of a removed copy replaces that copy.
///
/// Volumes with several arrays go by the name of one array. The recorded name is kept when the guest adds an array.
#[must_use]
pub fn array(record: Option<&Record>, volumes: &[Volume], volume: &Volume) -> Option<String> {
    let recorded_array = || {
        let copy = recorded_copy(record?, volumes, volume)?;
        Some(copy.array.clone())
    };
    let Some(own) = member(volume) else { return recorded_array() };
    let related: Vec<_> = volumes.iter().filter_map(member).filter(|other| other.shares_array(own)).collect();
    let mut all: BTreeSet<_> = related.iter().flat_map(|member| array_names(member)).collect();
    // Volumes that have only some arrays in common cannot replace each other.
    let are_alike = related.iter().all(|member| array_names(member) == all);

    if let Some(record) = record
        && let Some(recorded) = record.copies.iter().find(|copy| all.contains(&copy.array))
    {
        // An array with an unrecorded member could run on that member alone, and the record would not show it.
        let mut unrecorded = volumes.iter().filter(|other| record.copy(&other.id).is_none()).filter_map(member);
        if are_alike || !unrecorded.any(|other| other.shares_array(own)) {
            return Some(recorded.array.clone());
        }
    }
    if related.len() == 1
        && let Some(name) = recorded_array()
    {
        return Some(name);
    }
    if are_alike { all.pop_first() } else { None }
}

/// The names of all arrays on a volume.
fn array_names(member: &Superblock) -> BTreeSet<String> {
    member.parts().map(|part| format!("{:032x}", part.array)).collect()
}

/// The volume's copy in the record, or the copy that it replaces.
fn recorded_copy<'a>(record: &'a Record, volumes: &[Volume], volume: &Volume) -> Option<&'a Copy> {
    let is_there = |copy: &Copy| volumes.iter().any(|volume| volume.id == copy.id);
    // If all volumes are new, the record is left over from a deleted domain.
    let has_partner = |copy: &Copy| record.copies.iter().any(|other| other.array == copy.array && is_there(other));
    let is_replaced = |copy: &&Copy| copy.volume == volume.name && !is_there(copy) && has_partner(copy);
    record.copy(&volume.id).or_else(|| record.copies.iter().find(is_replaced))
}

/// The volume's md superblock, if it has one.
fn member(volume: &Volume) -> Option<&Superblock> {
    match &volume.state {
        State::Member(superblock) => Some(superblock),
        _ => None,
    }
}

#[cfg(test)]
mod tests;
