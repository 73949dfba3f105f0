//! The superblocks that Linux's md writes on each member of an array (`include/uapi/linux/raid/md_p.h`).
//!
//! If a write to a member fails, md first marks that member as failed in the tables of the other members. Only then
//! does md acknowledge the write.

mod find;
mod membership;
mod rewrite;
#[cfg(any(test, feature = "samples"))]
mod samples;
pub mod v0;
pub mod v1;

use std::ops::Range;

pub(crate) use find::{Member, members};
pub use membership::Membership;
pub use rewrite::Patch;
pub use v1::at_end;

const MAGIC: u32 = 0xa92b_4efc;
const LENGTH: usize = 4096;
/// The role of a member that has failed.
const FAILED: u16 = 0xfffe;

/// What a member of an array records about itself and about the other members.
///
/// A volume with partitions can be a member of several mirrors. The fields then describe the first member, and the
/// methods cover all of them: a volume is in sync only if each of its members is.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Superblock {
    /// The UUID of the array.
    pub array: u128,
    /// The RAID level. A mirror has level 1.
    pub level: i32,
    /// How many members a complete array has.
    pub members: u32,
    /// This member's number, which is its index in the role table of every superblock.
    pub number: u32,
    /// The event counter. It grows when a member fails or is added. In a healthy array it goes up and down by 1, so it
    /// does not show the superblock's age.
    pub events: u64,
    /// When md wrote the superblock, in seconds by the guest's clock. All members get the same time.
    pub updated: u64,
    /// The member is being resynced from the others, and does not have all data yet.
    pub is_resyncing: bool,
    pub has_bad_blocks: bool,
    /// The sectors of the array's data that md does not read from this member. Empty if the list cannot be read.
    pub bad_blocks: Vec<Range<u64>>,
    /// When the superblock was written, no write was in flight and all members were equal. Never true in a busy array.
    pub is_clean: bool,
    /// The role of each member, by its number. A role of `members` or more means that md does not use the member now.
    pub roles: Vec<u16>,
    /// How many sectors of data the member has.
    pub size: u64,
    /// How many sectors a running resync has copied to the member. Version 0.90 does not record this.
    pub recovered: Option<u64>,
    /// The member has a write-intent bitmap, so md resyncs only the changed regions to a member that returns.
    pub has_bitmap: bool,
    /// md reads from this member only if no other one has the data.
    pub is_write_mostly: bool,
    /// md may acknowledge a write before this write-mostly member has it. This setting is in the bitmap.
    pub has_write_behind: bool,
    /// The members of mirrors in later partitions of the volume.
    pub further: Vec<Superblock>,
    /// How many partitions of the volume belong to no mirror.
    pub unmirrored: usize,
}

impl Superblock {
    /// All superblocks on this volume. A partitioned volume has one for each partition that belongs to an array.
    pub fn parts(&self) -> impl Iterator<Item = &Self> {
        std::iter::once(self).chain(&self.further)
    }

