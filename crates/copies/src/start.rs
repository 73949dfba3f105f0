//! Which copies a domain may start from.
//!
//! A copy counts as current if the record says so, and no other copy says that it has failed. At a domain's
//! first start there is no record. Then all copies must be there.

use std::collections::BTreeSet;

use crate::record::{Copy, Record};
use crate::superblock::Superblock;

/// A volume that the domain writes to.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Volume {
    /// As people call it: VG/LV.
    pub name: String,
    pub id: String,
    /// xl's specification of the disk.
    pub disk: String,
    pub state: State,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum State {
    /// It cannot be used on this host now, for this reason.
    Missing(String),
    /// Nothing on the volume says that it belongs to an md array.
    Single,
    Member(Superblock),
}

/// What a domain starts with.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Start {
    /// The copies for the new record. Empty: the domain mirrors nothing.
    pub copies: Vec<Copy>,
    /// Volumes that the domain starts without, by id, and why.
    pub without: Vec<(String, String)>,
}

/// Why a domain cannot start.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum Refusal {
    #[error("{volume}: {why}")]
    Missing { volume: String, why: String },
    #[error("the newest copy of its data is on {}, which cannot be used here now: {why}", volumes.join(" and "))]
    OnlyOld { volumes: Vec<String>, why: String },
    #[error("{} has not got all data yet", volumes.join(" and "))]
    Unfinished { volumes: Vec<String> },
    #[error("{} have both run alone, and each has writes that the other lacks", volumes.join(" and "))]
    Parted { volumes: Vec<String> },
    #[error("the record calls {newer} old, but the guest has gone on with it and without {recorded}")]
    Contradicted { recorded: String, newer: String },
}

