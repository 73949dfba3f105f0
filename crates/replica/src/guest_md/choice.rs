//! Chooses the copies of one array that a domain starts with, from the cluster's record and the md superblocks.
//!
//! A guest must not start from a copy that has missed writes. So a copy is "current" only if the record lists it as in
//! sync and the superblocks agree. The others are left out, and are resynced later.

use md_format::superblock::Superblock;
use nines_proto::records::copies::{self, Copy, CopyReason, Record};

use super::{Refusal, Start, State, Volume, member};

/// A volume that can be read, and its superblock.
type Member<'a> = (&'a Volume, &'a Superblock);

/// The copies of one md array: as they are found on the disks, and as the cluster has recorded them.
struct Array<'a> {
    volumes: &'a [&'a Volume],
    recorded: Vec<&'a Copy>,
}

/// Chooses among `volumes`, the copies of the array `name`, and adds the result to `start`. `stale` is an admin's
/// reason to start from a stale copy if no current one can be used.
pub(super) fn choose_in(
    start: &mut Start,
    record: Option<&Record>,
    name: &str,
    volumes: &[&Volume],
    stale: Option<&str>,
    now: u64,
) -> Result<(), Refusal> {
    let recorded = record.iter().flat_map(|record| &record.copies).filter(|copy| copy.array == name).collect();
    let array = Array { volumes, recorded };
    let (mut current, reason) = match array.current() {
        Ok(current) => (current, CopyReason::None),
        Err(refusal) => {
            let Some(admin_reason) = stale else { return Err(refusal) };
            let Some(newest) = array.newest() else { return Err(refusal) };
            (vec![newest], CopyReason::StartedFromStale { explanation: admin_reason.to_owned() })
        }
    };

    // If the array is new, or was not shut down cleanly, the guest's md resyncs its first member to the others. So only
    // the first member is in sync. If the domain ends during that resync, md continues it at the next start.
    current.sort_by_key(|(_, member)| member.role());
    let (_, source) = current[0];
    let continues_resync =
        |(volume, own): &Member<'_>| own.equals(source) && own.was_written_with(source) && array.was_resyncing(volume);
    current.extend(array.members().filter(continues_resync));
    let is_clean = current.iter().all(|(_, member)| member.is_all_clean());
    let resyncing = if is_clean { Vec::new() } else { current.split_off(1) };

    for volume in volumes {
        let is_among = |members: &[Member<'_>]| members.iter().any(|(chosen, _)| chosen.id == volume.id);
        let old = record.and_then(|record| record.copy(&volume.id));
        let mut copy = old.cloned().unwrap_or_default();
        copy.volume.clone_from(&volume.name);
        copy.id.clone_from(&volume.id);
        copy.array = name.to_owned();
        copy.disk.clone_from(&volume.disk);
        copy.attached = None;
        copy.fill = None;
        copy.furthest = None;

        let had_all_data = copy.is_in_sync() || copy.state == copies::State::Settling { was_in_sync: true };
        copy.state = match copy.state {
            _ if is_among(&current) => copies::State::InSync,
            _ if is_among(&resyncing) => {
                copies::State::Settling { was_in_sync: had_all_data && old.is_some_and(|old| old.array == name) }
            }
            state if state.is_stale() => state,
            _ => copies::State::Stale,
        };
        let is_left_out = copy.state.is_stale();
        // If an admin has chosen the copy to start from, keep the other copies' data until an admin discards it.
        let differs = is_left_out && reason.is_none() && array.differs_unknown_to_md(volume, source);
        copy.overwrite = is_left_out && (copy.overwrite || differs);

        let why = match &volume.state {
            _ if copy.is_in_sync() => reason.clone(),
            _ if !is_left_out => CopyReason::MayBeResyncing,
            State::Missing(why) => CopyReason::from(why.as_str()),
            State::Single => CopyReason::from("it has no md superblock"),
            State::Member(_) if differs => CopyReason::WrittenApart,
            State::Member(_) => CopyReason::from("it has missed writes"),
        };
        if is_left_out {
            start.without.push((volume.id.clone(), why.to_string()));
        }
        let has_changed = old.is_none_or(|old| old.is_in_sync() != copy.is_in_sync() || old.state.is_settling());
        if has_changed || !reason.is_none() {
            copy.since = now;
            copy.why = why;
        }
        start.copies.push(copy);
    }
    Ok(())
}

impl<'a> Array<'a> {
    fn recorded_as(&self, volume: &Volume, is: impl Fn(&Copy) -> bool) -> bool {
        self.recorded.iter().any(|copy| copy.id == volume.id && is(copy))
    }

    fn is_listed(&self, volume: &Volume) -> bool {
        self.recorded.is_empty() || self.recorded_as(volume, |copy| copy.is_in_sync())
    }

    /// Whether the record says that md may still have been resyncing this copy, after a crash or in a new array.
    fn was_resyncing(&self, volume: &Volume) -> bool {
        self.recorded_as(volume, |copy| copy.state.is_settling())
    }

    /// The readable copies, except spares.
    fn members(&self) -> impl Iterator<Item = Member<'a>> {
        self.volumes.iter().filter_map(|volume| Some((*volume, member(volume).filter(|own| own.counts(own))?)))
    }

    /// The copies that are in sync. The list is never empty.
    fn current(&self) -> Result<Vec<Member<'a>>, Refusal> {
        let candidates: Vec<_> = self.members().filter(|(volume, _)| self.is_listed(volume)).collect();
        let counts = |member: &Superblock| candidates.iter().all(|(_, other)| other.counts(member));
        let is_whole = |member: &Member<'_>| {
            let (_, own) = member;
            !own.is_unfinished() && counts(own) && !self.has_lagged(member)
        };
        let mut current: Vec<_> = candidates.iter().copied().filter(is_whole).collect();
        if current.iter().any(|(_, member)| !member.lacks_data()) {
            current.retain(|(_, member)| !member.lacks_data());
        }

        // A copy that was rolled back or restored is still active in all superblocks. Only its event counter or its
        // timestamp shows that it is stale.
        let whole = current.clone();
        current.retain(|(_, own)| whole.iter().all(|(_, other)| !other.is_ahead_of(own)));
        let latest = current.iter().rev().max_by_key(|(_, member)| member.last_update()).copied();
        let (first, latest) = latest.ok_or_else(|| self.refusal(&candidates))?;
        current.retain(|(volume, own)| volume.id == first.id || own.was_written_with(latest));

        // The record may be older than the disks, for example if the cluster's log was restored from a backup.
        let contradiction = current.iter().find_map(|(volume, own)| {
            let mut others = self.members().filter(|(other, _)| !self.recorded_as(other, |copy| copy.overwrite));
            let (newer, _) =
                others.find(|(_, other)| own.counts(other) && !other.counts(own) && !own.is_ahead_of(other))?;
            Some(Refusal::Contradicted { recorded: volume.name.clone(), newer: newer.name.clone() })
        });
        contradiction.map_or(Ok(current), Err)
    }

    /// Whether this copy may lack acknowledged writes, because the guest ended while it used write-behind for the copy.
    fn has_lagged(&self, (volume, own): &Member<'_>) -> bool {
        let was_ahead =
            |other: &&Volume| other.id != volume.id && !member(other).is_some_and(Superblock::is_unfinished);
        own.parts().any(|part| part.lags() && !part.is_clean && part.active() > 1) && self.volumes.iter().any(was_ahead)
    }

    /// The copy to start from if an admin accepts stale data. A copy that never had all data is no candidate.
    fn newest(&self) -> Option<Member<'a>> {
        let events = |member: &Superblock| member.parts().map(|part| u128::from(part.events)).sum::<u128>();
        let complete =
            self.members().filter(|(volume, _)| !self.recorded_as(volume, |copy| copy.state.is_incomplete()));
        complete.max_by_key(|(_, member)| (!member.is_unfinished(), events(member), member.last_update()))
    }

    /// Whether this copy or its source was changed outside md, so that a resync by the bitmap would miss differences.
    fn differs_unknown_to_md(&self, volume: &Volume, source: &Superblock) -> bool {
        let is_paired = |own: &&Superblock| source.counts(own) && own.counts(source) && !own.is_unfinished();
        let Some(own) = member(volume).filter(is_paired) else { return false };
        if self.is_listed(volume) || self.was_resyncing(volume) {
            !own.was_written_with(source)
        } else {
            // A volume that is not in the record may have data that an admin has put there.
            self.recorded_as(volume, |_| true) && own.last_update() > source.last_update()
        }
    }

    /// Why none of the `candidates` can be used, although the record lists them as in sync.
    fn refusal(&self, candidates: &[Member<'_>]) -> Refusal {
        let volumes = candidates.iter().map(|(volume, _)| volume.name.clone()).collect();
        match candidates.len() {
            0 => self.only_old(),
            _ if candidates.iter().all(|member| self.has_lagged(member)) => Refusal::Lagging { volumes },
            1 => Refusal::Unfinished { volumes },
            _ => Refusal::Parted { volumes },
        }
    }

    /// The refusal for an array in which no usable copy is listed as in sync.
    fn only_old(&self) -> Refusal {
        let newest = || self.volumes.iter().filter(|volume| self.is_listed(volume));
        let missing = newest().find_map(|volume| match &volume.state {
            State::Missing(why) => Some(why.clone()),
            State::Single | State::Member(_) => None,
        });
        if missing.is_none() && newest().next().is_some() {
            let volumes = newest().map(|volume| volume.name.clone()).collect();
            let is_spare = newest().all(|volume| member(volume).is_some());
            return if is_spare { Refusal::Unfinished { volumes } } else { Refusal::Blank { volumes } };
        }
        let volumes = self.recorded.iter().filter(|copy| copy.is_in_sync()).map(|copy| copy.volume.clone()).collect();
        Refusal::OnlyOld { volumes, why: missing.unwrap_or_else(|| "it is not among the domain's disks".into()) }
    }
}
