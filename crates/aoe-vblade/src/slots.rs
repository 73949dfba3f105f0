//! A list whose entries keep their ids while other entries come and go, like a slab. Requests in flight refer to their
//! export and their interface by such ids.

use std::marker::PhantomData;
use std::ops::{Index, IndexMut};

/// Makes the id type of one kind of list, so that the id of an export cannot be used for an interface.
macro_rules! id {
    ($(#[$attribute:meta])* $name:ident) => {
        $(#[$attribute])*
        #[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
        pub struct $name(usize);

        impl From<usize> for $name {
            fn from(number: usize) -> Self {
                Self(number)
            }
        }

        impl From<$name> for usize {
            fn from(id: $name) -> Self {
                id.0
            }
        }
    };
}
pub(crate) use id;

/// A list of `T` whose entries have ids of type `I`. The id of a removed entry is used again.
#[derive(Debug)]
pub struct Slots<I, T> {
    entries: Vec<Option<T>>,
    ids: PhantomData<I>,
}

impl<I, T> Default for Slots<I, T> {
    fn default() -> Self {
        Self { entries: Vec::new(), ids: PhantomData }
    }
}

impl<I: From<usize> + Into<usize>, T> Slots<I, T> {
    /// Adds an entry and returns its id.
    pub fn add(&mut self, entry: T) -> I {
        let free = self.entries.iter().position(Option::is_none);
        let place = free.unwrap_or_else(|| {
            self.entries.push(None);
            self.entries.len() - 1
        });
        self.entries[place] = Some(entry);
        place.into()
    }

    pub fn remove(&mut self, id: I) -> Option<T> {
        self.entries.get_mut(id.into())?.take()
    }

    #[must_use]
    pub fn len(&self) -> usize {
        self.entries.iter().flatten().count()
    }

    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// All ids that have been handed out, including those of removed entries. The iterator does not borrow the list, so
    /// the caller may change the list while iterating.
    pub fn ids(&self) -> impl Iterator<Item = I> + use<I, T> {
        (0..self.entries.len()).map(I::from)
    }

    /// Each entry with its id.
    pub fn iter(&self) -> impl Iterator<Item = (I, &T)> {
        self.entries.iter().enumerate().filter_map(|(place, entry)| Some((place.into(), entry.as_ref()?)))
    }

    /// Iterates over the ids and mutable references to the entries.
    pub fn iter_mut(&mut self) -> impl Iterator<Item = (I, &mut T)> {
        self.entries.iter_mut().enumerate().filter_map(|(place, entry)| Some((place.into(), entry.as_mut()?)))
    }

    /// The entry with this id. `None`: it has been removed.
    #[must_use]
    pub fn get_mut(&mut self, id: I) -> Option<&mut T> {
        self.entries.get_mut(id.into())?.as_mut()
    }
}

impl<I: Into<usize>, T> Index<I> for Slots<I, T> {
    type Output = T;

    fn index(&self, id: I) -> &T {
        self.entries[id.into()].as_ref().expect("an entry that is there")
    }
}

impl<I: Into<usize>, T> IndexMut<I> for Slots<I, T> {
    fn index_mut(&mut self, id: I) -> &mut T {
        self.entries[id.into()].as_mut().expect("an entry that is there")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ids_stay_and_those_of_removed_entries_are_used_again() {
        let mut slots = Slots::<usize, char>::default();
        assert_eq!(['a', 'b', 'c'].map(|entry| slots.add(entry)), [0, 1, 2]);
        assert_eq!(slots.remove(1), Some('b'));
        assert_eq!((slots.remove(1), slots.remove(9), slots.len()), (None, None, 2));
        assert_eq!(slots.iter().collect::<Vec<_>>(), [(0, &'a'), (2, &'c')]);
        assert_eq!((slots[2], slots.add('d'), slots.add('e')), ('c', 1, 3));
    }
}
