//! The value of `dlm/files/LOCKSPACE/INODE`: the fcntl(2) locks on one file of a cluster file system. The kernel leaves
//! these locks to a daemon, so cluster-dlm keeps them in a key, and applies POSIX's rules with the functions here.

use serde::{Deserialize, Serialize};

use crate::records::dlm::Member;

/// One lock on a range of bytes.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Range {
    /// The holder. The lock is valid only while the holder is a member of the lockspace.
    pub member: Member,
    /// The kernel's number for the process or the open file that has the lock.
    pub owner: u64,
    pub pid: u32,
    pub exclusive: bool,
    pub start: u64,
    /// The last byte.
    pub end: u64,
}

impl Range {
    fn has_owner_of(&self, other: &Self) -> bool {
        self.member == other.member && self.owner == other.owner
    }

    fn overlaps(&self, other: &Self) -> bool {
        self.start <= other.end && other.start <= self.end
    }

    fn conflicts_with(&self, other: &Self) -> bool {
        let are_both_shared = !self.exclusive && !other.exclusive;
        self.overlaps(other) && !self.has_owner_of(other) && !are_both_shared
    }
}

/// All locks on one file.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Ranges(pub Vec<Range>);

impl Ranges {
    /// A lock of another owner that conflicts with `wanted`.
    pub fn obstacle(&self, wanted: &Range) -> Option<&Range> {
        self.0.iter().find(|held| held.conflicts_with(wanted))
    }

    /// Replaces the owner's locks within the range by `wanted`. Adjacent locks of the same kind are merged.
    pub fn lock(&mut self, mut wanted: Range) {
        self.unlock(&wanted);
        for held in std::mem::take(&mut self.0) {
            let touches =
                held.end.checked_add(1) == Some(wanted.start) || wanted.end.checked_add(1) == Some(held.start);
            if touches && held.has_owner_of(&wanted) && held.exclusive == wanted.exclusive {
                wanted.start = wanted.start.min(held.start);
                wanted.end = wanted.end.max(held.end);
            } else {
                self.0.push(held);
            }
        }
        self.0.push(wanted);
    }

    /// Cuts the range out of the owner's locks.
    pub fn unlock(&mut self, freed: &Range) {
        for held in std::mem::take(&mut self.0) {
            if !held.has_owner_of(freed) || !held.overlaps(freed) {
                self.0.push(held);
                continue;
            }
            if held.start < freed.start {
                self.0.push(Range { end: freed.start - 1, ..held.clone() });
            }
            if held.end > freed.end {
                self.0.push(Range { start: freed.end + 1, ..held });
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    proptest! {
        #[test]
        fn ranges_behave_like_a_lock_on_each_byte(
            steps in prop::collection::vec((0..4usize, any::<Option<bool>>(), 0..12usize, 0..12usize), 0..40),
        ) {
            // For each of two owners on two hosts and each byte, whether its lock is exclusive.
            let mut bytes = [[None::<bool>; 12]; 4];
            let mut ranges = Ranges::default();
            let range = |who: usize, exclusive, start: usize, end: usize| {
                let member = Member { node: 1, boot: "b".into(), instance: who as u64 / 2 };
                Range { member, owner: who as u64 % 2, pid: 1, exclusive, start: start as u64, end: end as u64 }
            };
            for (who, mode, one, other) in steps {
                let start = one.min(other);
                let end = one.max(other);
                let wanted = range(who, mode == Some(true), start, end);
                let mut others = (0..4).filter(|of| *of != who).flat_map(|of| &bytes[of][start..=end]).flatten();
                let is_busy = others.any(|exclusive| *exclusive || wanted.exclusive);
                prop_assert_eq!(ranges.obstacle(&wanted).is_some(), is_busy);
                match mode {
                    Some(_) if is_busy => continue,
                    Some(_) => ranges.lock(wanted),
                    None => ranges.unlock(&wanted),
                }
                bytes[who][start..=end].fill(mode);
                let runs = bytes.iter().flat_map(|of| of.chunk_by(|a, b| a == b)).filter(|run| run[0].is_some());
                prop_assert_eq!(ranges.0.len(), runs.count());
            }
        }
    }
}
