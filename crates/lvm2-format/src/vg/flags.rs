//! Status flags. LVM2 has two lists of flag words: an unknown word in `status` makes a group unreadable, and an unknown
//! word in `flags` can be ignored.

use std::borrow::Cow;

/// The status of nearly all volumes, or its beginning. They share this list, instead of allocating one each.
const USUAL: &[&str] = &["READ", "WRITE", "VISIBLE"];

/// The words that are set, in the order LVM2 writes them.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Flags(Cow<'static, [&'static str]>);

// The known words of each list, for groups, physical volumes and logical volumes.
pub const VG_STATUS: &[&str] = &["EXPORTED", "RESIZEABLE", "PVMOVE", "READ", "WRITE", "CLUSTERED", "SHARED"];
pub const VG_FLAGS: &[&str] = &["WRITE_LOCKED", "NOAUTOACTIVATE"];
pub const PV_STATUS: &[&str] = &["ALLOCATABLE", "EXPORTED", "MISSING"];
pub const PV_FLAGS: &[&str] = &["MISSING"];
pub const LV_STATUS: &[&str] =
    &["READ", "WRITE", "FIXED_MINOR", "VISIBLE", "PVMOVE", "LOCKED", "NOTSYNCED", "REBUILD", "WRITEMOSTLY"];
pub const LV_FLAGS: &[&str] = &["WRITE_LOCKED", "ACTIVATION_SKIP", "NOAUTOACTIVATE", "ERROR_WHEN_FULL", "CACHE_VOL"];

impl Flags {
    /// Builds a list from `words`, in their order. Words that are not in `known` are skipped.
    #[must_use]
    pub fn of(known: &[&'static str], words: &[&str]) -> Self {
        let mut flags = Self::default();
        for word in words {
            flags.read(known, word);
        }
        flags
    }

    /// Adds a word that was read from a text. Returns false if `known` does not have it.
    pub(super) fn read(&mut self, known: &[&'static str], word: &str) -> bool {
        let Some(word) = known.iter().find(|name| **name == word) else { return false };
        let is_start_of_usual = self.0.is_empty() || matches!(self.0, Cow::Borrowed(_));
        if is_start_of_usual && USUAL.get(self.0.len()) == Some(word) {
            self.0 = Cow::Borrowed(&USUAL[..=self.0.len()]);
        } else if !self.has(word) {
            self.0.to_mut().push(word);
        }
        true
    }

    #[must_use]
    #[inline]
    pub fn has(&self, word: &str) -> bool {
        self.0.contains(&word)
    }

    /// Sets or clears a word of `known`. A new word gets the place in the list where LVM2 would write it.
    pub fn set(&mut self, known: &[&'static str], word: &str, on: bool) {
        self.0.to_mut().retain(|name| *name != word);
        if on && let Some(rank) = known.iter().position(|name| *name == word) {
            let rank_of = |name: &&str| known.iter().position(|known| known == name);
            let at = self.0.iter().position(|name| rank_of(name) > Some(rank)).unwrap_or(self.0.len());
            self.0.to_mut().insert(at, known[rank]);
        }
    }

    #[must_use]
    pub fn words(&self) -> &[&'static str] {
        &self.0
    }
}
