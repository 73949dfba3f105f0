//! The table of contents of a backup: the domain's name and file, and the names and sizes of its volumes. Both formats
//! begin with it. It takes two lines: the first has the format's version and the length and checksum of the second,
//! which is JSON.

use std::collections::BTreeSet;
use std::io::Read;

use anyhow::{bail, ensure};
use nines_cli::No;
use nines_proto::ctl::utc;
use nines_proto::records::Volume;
use serde::{Deserialize, Serialize};

use crate::cksum::Cksum;
use crate::{fill, not_whole};

/// The length of the first line, in bytes.
const FIRST_LINE: usize = 36;
/// The greatest length of the second line.
const MAX_LENGTH: usize = 999_999;
/// Sizes and times are below this, so that a reader with floating-point numbers gets them right.
const MAX_NUMBER: u64 = 1_000_000_000_000_000;
const MAX_VOLUMES: usize = 1000;

/// What a backup has.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Contents {
    /// The domain's name.
    pub name: String,
    /// When the backup began, in seconds since 1970.
    pub time: u64,
    /// The text of the domain file.
    pub file: String,
    pub volumes: Vec<Saved>,
    /// The domain's own volumes whose data is not in the backup. A restore makes them empty.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub left_out: Vec<Saved>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub chain: Option<Chain>,
}

/// One volume, or one mirror of the guest.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Saved {
    /// The volume, or the halves of the mirror. The first one was read.
    pub copies: Vec<Volume>,
    pub bytes: u64,
    /// The host mirrored the volume.
    #[serde(default)]
    pub raid1: bool,
    /// The same number for all volumes that were on the same host.
    pub host: u32,
}

impl Saved {
    /// The copy whose data is in the backup.
    #[must_use]
    pub fn source_volume(&self) -> &Volume {
        &self.copies[0]
    }
}

/// What the next backup needs in order to read only the changes. A restore in place also uses the ids, to find volumes
/// that were renamed.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Chain {
    /// A random name for the moment of this backup.
    pub mark: String,
    /// The UUIDs of each volume and its group.
    pub ids: Vec<String>,
    /// Which of the unchanged pieces were read as a sample. It counts up with each backup, so that all get their turn.
    pub turn: u8,
    /// The serial number of the last backup that has read everything.
    pub whole: u32,
    /// A fingerprint of each piece in which one leg of a mirror had bit rot. This backup has the other leg's data
    /// there.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub rotten: BTreeSet<String>,
}

impl Contents {
    /// The two lines, for the format `version`.
    ///
    /// # Errors
    /// [`Self::read`] would refuse the result.
    pub fn encode(&self, version: u8) -> anyhow::Result<Vec<u8>> {
        let json = serde_json::to_string(self)? + "\n";
        ensure!(
            json.len() <= MAX_LENGTH && self.is_valid(),
            "{}: its domain file or its disks are too large for a backup",
            self.name
        );
        Ok(format!("domu-backup {version} {:10} {:10}\n{json}", json.len(), Cksum::of(json.as_bytes())).into_bytes())
    }

    /// Reads the two lines of a backup in the format `version`. Also returns how many bytes they have.
    ///
    /// # Errors
    /// [`No`] says what is damaged.
    pub fn read(input: &mut dyn Read, version: u8) -> anyhow::Result<(Self, u64)> {
        let mut line = Vec::new();
        input.take(FIRST_LINE as u64).read_to_end(&mut line)?;
        let numbers = match line.strip_prefix(b"domu-backup ") {
            Some([digit, b' ', numbers @ ..]) if *digit == b'0' + version => numbers,
            Some([b'2'..=b'9', ..]) => bail!("was written by a later version of domu-backup"),
            _ => bail!(No("is not a backup of domu-backup; if it is compressed, unpack it through a pipe".into())),
        };
        let (length, sum) = length_and_sum(numbers).ok_or_else(|| not_whole("its first line is damaged"))?;

        let mut json = vec![0; length];
        fill(input, &mut json, &"its table of contents")?;
        ensure!(Cksum::of(&json) == sum, not_whole("its table of contents is damaged"));
        let contents = serde_json::from_slice(&json).ok().filter(Self::is_valid);
        let contents = contents.ok_or_else(|| not_whole("its table of contents is invalid"))?;
        Ok((contents, (FIRST_LINE + length) as u64))
    }

    /// The UUIDs of each volume and its group. Files of version 0.4.0 and older have none.
    #[must_use]
    pub fn ids(&self) -> &[String] {
        self.chain.as_ref().map_or(&[], |chain| &chain.ids)
    }

    /// The domain's name, the time and the size, for messages.
    #[must_use]
    pub fn summary(&self) -> String {
        let bytes: u64 = self.volumes.iter().map(|saved| saved.bytes).sum();
        format!(
            "{} of {}, {} MiB",
            self.name,
            utc(self.time).replace(" UTC", "Z").replace(' ', "T"),
            bytes.div_ceil(1 << 20)
        )
    }

    fn is_valid(&self) -> bool {
        let is_volume = |Volume { vg, lv }: &Volume| is_plain(vg) && is_plain(lv);
        let is_valid = |it: &Saved| {
            (1..MAX_NUMBER).contains(&it.bytes)
                && (1..256).contains(&it.copies.len())
                && it.copies.iter().all(is_volume)
        };
        is_plain(&self.name)
            && self.time < MAX_NUMBER
            && (1..=MAX_VOLUMES).contains(&self.volumes.len())
            && self.volumes.iter().chain(&self.left_out).all(is_valid)
    }
}

fn length_and_sum(numbers: &[u8]) -> Option<(usize, u32)> {
    let line = str::from_utf8(numbers).ok()?.strip_suffix('\n')?;
    let (length, sum) = line.trim_start().split_once(' ')?;
    let length = length.parse().ok().filter(|length| *length <= MAX_LENGTH)?;
    let sum = sum.trim_start().parse().ok()?;
    Some((length, sum))
}

/// Whether a name is safe in a path, a message and a command line.
pub(crate) fn is_plain(name: &str) -> bool {
    let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || b"_.+-".contains(&byte);
    !name.is_empty() && !name.starts_with('-') && name.bytes().all(is_allowed)
}
