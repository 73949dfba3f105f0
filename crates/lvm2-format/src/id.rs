//! LVM2's UUIDs: 32 letters and digits. They are printed in seven dash-separated groups of 6-4-4-4-4-4-6 characters.

use std::fmt;
use std::str::FromStr;

const ALPHABET: &[u8; 62] = b"0123456789abcdefghijklmnopqrstuvwxyzABCDEFGHIJKLMNOPQRSTUVWXYZ";
/// The length of each dash-separated group.
const GROUPS: [usize; 7] = [6, 4, 4, 4, 4, 4, 6];

/// The identifier of a physical volume, a volume group or a logical volume.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Id([u8; 32]);

impl Id {
    /// Makes an identifier out of 32 random bytes.
    #[must_use]
    pub fn from_random(random: [u8; 32]) -> Self {
        Self(random.map(|byte| ALPHABET[usize::from(byte) % ALPHABET.len()]))
    }

    /// Reads an identifier without dashes, as it is stored in a label.
    #[must_use]
    pub fn from_bytes(bytes: [u8; 32]) -> Option<Self> {
        // LVM2 accepts identifiers with `!` and `#`, but never makes any.
        let is_allowed = |byte: &u8| byte.is_ascii_alphanumeric() | (*byte == b'!') | (*byte == b'#');
        // Without an early exit, the compiler can test many bytes at once.
        let is_valid = bytes.iter().fold(true, |all, byte| all & is_allowed(byte));
        is_valid.then_some(Self(bytes))
    }

    /// A shortcut for an identifier whose dashes are in the usual places.
    fn as_printed(text: &[u8]) -> Option<Self> {
        let text: &[u8; 38] = text.try_into().ok()?;
        let mut bytes = [0; 32];
        let mut at = 0;
        for (dashes, length) in GROUPS.into_iter().enumerate() {
            bytes[at..at + length].copy_from_slice(&text[at + dashes..][..length]);
            at += length;
            if text.get(at + dashes).is_some_and(|byte| *byte != b'-') {
                return None;
            }
        }
        Self::from_bytes(bytes)
    }

    /// The form without dashes, as bytes.
    #[must_use]
    pub fn as_bytes(&self) -> &[u8; 32] {
        &self.0
    }

    /// The form without dashes.
    #[must_use]
    pub fn compact(&self) -> &str {
        std::str::from_utf8(&self.0).unwrap_or_default()
    }
}

/// A text that is not an identifier.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("`{0}' is not an LVM2 identifier")]
pub struct BadId(String);

impl FromStr for Id {
    type Err = BadId;

    fn from_str(text: &str) -> Result<Self, BadId> {
        if let Some(id) = Self::as_printed(text.as_bytes()) {
            return Ok(id);
        }
        let mut bytes = [0; 32];
        let mut length = 0;
        for byte in text.bytes().filter(|byte| *byte != b'-') {
            bytes[length % 32] = byte;
            length += 1;
        }
        let id = if length == 32 { Self::from_bytes(bytes) } else { None };
        id.ok_or_else(|| BadId(text.chars().take(64).collect()))
    }
}

impl fmt::Display for Id {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut rest = self.compact();
        for (index, length) in GROUPS.into_iter().enumerate() {
            let (group, tail) = rest.split_at(length);
            if index > 0 {
                f.write_str("-")?;
            }
            f.write_str(group)?;
            rest = tail;
        }
        Ok(())
    }
}

impl fmt::Debug for Id {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_identifier_reads_back_with_and_without_dashes() {
        let text = "fZWnQj-3giP-9JNe-xyTJ-iXgK-3sfI-eG5yoN";
        let id: Id = text.parse().unwrap();
        assert_eq!(id.to_string(), text);
        assert_eq!(id.compact().parse::<Id>().unwrap(), id);
    }

    #[test]
    fn other_lengths_and_characters_are_refused() {
        for text in ["", "fZWnQj", "fZWnQj-3giP-9JNe-xyTJ-iXgK-3sfI-eG5yoN0", "fZWnQj_3giP-9JNe-xyTJ-iXgK-3sfI-eG5yo"] {
            assert!(text.parse::<Id>().is_err(), "{text}");
        }
    }
}