    /// Pairs each superblock of this volume with the superblock of the same array on `other`, if there is one.
    fn pairs<'a>(&'a self, other: &'a Self) -> impl Iterator<Item = (&'a Self, Option<&'a Self>)> {
        self.parts().map(|own| (own, other.parts().find(|other| other.array == own.array)))
    }

    /// Whether this one superblock gives the member `other` an active role.
    fn lists(&self, other: &Self) -> bool {
        self.roles.get(other.number as usize).is_some_and(|role| u32::from(*role) < self.members)
    }

    /// Whether both volumes have members of one array.
    #[must_use]
    pub fn shares_array(&self, other: &Self) -> bool {
        self.pairs(other).any(|(_, other)| other.is_some())
    }

    /// Whether all superblocks on this volume list `other` as an active member.
    #[must_use]
    pub fn counts(&self, other: &Self) -> bool {
        self.pairs(other).all(|(own, other)| other.is_some_and(|other| own.lists(other)))
    }

    /// Whether no superblock on this volume lists `other` as an active member.
    #[must_use]
    pub fn has_dropped(&self, other: &Self) -> bool {
        self.pairs(other).all(|(own, other)| other.is_none_or(|other| !own.lists(other)))
    }

    /// Whether this volume has more events than `other` in some array. A difference of 1 is ignored: the counter
    /// changes whenever writes pause, and two superblocks are not written or read at the same moment.
    #[must_use]
    pub fn is_ahead_of(&self, other: &Self) -> bool {
        self.pairs(other).any(|(own, other)| other.is_some_and(|other| own.events.saturating_sub(other.events) > 1))
    }

    /// When md last wrote a superblock to this volume.
    #[must_use]
    pub fn last_update(&self) -> u64 {
        self.parts().map(|part| part.updated).max().unwrap_or_default()
    }

    /// Whether the two volumes are different members, and md wrote their last superblocks together. If not, one volume
    /// was rolled back, restored or cloned, or the guest died between the two writes. Valid only while the guest is
    /// off.
    #[must_use]
    pub fn was_written_with(&self, other: &Self) -> bool {
        let is_pair = |own: &Self, other: &Self| own.updated == other.updated && own.number != other.number;
        self.pairs(other).all(|(own, other)| other.is_some_and(|other| is_pair(own, other)))
            && !self.is_ahead_of(other)
            && !other.is_ahead_of(self)
    }

    /// Whether md uses write-behind for this volume: while another member works, md does not wait for this one.
    #[must_use]
    pub fn lags(&self) -> bool {
        self.parts().any(|part| part.has_write_behind)
    }

    /// The number of active members, in the array that has the fewest. A failed member is not active.
    #[must_use]
    pub fn active(&self) -> usize {
        let active = |part: &Self| part.roles.iter().filter(|role| u32::from(**role) < part.members).count();
        self.parts().map(active).min().unwrap_or_default()
    }

    /// The member's role in its largest array. After a crash, md copies the member with the first role over the others.
    #[must_use]
    pub fn role(&self) -> Option<u16> {
        let largest = self.parts().max_by_key(|part| part.size)?;
        largest.roles.get(largest.number as usize).copied()
    }

    /// Whether md is resyncing a member on this volume.
    #[must_use]
    pub fn is_unfinished(&self) -> bool {
        self.parts().any(|part| part.is_resyncing)
    }

    /// Whether a member on this volume is being resynced, or has bad blocks.
    #[must_use]
    pub fn lacks_data(&self) -> bool {
        self.parts().any(|part| part.is_resyncing || part.has_bad_blocks)
    }

    /// Whether this volume may lack data that `other` has. If a resync cannot read a sector, md lists it as bad on both
    /// volumes, and they are still equal.
    #[must_use]
    pub fn lacks_data_of(&self, other: &Self) -> bool {
        self.pairs(other).any(|(own, other)| {
            let theirs = other.map_or(&[][..], |other| &other.bad_blocks);
            let is_shared = |bad: &Range<u64>| theirs.iter().any(|it| it.start <= bad.start && bad.end <= it.end);
            own.is_resyncing
                || own.has_bad_blocks && (own.bad_blocks.is_empty() || !own.bad_blocks.iter().all(is_shared))
        })
    }

    #[must_use]
    pub fn is_all_clean(&self) -> bool {
        self.parts().all(|part| part.is_clean)
    }

    /// The progress in percent of the resync from `source` to this volume. `None`: the superblock does not record it.
    #[must_use]
    pub fn percent_of(&self, source: &Self) -> Option<u8> {
        let mut done = 0;
        let mut all = 0;
        for (source, own) in source.pairs(self) {
            all += u128::from(source.size);
            if let Some(own) = own.filter(|own| source.lists(own)) {
                done += u128::from(if own.is_resyncing { own.recovered?.min(source.size) } else { source.size });
            }
        }
        u8::try_from((done * 100).checked_div(all)?).ok()
    }

    /// Whether this volume has every write that `other` has, and the other way round.
    #[must_use]
    pub fn equals(&self, other: &Self) -> bool {
        let has_all = |own: &Self, other: &Self| {
            !own.lacks_data_of(other) && own.counts(own) && other.counts(own) && !other.is_ahead_of(own)
        };
        has_all(self, other) && has_all(other, self)
    }
}

/// md's checksum: the sum of all 32-bit words except the checksum field at byte `own`. The carry is added once.
fn sum(bytes: &[u8], own: usize) -> u32 {
    let words = bytes.chunks(4).enumerate().filter(|(index, _)| *index != own / 4);
    let sum: u64 = words
        .map(|(_, chunk)| {
            let mut word = [0; 4];
            word[..chunk.len()].copy_from_slice(chunk);
            u64::from(u32::from_le_bytes(word))
        })
        .sum();
    let folded = (sum & 0xffff_ffff) + (sum >> 32);
    u32::try_from(folded & 0xffff_ffff).unwrap_or_default()
}

#[cfg(test)]
mod tests;
