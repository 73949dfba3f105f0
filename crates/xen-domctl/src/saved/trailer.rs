//! The file of a saved domain: xl's own format, and behind it a trailer that xl does not read.
//!
//! ```text
//! xl's image     begins with `Xen saved domain, xl format`
//! JSON           see [`Trailer`]
//! 8 bytes        length of xl's image     little-endian, as the next two
//! 4 bytes        length of the JSON
//! 4 bytes        CRC-32 of the JSON
//! 16 bytes       `fivenines save 1`
//! ```

use std::io::{self, Read, Seek, SeekFrom};

use nines_proto::records::Need;
use nines_proto::records::processor::GuestCpu;
use serde::{Deserialize, Serialize};
use xen_host::blkfront::queues::Queues;
use xen_host::domain::check_name;

use crate::volume::write_cache::Caches;

/// The first bytes of xl's image.
const XL: &[u8] = b"Xen saved domain, xl format\n \0 \r";
const MAGIC: &[u8; 16] = b"fivenines save 1";
/// The length of the three numbers and the magic string at the end of the file.
const FOOT: u64 = 32;
/// Maximum length of the JSON, in bytes. It must hold a domain file of up to 1 MiB, with escapes.
const MAX_JSON: u32 = 16 << 20;

/// What a host has to know to restore the domain.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Trailer {
    pub name: String,
    /// Equals the token in the key `xen/saved/NAME` as long as this file may be restored.
    pub token: String,
    /// The domain's note.
    pub config: String,
    /// What the domain's next boot needs.
    #[serde(default)]
    pub needs: Vec<Need>,
    /// The CPU features that the guest has booted with.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub cpu: Option<GuestCpu>,
    /// How many queues each of the guest's disks has.
    #[serde(default, skip_serializing_if = "Queues::is_empty")]
    pub queues: Queues,
    /// For each disk that the guest writes to and that is no volume, whether it has a write cache.
    #[serde(default, skip_serializing_if = "Caches::is_empty")]
    pub caches: Caches,
}

/// Why a file cannot be restored.
#[derive(Debug, thiserror::Error)]
pub enum NotRestorable {
    #[error("is not a saved domain")]
    Foreign,
    #[error("is not complete, or was saved by xl alone; so it is unknown whether the domain has run since")]
    NoTrailer,
    #[error("is damaged")]
    Damaged,
    #[error(transparent)]
    Io(#[from] io::Error),
}

impl Trailer {
    /// The bytes that follow an image of this length.
    #[must_use]
    pub fn to_bytes(&self, image: u64) -> Vec<u8> {
        let json = serde_json::to_vec(self).unwrap_or_default();
        let length = u32::try_from(json.len()).unwrap_or(u32::MAX);
        [&json[..], &image.to_le_bytes(), &length.to_le_bytes(), &crc32fast::hash(&json).to_le_bytes(), MAGIC].concat()
    }

    /// Reads the trailer of a file.
    ///
    /// # Errors
    /// The file was not written by `xen-domctl save`, or has changed since.
    pub fn of(mut file: impl Read + Seek) -> Result<Self, NotRestorable> {
        let size = file.seek(SeekFrom::End(0))?;
        let mut read = |offset: u64, length: u64| {
            let mut bytes = Vec::new();
            file.seek(SeekFrom::Start(offset))?;
            file.by_ref().take(length).read_to_end(&mut bytes).map(|_| bytes)
        };
        if read(0, XL.len() as u64)? != XL {
            return Err(NotRestorable::Foreign);
        }
        let end = size.saturating_sub(FOOT);
        let (image, length, crc) = numbers(&read(end, FOOT)?).ok_or(NotRestorable::NoTrailer)?;
        if length > MAX_JSON || image.checked_add(length.into()) != Some(end) {
            return Err(NotRestorable::Damaged);
        }

        let json = read(image, length.into())?;
        if crc32fast::hash(&json) != crc {
            return Err(NotRestorable::Damaged);
        }
        let trailer = serde_json::from_slice::<Self>(&json).ok();
        trailer.filter(|trailer| check_name(&trailer.name).is_ok()).ok_or(NotRestorable::Damaged)
    }
}

/// Parses the end of the file: the length of xl's image, the length of the JSON, and the JSON's CRC.
fn numbers(foot: &[u8]) -> Option<(u64, u32, u32)> {
    let (image, rest) = foot.strip_suffix(MAGIC)?.split_first_chunk()?;
    let (length, crc) = rest.split_first_chunk()?;
    let crc: [u8; 4] = crc.try_into().ok()?;
    Some((u64::from_le_bytes(*image), u32::from_le_bytes(*length), u32::from_le_bytes(crc)))
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    const GOLDEN: &[u8] = b"Xen saved domain, xl format\n \0 \rmemory\
        {\"name\":\"g\",\"token\":\"t\",\"config\":\"c\",\"needs\":[]}\x26\0\0\0\0\0\0\0\x30\0\0\0\xc7\xdc\x94\xbc\
        fivenines save 1";

    fn of(bytes: &[u8]) -> Result<Trailer, NotRestorable> {
        Trailer::of(io::Cursor::new(bytes))
    }

    #[test]
    fn the_format_stays_as_it_is() {
        let trailer = Trailer { name: "g".into(), token: "t".into(), config: "c".into(), ..Trailer::default() };
        assert_eq!(trailer.to_bytes(38), GOLDEN[38..]);
        assert_eq!(of(GOLDEN).unwrap(), trailer);
    }

    #[test]
    fn the_guests_processor_queues_and_caches_stay_as_they_are() {
        let json = concat!(
            r#"{"name":"g","token":"","config":"","needs":[],"cpu":{"vendor":"v","pv":true,"features":"1:f0"},"#,
            r#""queues":{"51712":2},"caches":{"/dev/sdb":true}}"#
        );
        let trailer: Trailer = serde_json::from_str(json).unwrap();
        assert!(trailer.to_bytes(0).starts_with(json.as_bytes()));
    }

    #[test]
    fn a_file_that_is_cut_or_has_a_damaged_trailer_is_refused() {
        for at in 0..GOLDEN.len() {
            assert!(of(&GOLDEN[..at]).is_err(), "cut at {at}");
            assert!(of(&[&GOLDEN[..at], &GOLDEN[at + 1..]].concat()).is_err(), "byte {at} is missing");
            let mut changed = GOLDEN.to_vec();
            changed[at] ^= 1;
            assert_eq!(of(&changed).is_ok(), (32..38).contains(&at), "byte {at} is changed");
        }
    }

    proptest! {
        #[test]
        fn a_trailer_reads_back(name in "[a-z]{1,9}", token: String, config: String, memory: Vec<u8>) {
            let trailer = Trailer { name, token, config, ..Trailer::default() };
            let image = [XL, &memory].concat();
            let file = [&image[..], &trailer.to_bytes(image.len() as u64)].concat();
            prop_assert_eq!(of(&file).unwrap(), trailer);
        }
    }
}