/// Chooses the copies that a domain starts with. `stale` is a person's reason to start from an old copy if there is no
/// other. `now` is in seconds since 1970.
///
/// # Errors
/// No current copy can be used on this host, or nobody can know which copy is current.
pub fn choose(record: Option<&Record>, volumes: &[Volume], stale: Option<&str>, now: u64) -> Result<Start, Refusal> {
    let mut start = Start::default();
    let mut arrays: Vec<String> = Vec::new();
    for volume in volumes {
        match array(record, volumes, volume) {
            Some(array) if !arrays.contains(&array) => arrays.push(array),
            Some(_) => {}
            None => {
                if let State::Missing(why) = &volume.state {
                    // A person who gives `stale` says that the missing volume is only one of several copies.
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
        // The array's other members are not among the domain's volumes, so nothing can be said about them.
        if copies.len() < 2 && !known {
            continue;
        }
        choose_in(&mut start, record, &array, &copies, stale, now)?;
    }
    // Even a person's word cannot start a domain without any volume.
    if !volumes.is_empty() && volumes.iter().all(|volume| start.without.iter().any(|(id, _)| *id == volume.id)) {
        let (first, why) = (&volumes[0], &start.without[0].1);
        return Err(Refusal::Missing { volume: first.name.clone(), why: why.clone() });
    }
    Ok(start)
}

/// The array that a volume belongs to. What the volume itself says counts more than the record, because somebody may
/// have made a new array on it since.
///
/// Volumes with several arrays go by the name of one of them. The recorded name stays when the guest adds an array.
#[must_use]
pub fn array(record: Option<&Record>, volumes: &[Volume], volume: &Volume) -> Option<String> {
    match &volume.state {
        State::Member(own) => {
            let related: Vec<_> = volumes.iter().filter_map(member).filter(|other| other.shares_array(own)).collect();
            let names = |member: &Superblock| -> BTreeSet<_> {
                member.parts().map(|part| format!("{:032x}", part.array)).collect()
            };
            let mut all: BTreeSet<_> = related.iter().flat_map(|member| names(member)).collect();
            let recorded = record.and_then(|record| record.copies.iter().find(|copy| all.contains(&copy.array)));
            // Volumes that have only some arrays in common cannot replace each other.
            let are_alike = related.iter().all(|member| names(member) == all);
            // An array that reaches a volume outside the record could go on there alone, and nobody would record that.
            let is_outside = |other: &Volume| record.is_none_or(|record| record.copy(&other.id).is_none());
            let mut outside = volumes.iter().filter(|other| is_outside(other)).filter_map(member);
            let recorded = recorded.filter(|_| are_alike || !outside.any(|other| other.shares_array(own)));
            recorded.map(|copy| copy.array.clone()).or_else(|| all.pop_first().filter(|_| are_alike))
        }
        State::Missing(_) => record?.copy(&volume.id).map(|copy| copy.array.clone()),
        State::Single => None,
    }
}

/// Chooses among the copies of one array, and adds the result to `start`.
fn choose_in(
    start: &mut Start,
    record: Option<&Record>,
    array: &str,
    copies: &[&Volume],
    stale: Option<&str>,
    now: u64,
) -> Result<(), Refusal> {
    let recorded: Vec<_> = record.iter().flat_map(|record| &record.copies).filter(|copy| copy.array == array).collect();
    let listed =
        |volume: &Volume| recorded.is_empty() || recorded.iter().any(|copy| copy.id == volume.id && copy.current);
    let here = || copies.iter().filter_map(|volume| Some((*volume, member(volume)?)));
    let candidates: Vec<_> = here().filter(|(volume, _)| listed(volume)).collect();
    let counts = |member: &Superblock| candidates.iter().all(|(_, other)| other.counts(member));
    let mut current: Vec<_> =
        candidates.iter().filter(|(_, member)| !member.is_unfinished() && counts(member)).copied().collect();
    if current.iter().any(|(_, member)| !member.lacks_data()) {
        current.retain(|(_, member)| !member.lacks_data());
    }
    // A copy that was restored from a backup is in all tables, and only its number of events shows its age.
    let listed_whole = current.clone();
    current.retain(|(_, own)| listed_whole.iter().all(|(_, other)| !other.is_ahead_of(own)));
    // The record may be older than the disks, for instance in a log that was restored.
    let contradiction = current.iter().find_map(|(volume, own)| {
        let (newer, _) =
            here().find(|(_, other)| own.counts(other) && !other.counts(own) && !own.is_ahead_of(other))?;
        Some(Refusal::Contradicted { recorded: volume.name.clone(), newer: newer.name.clone() })
    });
    let mut reason = String::new();
    if current.is_empty() || contradiction.is_some() {
        let names = || candidates.iter().map(|(volume, _)| volume.name.clone()).collect();
        let refusal = match candidates.len() {
            0 => only_old(&recorded, copies),
            1 => Refusal::Unfinished { volumes: names() },
            _ => Refusal::Parted { volumes: names() },
        };
        let newest = here().max_by_key(|(_, member)| {
            (!member.is_unfinished(), member.parts().map(|part| u128::from(part.events)).sum::<u128>())
        });
        let (Some(word), Some(newest)) = (stale, newest) else { return Err(contradiction.unwrap_or(refusal)) };
        current = vec![newest];
        reason = format!("started from an old copy: {word}");
    }
    // If the array is new, or was not shut down cleanly, the guest's md copies its first member over the others. So
    // only the first member counts as current. md goes on with that if the domain has ended before it was done.
    current.sort_by_key(|(_, member)| member.role());
    let (first, source) = current[0];
    let was_resync = |volume: &Volume| recorded.iter().any(|copy| copy.id == volume.id && copy.resync && !copy.current);
    current.extend(here().filter(|(volume, own)| volume.id != first.id && was_resync(volume) && own.equals(source)));
    let is_clean = current.iter().all(|(_, member)| member.is_all_clean());
    let filled = if is_clean { Vec::new() } else { current.split_off(1) };
    for volume in copies {
        let is_current = current.iter().any(|(chosen, _)| chosen.id == volume.id);
        let old = record.and_then(|record| record.copy(&volume.id));
        let mut copy = old.cloned().unwrap_or_default();
        let changed = old.is_none_or(|old| old.current != is_current || old.resync);
        (copy.volume, copy.id, copy.array) = (volume.name.clone(), volume.id.clone(), array.to_owned());
        (copy.current, copy.disk) = (is_current, volume.disk.clone());
        (copy.attached, copy.fill) = (None, None);
        copy.replaced &= !is_current;
        copy.resync = filled.iter().any(|(filled, _)| filled.id == volume.id);
        copy.was_whole = copy.resync && old.is_some_and(|old| old.array == array && (old.current || old.was_whole));
        let why = match &volume.state {
            _ if is_current => reason.clone(),
            _ if copy.resync => "the guest may still be filling it".to_owned(),
            State::Missing(why) => why.clone(),
            _ => "it has missed writes".to_owned(),
        };
        if !is_current && !copy.resync {
            start.without.push((volume.id.clone(), why.clone()));
        }
        if changed || !reason.is_empty() {
            (copy.since, copy.why) = (now, why);
        }
        start.copies.push(copy);
    }
    Ok(())
}

fn only_old(recorded: &[&Copy], copies: &[&Volume]) -> Refusal {
    let newest: Vec<_> = recorded.iter().filter(|copy| copy.current).collect();
    let why = newest.iter().find_map(|copy| match copies.iter().find(|volume| volume.id == copy.id) {
        Some(Volume { state: State::Missing(why), .. }) => Some(why.clone()),
        _ => None,
    });
    let why = why.unwrap_or_else(|| "it is not among the domain's disks".into());
    Refusal::OnlyOld { volumes: newest.iter().map(|copy| copy.volume.clone()).collect(), why }
}

fn member(volume: &Volume) -> Option<&Superblock> {
    match &volume.state {
        State::Member(superblock) => Some(superblock),
        _ => None,
    }
}

#[cfg(test)]
mod tests;
