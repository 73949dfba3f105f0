//! The identity of the disk behind a target. Two targets that answer at one address may be two paths to one disk, which
//! is fine. If they have two disks, a host writes some data to one disk and some to the other.
//!
//! The serial number cannot tell these cases apart: it is cut after 20 characters, often within the host's name. So
//! aoe-vblade puts an identity into the vendor-specific words of IDENTIFY DEVICE, and into the config query that it
//! sends to find other targets at its own address.

/// The prefix of the config string in the query with which a target looks for other targets at its address.
const CLAIM: &[u8; 8] = b"aoe-disk";

/// A disk's identity: a hash of everything that distinguishes it from other disks.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct DiskId(u128);

impl DiskId {
    /// The 128-bit FNV-1a hash of `parts`, each preceded by its length.
    #[must_use]
    pub fn of(parts: &[&[u8]]) -> Self {
        const PRIME: u128 = 0x0000_0000_0100_0000_0000_0000_0000_013b;
        let mut hash: u128 = 0x6c62_272e_07bb_0142_62b8_2175_6295_c58d;
        for part in parts {
            for byte in (part.len() as u64).to_le_bytes().iter().chain(*part) {
                hash = (hash ^ u128::from(*byte)).wrapping_mul(PRIME);
            }
        }
        // Avoid 0, which in an IDENTIFY sector means that there is no identity.
        Self(hash.max(1))
    }

    /// The identity as the number that is stored in an IDENTIFY sector.
    pub(super) fn number(self) -> u128 {
        self.0
    }

    /// Converts the number from an IDENTIFY sector. `None`: the number is 0, so the sector has no identity.
    pub(super) fn from_number(number: u128) -> Option<Self> {
        (number != 0).then_some(Self(number))
    }

    /// The config string with this identity. A target sends it in a query to find other targets at its own address.
    #[must_use]
    pub fn claim(self) -> [u8; 24] {
        let mut string = [0; 24];
        string[..8].copy_from_slice(CLAIM);
        string[8..].copy_from_slice(&self.0.to_le_bytes());
        string
    }

    /// Returns the identity in a config string made by [`claim`](Self::claim). `None` for any other string.
    #[must_use]
    pub fn claimed(string: &[u8]) -> Option<Self> {
        let number = string.strip_prefix(CLAIM)?.try_into().ok()?;
        Some(Self(u128::from_le_bytes(number)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_identity_is_kept_in_the_query() {
        let id = DiskId::of(&[b"a", b"b"]);
        assert_ne!(id, DiskId::of(&[b"ab", b""]));
        assert_eq!(DiskId::claimed(&id.claim()), Some(id));
        assert_eq!((DiskId::claimed(b""), DiskId::claimed(&id.claim()[..23])), (None, None));
    }
}
