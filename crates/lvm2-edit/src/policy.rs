//! Allocation policies: which free extents a volume may get. A policy on the command line overrides the volume's
//! policy, which overrides the group's.

use lvm2_format::{Lv, Segment, Vg};

use crate::refusal::Refusal;
use crate::shape::Shape;
use crate::space::{Run, free, last_run, take, total};

/// LVM2's allocation policies, see `--alloc` in lvm(8).
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Policy {
    /// Only consecutive extents.
    Contiguous,
    /// Only the disk on which the volume ends, and the disks that share a listed tag with that disk.
    Cling,
    /// LVM2's second name for [`Policy::Cling`].
    ClingByTags,
    Normal,
    /// As [`Policy::Normal`], and the parts of a volume may share a disk.
    Anywhere,
}

impl Policy {
    /// The policy's name on the command line and in the metadata.
    #[must_use]
    pub fn word(self) -> &'static str {
        match self {
            Self::Contiguous => "contiguous",
            Self::Cling => "cling",
            Self::ClingByTags => "cling_by_tags",
            Self::Normal => "normal",
            Self::Anywhere => "anywhere",
        }
    }

    /// Parses a policy's name. Returns `None` for `inherit` and for unknown words.
    #[must_use]
    pub fn parse(word: &str) -> Option<Self> {
        let all = [Self::Contiguous, Self::Cling, Self::ClingByTags, Self::Normal, Self::Anywhere];
        all.into_iter().find(|policy| policy.word() == word)
    }

    /// The refusal for a volume that lacks `missing` extents under this policy.
    pub(crate) fn too_few(self, name: &str, missing: u64) -> Refusal {
        let lv = name.to_owned();
        if self == Self::Contiguous {
            Refusal::NoLongRun { lv, missing }
        } else {
            Refusal::TooFewExtents { lv, missing }
        }
    }
}

/// The allocation options of a command.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Alloc {
    /// `None`: use the policy of the volume or its group.
    pub policy: Option<Policy>,
    /// The tags that say where a disk is, without `@`. `*` stands for every tag.
    pub tags: Vec<String>,
    /// `None`: a new volume is linear, and a volume grows in the shape of its last segment.
    pub shape: Option<Shape>,
}

impl Alloc {
    /// The policy for `lv`, or for a new volume. A part has the policy of the volume that it belongs to.
    #[must_use]
    pub fn policy_for(&self, vg: &Vg, lv: Option<&Lv>) -> Policy {
        if let Some(policy) = self.policy {
            return policy;
        }
        let parse = |word: &Option<String>| word.as_deref().and_then(Policy::parse);
        if let Some(lv) = lv {
            if let Some(policy) = parse(&lv.allocation_policy) {
                return policy;
            }
            if let Some(policy) = vg.whole(lv).and_then(|whole| parse(&whole.allocation_policy)) {
                return policy;
            }
        }
        parse(&vg.allocation_policy).unwrap_or(Policy::Normal)
    }

    /// A tag from `self.tags` that the physical volumes `a` and `b` both have.
    #[must_use]
    pub fn shared_tag<'v>(&self, vg: &'v Vg, a: usize, b: usize) -> Option<&'v String> {
        let is_listed = |tag: &String| self.tags.iter().any(|listed| listed == "*" || listed == tag);
        vg.pvs[a].tags.iter().find(|tag| is_listed(tag) && vg.pvs[b].tags.contains(tag))
    }

    /// Those of the `runs` that the policy `cling` allows beside the physical volume `pv`.
    fn clinging(&self, vg: &Vg, pv: usize, runs: &[Run]) -> Vec<Run> {
        runs.iter().filter(|run| run.pv == pv || self.shared_tag(vg, pv, run.pv).is_some()).copied().collect()
    }

    /// The free extents of `within` that the policy lets a volume grow onto. For a thin pool, its data volume counts.
    #[must_use]
    pub fn room(&self, vg: &Vg, lv: &Lv, within: &[Run]) -> Vec<Run> {
        let lv = vg.named_by(lv, "pool").unwrap_or(lv);
        let runs = free(vg, within);
        let Some(last) = last_run(vg, lv) else { return runs };
        match self.policy_for(vg, Some(lv)) {
            Policy::Contiguous => runs.into_iter().filter(|run| run.pv == last.pv && run.start == last.end()).collect(),
            Policy::Cling | Policy::ClingByTags => self.clinging(vg, last.pv, &runs),
            Policy::Normal | Policy::Anywhere => runs,
        }
    }

    /// Allocates `count` extents for the volume `name`, which has no extents yet, and returns their segments.
    pub(crate) fn place(&self, vg: &Vg, name: &str, count: u32, within: &[Run]) -> Result<Vec<Segment>, Refusal> {
        let policy = self.policy_for(vg, vg.lv(name));
        let runs = free(vg, within);
        let choices: Vec<Vec<Run>> = match policy {
            Policy::Contiguous => runs.iter().map(|run| vec![*run]).collect(),
            Policy::Cling | Policy::ClingByTags => runs.iter().map(|run| self.clinging(vg, run.pv, &runs)).collect(),
            Policy::Normal | Policy::Anywhere => vec![runs],
        };
        choices.iter().find_map(|runs| take(vg, runs, count)).ok_or_else(|| {
            // With the policy `contiguous`, LVM2 counts a run that is too short as 0 free extents.
            let most = if policy == Policy::Contiguous {
                0
            } else {
                choices.iter().map(|runs| total(runs)).max().unwrap_or(0)
            };
            policy.too_few(name, u64::from(count) - most)
        })
    }
}
