//! Volumes that are built on each other form a family: an origin with its snapshots, a thin pool with its volumes, and
//! the hidden parts of each. The root of a family is the volume that the others depend on, or are parts of.

use std::collections::HashSet;

use crate::text::{Content, Section, Value};
use crate::vg::{Lv, Mapping, Segment, Vg};

/// The maximum depth of a family. It prevents an endless loop on damaged metadata, where a volume may refer to itself.
pub const MAX_DEPTH: usize = 8;

/// A copy-on-write snapshot: it saves each chunk of its origin before that chunk changes.
#[derive(Debug, Clone, Copy)]
pub struct Snapshot<'a> {
    /// The copy-on-write store: the volume that has the snapshot's name and holds the saved chunks.
    pub store: &'a Lv,
    pub origin: &'a Lv,
    /// The hidden volume that connects the origin and the store. It is as long as the snapshot's device.
    pub tie: &'a Lv,
    /// The size of a chunk, in sectors.
    pub chunk: u64,
    /// Whether the snapshot is to be merged into its origin.
    pub is_merging: bool,
}

/// The size in sectors of a snapshot store that can hold all `sectors` of its origin, in chunks of `chunk` sectors. The
/// store has a header, and an index with 16 bytes for each chunk.
#[must_use]
pub fn full_store(sectors: u64, chunk: u64) -> u64 {
    let chunk = chunk.clamp(1, u32::MAX.into());
    let chunks = sectors.div_ceil(chunk);
    let index = chunks / (chunk * 32) + 1;
    chunks.saturating_add(1 + index).saturating_mul(chunk)
}

/// A change of a thin pool that is in the group's metadata, but may not have reached the kernel's pool yet.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Message<'a> {
    /// Create the thin volume of this name.
    Create(&'a str),
    /// Delete the thin volume with this device id.
    Delete(u64),
}

/// The role in which a volume's segment names another volume.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub(crate) enum Reference {
    Part,
    Origin,
    Store,
    Pool,
}

impl Segment {
    /// The keys of a segment that is not linear or striped.
    #[must_use]
    pub fn keys(&self) -> Option<&Section<'static>> {
        match &self.mapping {
            Mapping::Other(keys) => Some(keys),
            Mapping::Striped { .. } => None,
        }
    }

    /// The names of the hidden volumes that the segment consists of.
    pub fn parts(&self) -> impl Iterator<Item = &str> {
        let keys: &[&str] = match self.keys().map(|_| self.kind()) {
            None => &[],
            Some("cache" | "writecache" | "integrity") => &["origin", "cache_pool", "writecache", "meta_dev"],
            Some(_) => &["mirror_log", "mirrors", "raids", "raid0_lvs", "metadata", "pool", "data"],
        };
        let values = keys.iter().filter_map(|key| self.keys()?.value(key));
        values.flat_map(Value::as_list).filter_map(Value::as_text)
    }
}

impl Lv {
    /// The names of the volumes that this one is built on. A thin snapshot is not built on its origin.
    pub(crate) fn references(&self) -> impl Iterator<Item = (&str, Reference)> {
        use Reference::{Origin, Part, Pool, Store};
        let keys: &[_] = match self.kind() {
            "snapshot" => &[("origin", Origin), ("cow_store", Store), ("merging_store", Store)],
            _ => &[("thin_pool", Pool)],
        };
        let parts = self.segments.iter().flat_map(Segment::parts).map(|name| (name, Part));
        parts.chain(keys.iter().filter_map(|(key, how)| Some((self.text(key)?, *how))))
    }

    /// The type of the first segment.
    #[must_use]
    pub fn kind(&self) -> &str {
        self.segments.first().map(Segment::kind).unwrap_or_default()
    }

    #[must_use]
    pub fn is_pool(&self) -> bool {
        self.kind() == "thin-pool"
    }

    /// The string value of `key` in the first segment.
    #[must_use]
    pub fn text(&self, key: &str) -> Option<&str> {
        self.segments.first()?.keys()?.value(key)?.as_text()
    }

    /// The numeric value of `key` in the first segment.
    #[must_use]
    pub fn number(&self, key: &str) -> Option<u64> {
        u64::try_from(self.segments.first()?.keys()?.value(key)?.as_int()?).ok()
    }

    /// The messages of a thin pool. Together they advance the pool from the previous transaction to the present one.
    #[must_use]
    pub fn messages(&self) -> Vec<Message<'_>> {
        let nodes = self.segments.first().and_then(Segment::keys).into_iter().flat_map(|keys| &keys.0);
        let messages = nodes.filter(|node| node.key.starts_with("message")).filter_map(|node| {
            let Content::Section(message) = &node.content else { return None };
            let delete = || u64::try_from(message.value("delete")?.as_int()?).ok().map(Message::Delete);
            message.value("create").and_then(Value::as_text).map(Message::Create).or_else(delete)
        });
        messages.collect()
    }
}

impl Vg {
    /// The length of a volume, in sectors.
    #[must_use]
    pub fn sectors(&self, lv: &Lv) -> u64 {
        lv.extents().saturating_mul(self.extent_size)
    }

