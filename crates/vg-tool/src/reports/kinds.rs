//! Computes the report fields that describe a volume's type and its relations: `lv_layout`, `lv_role`, its origin,
//! pool, parent and so on. This includes the types that only LVM2 makes, such as cache and VDO volumes.

use std::collections::{BTreeSet, HashSet};

use lvm2_format::Lv;
use lvm2_format::family::MAX_DEPTH;
use lvm2_format::roles::Role;

use super::Row;

/// What reports say about one kind of part of another volume.
pub struct Part {
    /// The first letter of `lv_attr`, unless the part's own type has one.
    pub letter: char,
    /// The letter for the target type in `lv_attr`.
    pub target: char,
    /// The words for `lv_role`.
    purposes: &'static [&'static str],
}

/// The words of `lv_layout` for a volume that lies directly on disks. It may have segments of both kinds.
fn plain_layout(lv: &Lv) -> Vec<&'static str> {
    let plain = || lv.segments.iter().filter(|segment| segment.keys().is_none());
    let mut words = Vec::new();
    if plain().any(|segment| segment.linear_area().is_some()) {
        words.push("linear");
    }
    if plain().any(|segment| segment.linear_area().is_none()) {
        words.push("striped");
    }
    words
}

impl<'a> Row<'a> {
    /// The volume that this one is a part of, and which part it is.
    pub fn part(&self) -> Option<(&'a Lv, Part)> {
        self.users().iter().find_map(|user| {
            let (letter, target, purposes): (_, _, &[_]) = match (user.lv.kind(), user.key) {
                (_, "mirrors") => ('I', 'm', &["mirror", "image"]),
                (_, "mirror_log") => ('l', 'm', &["mirror", "log"]),
                (_, "raids") if self.role()? == Role::RaidMeta => ('e', 'r', &["raid", "metadata"]),
                (_, "raids" | "raid0_lvs") => ('I', 'r', &["raid", "image"]),
                ("thin-pool", "pool") => ('T', '-', &["thin", "pool", "data"]),
                ("thin-pool", "metadata") => ('e', '-', &["thin", "pool", "metadata"]),
                ("cache-pool", "data") => ('C', '-', &["cache", "pool", "data"]),
                ("cache-pool", "metadata") => ('e', '-', &["cache", "pool", "metadata"]),
                ("cache", "origin") => ('o', 'C', &["cache", "origin", "cacheorigin"]),
                ("writecache", "origin") => ('o', 'C', &["writecache", "origin", "writecacheorigin"]),
                (_, "cache_pool" | "writecache") => ('C', 'C', &[]),
                ("integrity", "origin") => ('-', '-', &["integrity", "origin", "integrityorigin"]),
                ("integrity", "meta_dev") => ('e', '-', &["integrity", "metadata"]),
                ("vdo-pool", "data") => ('D', '-', &["vdo", "pool", "data"]),
                _ => return None,
            };
            Some((user.lv, Part { letter, target, purposes }))
        })
    }

