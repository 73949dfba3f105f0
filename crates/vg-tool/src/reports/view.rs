//! What a report computes once for all rows of a group, so that no cell has to search through all volumes.

use std::cell::OnceCell;
use std::collections::{HashMap, HashSet};

use lvm2_format::family::MAX_DEPTH;
use lvm2_format::roles::{Role, Roles};
use lvm2_format::text::{Content, Value};
use lvm2_format::{Lv, Segment};

use crate::disks::groups::Group;

/// The keys with which a segment names other volumes.
#[rustfmt::skip]
const REFERENCES: [&str; 17] = [
    "mirrors", "mirror_log", "raids", "raid0_lvs", "metadata", "pool", "thin_pool", "origin", "external_origin", "merge",
    "cow_store", "merging_store", "data", "cache_pool", "writecache", "meta_dev", "vdo_pool",
];

/// A volume that names another one with this key of its metadata.
#[derive(Debug, Clone, Copy)]
pub struct User<'a> {
    pub lv: &'a Lv,
    pub key: &'a str,
}

/// A run of extents of a physical volume, free or in one segment.
#[derive(Debug, Clone, Copy, Default)]
pub struct Run<'a> {
    pub start: u32,
    pub count: u32,
    /// The volume and the segment that use these extents. `None`: they are free.
    pub owner: Option<(&'a Lv, &'a Segment)>,
}

/// A group, with lookup tables for its rows.
#[derive(Debug)]
pub struct View<'a> {
    pub group: &'a Group,
    pub roles: &'a Roles,
    /// Indexes of physical volumes that count as missing.
    pub missing: Vec<usize>,
    /// The number of volumes that are not hidden.
    pub visible: usize,
    /// The number of copy-on-write snapshots.
    pub snapshots: usize,
    /// For each volume's name, the volumes whose metadata refers to it.
    users: HashMap<&'a str, Vec<User<'a>>>,
    /// For each physical volume, the number of extents in use.
    used: OnceCell<Vec<u64>>,
    /// For each physical volume, all its extents.
    runs: OnceCell<Vec<Vec<Run<'a>>>>,
    /// The names of the volumes that need a missing disk.
    partial: OnceCell<HashSet<&'a str>>,
}

/// The names of other volumes in a segment, each after its key.
fn references(segment: &Segment) -> impl Iterator<Item = (&str, &str)> {
    let nodes = segment.keys().into_iter().flat_map(|keys| &keys.0).filter(|node| REFERENCES.contains(&&*node.key));
    nodes.flat_map(|node| {
        let values = if let Content::Value(value) = &node.content { value.as_list() } else { &[] };
        values.iter().filter_map(Value::as_text).map(|name| (&*node.key, name))
    })
}

impl<'a> View<'a> {
    pub fn new(group: &'a Group) -> Self {
        let vg = &group.vg;
        let mut users = HashMap::<_, Vec<_>>::new();
        for lv in vg.lvs.special().filter(|lv| !lv.status.has("PVMOVE")) {
            for (key, name) in lv.segments.iter().flat_map(references) {
                users.entry(name).or_default().push(User { lv, key });
            }
        }
        let roles = Roles::of(vg);
        Self {
            group,
            missing: group.missing(),
            visible: vg.lvs.iter().filter(|lv| roles.is_visible(lv)).count(),
            snapshots: vg.lvs.special().filter(|lv| roles.role(lv) == Role::Tie).count(),
            roles,
            users,
            used: OnceCell::new(),
            runs: OnceCell::new(),
            partial: OnceCell::new(),
        }
    }

    pub fn lv(&self, name: &str) -> Option<&'a Lv> {
        self.group.vg.lv(name)
    }

    /// The index of the physical volume with this key.
    pub fn pv(&self, key: &str) -> Option<usize> {
        self.group.vg.pv_index(key)
    }

    pub fn users(&self, lv: &Lv) -> &[User<'a>] {
        self.users.get(&*lv.name).map_or(&[], Vec::as_slice)
    }

    /// The number of extents in use on each physical volume.
    pub fn used(&self) -> &[u64] {
        self.used.get_or_init(|| {
            let mut used = vec![0; self.group.vg.pvs.len()];
            for (pv, _, count) in self.group.vg.used() {
                used[pv] += u64::from(count);
            }
            used
        })
    }

    /// All extents of the physical volume with this index, in their order.
    pub fn runs(&self, pv: usize) -> &[Run<'a>] {
        &self.runs.get_or_init(|| {
            let vg = &self.group.vg;
            let mut all = vec![Vec::new(); self.group.vg.pvs.len()];
            for (lv, segment) in vg.lvs.iter().flat_map(|lv| std::iter::repeat(lv).zip(&lv.segments)) {
                for area in segment.areas() {
                    let Some(pv) = self.pv(&area.on) else { continue };
                    all[pv].push(Run { start: area.extent, count: segment.area_length(), owner: Some((lv, segment)) });
                }
            }
            all.into_iter().zip(&vg.pvs).map(|(used, pv)| with_gaps(used, pv.pe_count)).collect()
        })[pv]
    }

    /// Whether any part of a volume is on a missing physical volume.
    pub fn is_partial(&self, lv: &Lv) -> bool {
        self.partial.get_or_init(|| self.find_partial()).contains(&*lv.name)
    }

    /// The volumes with extents on a missing physical volume, and all that are built on them.
    fn find_partial(&self) -> HashSet<&'a str> {
        let runs = self.missing.iter().flat_map(|pv| self.runs(*pv));
        let mut found: HashSet<&str> = runs.filter_map(|run| Some(&*run.owner?.0.name)).collect();
        if found.is_empty() {
            return found;
        }

        for _ in 0..MAX_DEPTH {
            for lv in &self.group.vg.lvs {
                let uses_partial = |segment: &Segment| {
                    references(segment).any(|(_, name)| found.contains(name))
                        || segment.areas().iter().any(|it| self.pv(&it.on).is_none() && found.contains(&*it.on))
                };
                if lv.segments.iter().any(uses_partial) {
                    found.insert(&lv.name);
                }
            }
        }
        found
    }
}

/// Sorts the runs that are in use, and adds the free ones up to the extent `end`.
fn with_gaps(mut used: Vec<Run<'_>>, end: u32) -> Vec<Run<'_>> {
    used.sort_by_key(|run| run.start);
    let mut all = Vec::new();
    let mut next = 0;
    for run in used.into_iter().chain([Run { start: end, ..Run::default() }]) {
        let gap = Run { start: next, count: run.start - next, owner: None };
        all.extend([gap, run].into_iter().filter(|run| run.count > 0));
        next = run.start + run.count;
    }
    all
}