    /// The volume whose name is the value of `key` in the first segment of `lv`, for a key such as `thin_pool`.
    #[must_use]
    pub fn named_by(&self, lv: &Lv, key: &str) -> Option<&Lv> {
        self.lv(lv.text(key)?)
    }

    /// All snapshots of the group, except the thin ones.
    pub fn snapshots(&self) -> impl Iterator<Item = Snapshot<'_>> {
        self.lvs.special().filter_map(|tie| self.tied_by(tie))
    }

    /// The snapshot whose [`Snapshot::tie`] is this volume. `None`: the volume is of another type, or is damaged.
    fn tied_by<'a>(&'a self, tie: &'a Lv) -> Option<Snapshot<'a>> {
        if tie.kind() != "snapshot" {
            return None;
        }
        let merging = self.named_by(tie, "merging_store");
        Some(Snapshot {
            store: merging.or_else(|| self.named_by(tie, "cow_store"))?,
            origin: self.named_by(tie, "origin")?,
            tie,
            chunk: tie.number("chunk_size")?,
            is_merging: merging.is_some(),
        })
    }

    #[must_use]
    pub fn snapshots_of(&self, origin: &Lv) -> Vec<Snapshot<'_>> {
        self.lvs.referring_to(origin, Reference::Origin).filter_map(|tie| self.tied_by(tie)).collect()
    }

    /// The snapshot whose [`Snapshot::store`] or [`Snapshot::tie`] is `lv`.
    #[must_use]
    pub fn snapshot(&self, lv: &Lv) -> Option<Snapshot<'_>> {
        if lv.kind() == "snapshot" {
            return self.tied_by(self.lvs.with_id(lv.id)?);
        }
        self.lvs.referring_to(lv, Reference::Store).find_map(|tie| self.tied_by(tie))
    }

    #[must_use]
    pub fn thin_volumes(&self, pool: &Lv) -> Vec<&Lv> {
        self.lvs.referring_to(pool, Reference::Pool).collect()
    }

    /// The hidden volumes that `lv` consists of.
    #[must_use]
    pub fn parts(&self, lv: &Lv) -> Vec<&Lv> {
        lv.segments.iter().flat_map(Segment::parts).filter_map(|name| self.lv(name)).collect()
    }

    /// The volume that `part` is a part of.
    #[must_use]
    pub fn whole(&self, part: &Lv) -> Option<&Lv> {
        self.lvs.referring_to(part, Reference::Part).next()
    }

    /// The root of a volume's family. A volume without a family is its own root.
    #[must_use]
    pub fn root<'a>(&'a self, lv: &'a Lv) -> &'a Lv {
        let next = |lv: &&'a Lv| {
            let origin = self.snapshot(lv).map(|snapshot| snapshot.origin);
            origin.or_else(|| self.named_by(lv, "thin_pool")).or_else(|| self.whole(lv))
        };
        std::iter::successors(Some(lv), next).take(MAX_DEPTH).last().unwrap_or(lv)
    }

    /// `lv` and, recursively, all volumes that depend on it: parts, snapshots and thin volumes. Each volume comes after
    /// the volume that it depends on. For a root, this is the whole family.
    #[must_use]
    pub fn with_dependents<'a>(&'a self, lv: &'a Lv) -> Vec<&'a Lv> {
        let mut found = vec![lv];
        let mut seen = HashSet::from([lv.id]);
        let mut at = 0;
        while let Some(lv) = found.get(at).copied() {
            let snapshots = self.snapshots_of(lv).into_iter().map(|snapshot| snapshot.store);
            let tie = self.snapshot(lv).map(|snapshot| snapshot.tie);
            let thin = if lv.is_pool() { self.thin_volumes(lv) } else { Vec::new() };
            for next in self.parts(lv).into_iter().chain(snapshots).chain(tie).chain(thin) {
                if seen.insert(next.id) {
                    found.push(next);
                }
            }
            at += 1;
        }
        found
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_member_of_a_family_has_the_same_root() {
        let vg = Vg::parse(include_bytes!("../../../tests/golden/lvm/15-two-pv-all.text")).unwrap();
        for (root, wanted) in [
            ("lin", "lin"),
            ("org", "org snap sna-p2 snapshot0 snapshot1"),
            ("pool", "pool pool_tmeta pool_tdata thin1 thinsnap"),
            ("mir", "mir mir_mlog mir_mimage_0 mir_mimage_1"),
        ] {
            let family = vg.with_dependents(vg.lv(root).unwrap());
            assert_eq!(family.iter().map(|lv| lv.name.as_str()).collect::<Vec<_>>().join(" "), wanted);
            assert!(family.iter().all(|lv| vg.root(lv).name == root), "{root}");
        }
    }

    #[test]
    fn a_pool_that_is_built_on_its_own_volume_ends_the_search() {
        let text = String::from_utf8_lossy(include_bytes!("../../../tests/golden/lvm/15-two-pv-all.text"));
        let vg = Vg::parse(text.replace("pool = \"pool_tdata\"", "pool = \"thin1\"").as_bytes()).unwrap();
        assert_eq!(vg.with_dependents(vg.root(vg.lv("thinsnap").unwrap())).len(), 4);
    }
}