    /// The mirror or pool that this hidden volume is a part of.
    pub fn parent(&self) -> Option<&'a Lv> {
        let (whole, _) = self.part()?;
        if self.is_visible() {
            return None;
        }
        (self.with_lv(whole).has_legs() || matches!(whole.kind(), "thin-pool" | "cache-pool")).then_some(whole)
    }

    /// As [`lvm2_format::Vg::root`], without a search through the group.
    pub fn root(&self) -> Option<&'a Lv> {
        let next = |lv: &&'a Lv| {
            let row = self.with_lv(lv);
            if let Some(origin) = row.cow_origin() {
                return Some(origin);
            }
            if let Some(pool) = row.named_by(&["thin_pool"]) {
                return Some(pool);
            }
            row.part().map(|(whole, _)| whole)
        };
        std::iter::successors(self.lv, next).take(MAX_DEPTH).last()
    }

    /// How many volumes of the type `kind` name this one with `key`.
    pub fn count_users(&self, kind: &str, key: &str) -> usize {
        self.users().iter().filter(|user| user.key == key && user.lv.kind() == kind).count()
    }

    pub fn has_legs(&self) -> bool {
        self.lv.map(Lv::kind).is_some_and(|kind| kind == "mirror" || kind.starts_with("raid"))
    }

    /// The hidden volume that connects this snapshot with its origin.
    pub fn tie(&self) -> Option<&'a Lv> {
        self.users().iter().find(|user| matches!(user.key, "cow_store" | "merging_store")).map(|user| user.lv)
    }

    /// The pool of a thin volume, or the thin pool itself.
    pub fn thin_pool(&self) -> Option<&'a Lv> {
        self.named_by(&["thin_pool"]).or(self.lv.filter(|lv| lv.is_pool()))
    }

    /// The origin, if this volume is a copy-on-write snapshot, as opposed to a thin one.
    pub fn cow_origin(&self) -> Option<&'a Lv> {
        if self.tie().is_some() { self.origin() } else { None }
    }

    /// The volume that this one is a snapshot or a cache of.
    pub fn origin(&self) -> Option<&'a Lv> {
        self.with_lv(self.tie().or(self.lv)?).named_by(&["origin", "external_origin"])
    }

    /// Whether this is a snapshot that is being merged, or its origin.
    pub fn is_merging(&self) -> bool {
        self.named_by(&["merge"]).is_some()
            || self.users().iter().any(|user| user.key == "merge" || user.lv.text("merging_store").is_some())
    }

    pub fn ancestors(&self) -> Vec<&'a str> {
        self.walk(|row| {
            let may_be_snapshot = row.tie().is_some() || row.thin_pool().is_some();
            if may_be_snapshot { row.origin().into_iter().collect() } else { Vec::new() }
        })
    }

    pub fn descendants(&self) -> Vec<&'a str> {
        self.walk(|row| {
            let users = row.users().iter().filter(|user| matches!(user.key, "origin" | "external_origin"));
            let snapshots = users.filter_map(|user| match user.lv.kind() {
                "thin" => Some(user.lv),
                _ => row.with_lv(user.lv).named_by(&["cow_store", "merging_store"]),
            });
            snapshots.collect()
        })
    }

    /// The names of all volumes that `next` leads to, depth first. Damaged metadata may have a cycle.
    fn walk(&self, next: impl Fn(Self) -> Vec<&'a Lv>) -> Vec<&'a str> {
        let mut names = Vec::new();
        let mut seen = HashSet::new();
        let mut waiting = next(*self);
        waiting.reverse();
        while let Some(lv) = waiting.pop() {
            if seen.insert(lv.id) {
                names.push(&*lv.name);
                waiting.extend(next(self.with_lv(lv)).into_iter().rev());
            }
        }
        names
    }

    /// The words of `lv_layout`.
    pub fn layout(&self) -> Option<Vec<&'a str>> {
        let lv = self.lv?;
        if lv.flags.has("CACHE_VOL")
            && let Some((whole, _)) = self.part()
        {
            return Some(vec![whole.kind(), "cachevol"]);
        }

        Some(match lv.kind() {
            "striped" => plain_layout(lv),
            kind @ ("thin" | "vdo") => vec![kind, "sparse"],
            kind @ ("thin-pool" | "cache-pool" | "vdo-pool") => kind.split('-').collect(),
            kind @ ("mirror" | "cache" | "writecache" | "integrity") => vec![kind],
            "raid5" => vec!["raid", "raid5", "raid5_ls"],
            "raid6" => vec!["raid", "raid6", "raid6_zr"],
            kind if kind.starts_with("raid") => {
                kind.split_once('_').map_or_else(|| vec!["raid", kind], |(level, _)| vec!["raid", level, kind])
            }
            "zero" if self.role()? == Role::Origin => vec!["virtual"],
            _ => vec!["unknown"],
        })
    }

    /// The words of `lv_role`.
    pub fn purposes(&self) -> Option<Vec<&'static str>> {
        let lv = self.lv?;
        let private: Option<&[&str]> = match self.role()? {
            Role::Spare => Some(&["pool", "spare"]),
            Role::Pvmove => Some(&["pvmove"]),
            _ => self.part().map(|(_, part)| part.purposes).or(lv.kind().ends_with("-pool").then_some(&[])),
        };
        let mut words = private.map_or_else(|| vec!["public"], |words| [&["private"], words].concat());
        let is_thin_snapshot = lv.kind() == "thin" && self.origin().is_some();
        // One relative gives the first two words, and more relatives give the third too.
        let relatives: [(usize, &[&str]); 5] = [
            (self.count_users("thin", "origin"), &["origin", "thinorigin", "multithinorigin"]),
            (is_thin_snapshot.into(), &["snapshot", "thinsnapshot"]),
            (self.count_users("thin", "external_origin"), &["origin", "extthinorigin", "multiextthinorigin"]),
            (self.count_users("snapshot", "origin"), &["origin", "thickorigin", "multithickorigin"]),
            (self.tie().is_some().into(), &["snapshot", "thicksnapshot"]),
        ];
        for (count, candidates) in relatives.into_iter().filter(|(count, _)| *count > 0) {
            for word in candidates.iter().take(count + 1) {
                if !words.contains(word) {
                    words.push(word);
                }
            }
        }
        Some(words)
    }

    /// The words of `lv_modules`.
    pub fn modules(&self) -> BTreeSet<&'a str> {
        let kinds = self.lv.into_iter().chain(self.thin_pool()).map(Lv::kind);
        let ties = self.users().iter().map(|user| user.lv.kind()).filter(|kind| *kind == "snapshot");
        let modules = kinds.chain(ties).filter(|kind| *kind != "striped").map(|kind| match kind {
            "cache-pool" => "cache",
            "vdo" | "vdo-pool" => "kvdo",
            kind if kind.starts_with("raid") => "raid",
            kind => kind,
        });
        modules.collect()
    }
}
