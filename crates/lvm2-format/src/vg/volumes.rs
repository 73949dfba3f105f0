//! The list of a group's volumes, with indexes that keep a loop over all volumes from taking quadratic time.

use std::collections::HashMap;
use std::ops::{Deref, DerefMut};
use std::sync::OnceLock;
use std::sync::atomic::{AtomicUsize, Ordering};

use super::Lv;
use crate::Id;
use crate::family::Reference;
use crate::roles::Roles;

/// Sorting the names costs about as much as this many searches without an index.
const SEARCHES_WITHOUT_INDEX: usize = 32;

/// The volumes of a group. The list is used like a `Vec`. The indexes are built when they are needed, and any mutable
/// access drops them.
#[derive(Debug, Default)]
pub struct Volumes {
    list: Vec<Lv>,
    /// How often a name was looked up. The first lookups do without `by_name`.
    searches: AtomicUsize,
    /// The positions in `list`, sorted by the volumes' names.
    by_name: OnceLock<Vec<usize>>,
    /// The positions of the volumes that [`Self::special`] returns.
    special: OnceLock<Vec<usize>>,
    by_id: OnceLock<HashMap<Id, usize>>,
    /// The positions of the volumes that name a volume, by that volume's id and the kind of reference.
    referrers: OnceLock<HashMap<(Id, Reference), Vec<usize>>>,
    pub(crate) roles: OnceLock<Roles>,
}

impl Volumes {
    /// The index of the first volume with this name.
    #[must_use]
    pub fn index_of(&self, name: &str) -> Option<usize> {
        if self.searches.fetch_add(1, Ordering::Relaxed) < SEARCHES_WITHOUT_INDEX {
            return self.list.iter().position(|lv| lv.name == name);
        }
        let name_at = |at: &usize| self.list[*at].name.as_str();
        let sorted = self.by_name.get_or_init(|| {
            let mut all: Vec<usize> = (0..self.list.len()).collect();
            all.sort_by_key(name_at);
            all
        });
        let first_not_before = sorted.partition_point(|at| name_at(at) < name);
        let at = sorted.get(first_not_before)?;
        if name_at(at) == name { Some(*at) } else { None }
    }

    #[must_use]
    pub fn with_id(&self, id: Id) -> Option<&Lv> {
        let index = self.by_id.get_or_init(|| self.list.iter().enumerate().map(|(at, lv)| (lv.id, at)).collect());
        index.get(&id).map(|at| &self.list[*at])
    }

    /// The volumes that give roles to themselves or to others: all but the ordinary linear and striped ones.
    pub fn special(&self) -> impl Iterator<Item = &Lv> {
        let is_special = |lv: &Lv| {
            lv.segments.iter().any(|it| it.keys().is_some()) || lv.status.has("PVMOVE") || lv.name.ends_with("_pmspare")
        };
        let found =
            self.special.get_or_init(|| (0..self.list.len()).filter(|at| is_special(&self.list[*at])).collect());
        found.iter().map(|at| &self.list[*at])
    }

    /// The volumes that name `lv` in this way.
    pub(crate) fn referring_to<'a>(&'a self, lv: &Lv, how: Reference) -> impl Iterator<Item = &'a Lv> + use<'a> {
        let index = self.referrers.get_or_init(|| {
            let mut index: HashMap<_, Vec<usize>> = HashMap::new();
            for (at, lv) in self.list.iter().enumerate() {
                for (other, how) in lv.references().filter_map(|(name, how)| Some((self.index_of(name)?, how))) {
                    index.entry((self.list[other].id, how)).or_default().push(at);
                }
            }
            index
        });
        index.get(&(lv.id, how)).into_iter().flatten().map(|at| &self.list[*at])
    }
}

impl Deref for Volumes {
    type Target = Vec<Lv>;

    fn deref(&self) -> &Vec<Lv> {
        &self.list
    }
}

impl DerefMut for Volumes {
    fn deref_mut(&mut self) -> &mut Vec<Lv> {
        *self = std::mem::take(&mut self.list).into();
        &mut self.list
    }
}

impl From<Vec<Lv>> for Volumes {
    fn from(list: Vec<Lv>) -> Self {
        Self { list, ..Self::default() }
    }
}

impl Clone for Volumes {
    fn clone(&self) -> Self {
        self.list.clone().into()
    }
}

impl PartialEq for Volumes {
    fn eq(&self, other: &Self) -> bool {
        self.list == other.list
    }
}

impl FromIterator<Lv> for Volumes {
    fn from_iter<I: IntoIterator<Item = Lv>>(lvs: I) -> Self {
        Vec::from_iter(lvs).into()
    }
}

impl IntoIterator for Volumes {
    type Item = Lv;
    type IntoIter = std::vec::IntoIter<Lv>;

    fn into_iter(self) -> Self::IntoIter {
        self.list.into_iter()
    }
}

impl<'a> IntoIterator for &'a Volumes {
    type Item = &'a Lv;
    type IntoIter = std::slice::Iter<'a, Lv>;

    fn into_iter(self) -> Self::IntoIter {
        self.iter()
    }
}

impl<'a> IntoIterator for &'a mut Volumes {
    type Item = &'a mut Lv;
    type IntoIter = std::slice::IterMut<'a, Lv>;

    fn into_iter(self) -> Self::IntoIter {
        self.iter_mut()
    }
}

#[cfg(test)]
mod tests {
    use crate::Vg;
    use crate::family::Reference::Part;

    #[test]
    fn the_indexes_follow_every_change() {
        let mut lvs = Vg::parse(include_bytes!("../../../../tests/golden/lvm/15-two-pv-all.text")).unwrap().lvs;
        while !lvs.is_empty() {
            let gone = lvs.remove(0);
            for (at, lv) in lvs.iter().enumerate().cycle().take(100) {
                assert_eq!((lvs.index_of(&lv.name), lvs.index_of(&gone.name)), (Some(at), None));
                assert_eq!((lvs.with_id(lv.id), lvs.with_id(gone.id)), (Some(lv), None));
            }
            assert!(lvs.special().eq(lvs.clone().special()));
            assert!(lvs.iter().all(|lv| lvs.referring_to(lv, Part).eq(lvs.clone().referring_to(lv, Part))));
        }
    }
}
