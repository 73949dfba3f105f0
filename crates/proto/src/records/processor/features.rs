//! A set of x86 CPU features, such as `avx2`. A guest can migrate only to a host that has all features which the guest
//! has booted with, so hosts exchange and compare these sets.

use std::fmt;

use serde::{Deserialize, Serialize};

use super::names::{NO_FEATURES, Register, WORDS, name};

/// A bit for each feature, in the 32-bit words of [`WORDS`]. As text, the words are hexadecimal and separated by
/// colons, as xen-cpuid(1) reads them. If two versions know different numbers of words, only the common words count.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub struct Features(Vec<u32>);

impl Features {
    /// The features of a CPU whose registers have these values.
    pub fn read(value: impl Fn(Register) -> u32) -> Self {
        let mut words = Vec::new();
        for (word, (register, _)) in WORDS.iter().enumerate() {
            let is_feature = |bit: &u32| name(word, *bit).is_none_or(|name| !NO_FEATURES.contains(&name));
            let mask: u32 = (0..32).filter(is_feature).fold(0, |mask, bit| mask | 1 << bit);
            words.push(value(*register) & mask);
        }
        Self(words)
    }

    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.0.iter().all(|word| *word == 0)
    }

    /// The features of this set that `other` lacks.
    #[must_use]
    pub fn without(&self, other: &Self) -> Self {
        Self(self.0.iter().zip(&other.0).map(|(own, other)| own & !other).collect())
    }

    /// The features that both sets have.
    #[must_use]
    pub fn within(&self, other: &Self) -> Self {
        Self(self.0.iter().zip(&other.0).map(|(own, other)| own & other).collect())
    }

    /// Adds the features of `other`.
    pub fn add(&mut self, other: &Self) {
        self.0.resize(self.0.len().max(other.0.len()), 0);
        for (own, other) in self.0.iter_mut().zip(&other.0) {
            *own |= other;
        }
    }

    /// The line of a domain file that hides these features from the guest. `None`: xl has a name for none of them.
    #[must_use]
    pub fn hiding_line(&self) -> Option<String> {
        let hidden: Vec<_> = self.bits().filter_map(|(word, bit)| name(word, bit)).collect();
        (!hidden.is_empty()).then(|| format!("cpuid = \"host,{}=0\"", hidden.join("=0,")))
    }

    /// The names of the features. A feature without a known name is named by its position, as in `xen-cpuid -v`.
    #[must_use]
    pub fn names(&self) -> Vec<String> {
        let label = |(word, bit)| name(word, bit).map_or_else(|| format!("[{word:02}]<{bit}>"), str::to_owned);
        self.bits().map(label).collect()
    }

    /// The position of each feature: the index of its word, and its bit in that word.
    fn bits(&self) -> impl Iterator<Item = (usize, u32)> {
        let words = self.0.iter().enumerate();
        words.flat_map(|(word, value)| (0..32).filter(move |bit| value >> bit & 1 == 1).map(move |bit| (word, bit)))
    }
}

impl fmt::Display for Features {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.names().join(", "))
    }
}

impl From<Features> for String {
    fn from(features: Features) -> Self {
        features.0.iter().map(|word| format!("{word:x}")).collect::<Vec<_>>().join(":")
    }
}

impl TryFrom<String> for Features {
    type Error = std::num::ParseIntError;

    fn try_from(text: String) -> Result<Self, Self::Error> {
        text.split_terminator(':').map(|word| u32::from_str_radix(word, 16)).collect::<Result<_, _>>().map(Self)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn features(text: &str) -> Features {
        text.to_owned().try_into().unwrap()
    }

    #[test]
    fn features_have_xls_names_and_a_line_that_hides_them() {
        let some = features("400:0:0:0:0:20080000");
        assert_eq!(some.to_string(), "[00]<10>, adx, sha");
        assert_eq!(some.hiding_line().unwrap(), r#"cpuid = "host,adx=0,sha=0""#);
        assert_eq!(features("400").hiding_line(), None);
    }

    #[test]
    fn what_is_no_feature_is_left_out() {
        let all = Features::read(|_| u32::MAX).names();
        let known: Vec<_> = WORDS.iter().flat_map(|(_, names)| names.split([' ', ':'])).collect();
        assert!(NO_FEATURES.iter().all(|name| known.contains(name) && !all.contains(&(*name).to_owned())));
        assert_eq!(all.len(), 32 * WORDS.len() - NO_FEATURES.len());
    }

    #[test]
    fn a_word_that_one_version_does_not_know_is_not_missed() {
        assert!(features("1:1").without(&features("1")).is_empty());
        assert!(!features("1:1").without(&features("1:0")).is_empty());
    }
}
