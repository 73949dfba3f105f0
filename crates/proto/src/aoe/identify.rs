//! The sector that answers IDENTIFY DEVICE: 256 little-endian words (ATA8-ACS §7.16).
//!
//! Linux reads the words 83 and 86 (48-bit commands), 100-103 or 60-61 (size), and the strings.

use std::ops::Range;

use super::disk_id::DiskId;

/// A full IDENTIFY sector.
pub type Sector = [u8; 512];
/// The length of a serial number. The rest of a longer one is cut off.
pub const SERIAL_LENGTH: usize = 20;

// The first word of each string.
const SERIAL: usize = 10;
const FIRMWARE: usize = 23;
const MODEL: usize = 27;
/// The bytes of words 129-136, which are vendor-specific. aoe-vblade puts the disk's identity there.
const DISK: Range<usize> = 258..274;
/// The words in [`DISK`] hold a disk identity only if the model name begins with this prefix.
const VENDOR: &str = "fivenines";
/// The largest sector count of the 28-bit commands.
const MAX_LBA28: u64 = 0x0fff_ffff;
/// The largest sector count of the 48-bit commands.
const MAX_LBA48: u64 = 0xffff_ffff_ffff;
/// Word 83, 86: 48-bit commands.
const LBA48: u16 = 1 << 10;
/// Words 83, 86: FLUSH CACHE and FLUSH CACHE EXT.
const FLUSH: u16 = 1 << 12 | 1 << 13;
/// Words 82, 85: a volatile write cache.
const WRITE_CACHE: u16 = 1 << 5;
/// Words 50, 83, 84, 87: bits 15 and 14 are 01 if the word is valid.
const VALID: u16 = 1 << 14;
/// Words 82, 85: SMART.
const SMART: u16 = 1;
/// Words 84, 87: words 108-111 are a world wide name.
const NAMED: u16 = 1 << 8;
/// Word 69: a trimmed sector reads the same each time.
const DETERMINISTIC: u16 = 1 << 14;
/// Word 69: a trimmed sector reads as zeroes.
const ZEROED: u16 = 1 << 5;
/// The low byte of word 255 has this value if the high byte is a checksum.
const SIGNATURE: u8 = 0xa5;

/// What TRIM does.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum Trim {
    /// The disk has no TRIM command.
    #[default]
    None,
    /// Trimmed sectors have any content, possibly a different one at each read.
    Undetermined,
    /// Trimmed sectors read as zeroes.
    Zeroes,
}

/// The properties of a disk that a target reports in its answer to IDENTIFY DEVICE.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Identity<'a> {
    /// Words 10-19: the serial number, at most 20 bytes of printable ASCII. The rest is cut off.
    pub serial: &'a str,
    /// Words 23-26: the firmware version, 8 bytes.
    pub firmware: &'a str,
    /// Words 27-46: the model name, 40 bytes.
    pub model: &'a str,
    /// Words 60-61 and 100-103: the disk's size in sectors.
    pub sectors: u64,
    /// Words 82 and 85: the disk has a volatile write cache, so a power cut may lose writes since the last FLUSH.
    pub write_cache: bool,
    /// Word 106: the base-2 logarithm of the number of logical sectors in a physical sector.
    pub physical_exponent: u8,
    /// Word 217: whether the medium rotates. Only `Some(false)` is reported.
    pub rotating: Option<bool>,
    /// Words 69, 105 and 169: whether the disk has TRIM, and what trimmed sectors read as.
    pub trim: Trim,
}

impl Identity<'_> {
    /// The sector that describes this disk.
    #[must_use]
    #[expect(clippy::cast_possible_truncation, reason = "words are what the shifts leave")]
    pub fn encode(&self) -> Sector {
        let mut words = [0u16; 256];
        // A fixed disk, with the customary geometry of 16 heads and 63 sectors in a track.
        let cylinders = (self.sectors / (16 * 63)).min(16383) as u16;
        words[0] = 0x0040;
        words[1] = cylinders;
        words[3] = 16;
        words[6] = 63;
        put_text(&mut words[SERIAL..20], self.serial);
        put_text(&mut words[FIRMWARE..MODEL], self.firmware);
        put_text(&mut words[MODEL..47], self.model);
        // The disk has no READ MULTIPLE or WRITE MULTIPLE.
        words[47] = 0x8000;
        // The disk has LBA and DMA commands.
        words[49] = 1 << 9 | 1 << 8;
        words[50] = VALID;
        let lba28 = self.sectors.min(MAX_LBA28);
        words[60] = lba28 as u16;
        words[61] = (lba28 >> 16) as u16;
        words[69] = match self.trim {
            Trim::None | Trim::Undetermined => 0,
            Trim::Zeroes => DETERMINISTIC | ZEROED,
        };

        // The disk follows the standards from ATA/ATAPI-4 to ACS-2.
        words[80] = 0x03f0;
        let cache = if self.write_cache { WRITE_CACHE } else { 0 };
        words[82] = SMART | cache;
        words[83] = VALID | LBA48 | FLUSH;
        words[84] = VALID | NAMED;
        words[85] = SMART | cache;
        words[86] = LBA48 | FLUSH;
        words[87] = VALID | NAMED;
        words[93] = 0x400b;

        let lba48 = self.sectors.min(MAX_LBA48);
        for (at, word) in words[100..103].iter_mut().enumerate() {
            *word = (lba48 >> (16 * at)) as u16;
        }
        if self.physical_exponent > 0 {
            words[106] = VALID | 1 << 13 | u16::from(self.physical_exponent & 0x0f);
        }
        let name = world_wide_name(self.serial);
        for (at, word) in words[108..112].iter_mut().enumerate() {
            *word = (name >> (48 - 16 * at)) as u16;
        }
        if self.trim != Trim::None {
            // Allow one sector of TRIM ranges in each command, because every frame has room for one sector.
            words[105] = 1;
            words[169] = 1;
        }
        if self.rotating == Some(false) {
            words[217] = 1;
        }

        let mut sector = [0; 512];
        for (bytes, word) in sector.as_chunks_mut::<2>().0.iter_mut().zip(words) {
            *bytes = word.to_le_bytes();
        }
        update_checksum(&mut sector);
        sector
    }
}

/// Writes the disk's identity into the sector. An initiator finds it only if the model name begins with `fivenines`.
pub fn put_disk_id(sector: &mut Sector, id: DiskId) {
    sector[DISK].copy_from_slice(&id.number().to_le_bytes());
    update_checksum(sector);
}

/// Updates the sector's checksum.
fn update_checksum(sector: &mut Sector) {
    sector[510] = SIGNATURE;
    sector[511] = sum(&sector[..511]).wrapping_neg();
}

/// The properties of a disk that an initiator reads from an IDENTIFY sector.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Identified {
    /// The serial number, without padding.
    pub serial: String,
    /// The firmware version, without padding.
    pub firmware: String,
    /// The model name, without padding.
    pub model: String,
    /// The size for 48-bit commands if the disk has them, else for 28-bit commands.
    pub sectors: u64,
    /// The disk has 48-bit commands.
    pub lba48: bool,
    /// A volatile write cache is on.
    pub write_cache: bool,
    /// The disk has SMART commands and they are enabled.
    pub smart: bool,
    /// The base-2 logarithm of the number of logical sectors in a physical sector.
    pub physical_exponent: u8,
    /// The disk's world wide name from words 108-111, if it has one.
    pub world_wide_name: Option<u64>,
    /// What TRIM does.
    pub trim: Trim,
    /// The disk's identity, if its target is aoe-vblade.
    pub disk: Option<DiskId>,
    /// Whether the sector's checksum is correct. `None`: the sector has no checksum.
    pub checksum_valid: Option<bool>,
}

impl Identified {
    /// Parses the sector, which cannot fail.
    #[must_use]
    pub fn parse(sector: &Sector) -> Self {
        let word = |at: usize| u16::from_le_bytes([sector[2 * at], sector[2 * at + 1]]);
        let number =
            |from: usize, words: usize| (0..words).rev().fold(0, |value, at| value << 16 | u64::from(word(from + at)));
        let lba48 = (word(83) | word(86)) & LBA48 != 0;
        let physical = word(106);
        let has_name = word(87) & (1 << 15 | VALID | NAMED) == VALID | NAMED;
        let has_trim = word(169) & 1 != 0;
        let trims_to_zeroes = word(69) & (DETERMINISTIC | ZEROED) == DETERMINISTIC | ZEROED;
        let trim = match (has_trim, trims_to_zeroes) {
            (false, _) => Trim::None,
            (true, false) => Trim::Undetermined,
            (true, true) => Trim::Zeroes,
        };
        let has_physical_size = physical & (1 << 15 | VALID | 1 << 13) == VALID | 1 << 13;
        let model = text(&sector[2 * MODEL..94]);
        let disk = sector[DISK].iter().rev().fold(0, |number, byte| number << 8 | u128::from(*byte));
        Self {
            serial: text(&sector[2 * SERIAL..40]),
            firmware: text(&sector[2 * FIRMWARE..2 * MODEL]),
            disk: if model.starts_with(VENDOR) { DiskId::from_number(disk) } else { None },
            model,
            sectors: if lba48 { number(100, 4) } else { number(60, 2) },
            lba48,
            write_cache: word(85) & WRITE_CACHE != 0,
            smart: word(82) & word(85) & SMART != 0,
            physical_exponent: if has_physical_size { (physical & 0x0f).to_le_bytes()[0] } else { 0 },
            world_wide_name: has_name.then(|| (108..112).fold(0, |name, at| name << 16 | u64::from(word(at)))),
            trim,
            checksum_valid: (sector[510] == SIGNATURE).then(|| sum(sector) == 0),
        }
    }

    /// Whether both sectors describe one disk. `None`: they look the same, but the serial numbers are cut off and may
    /// differ after that.
    #[must_use]
    pub fn is_same_disk(&self, other: &Self) -> Option<bool> {
        if self.sectors != other.sectors {
            return Some(false);
        }
        if let (Some(one), Some(another)) = (self.disk, other.disk) {
            return Some(one == another);
        }
        if self.serial != other.serial {
            return Some(false);
        }
        match (self.world_wide_name, other.world_wide_name) {
            (Some(one), Some(another)) => Some(one == another),
            (None, None) if self.serial.len() < SERIAL_LENGTH => Some(true),
            (None, None) => None,
            _ => Some(false),
        }
    }
}

/// Makes a locally assigned world wide name (NAA 3): the 64-bit FNV-1a hash of the serial number, without its four
/// highest bits. So a disk has the same name on every host and after every restart.
#[must_use]
pub fn world_wide_name(serial: &str) -> u64 {
    let hash = |hash: u64, byte| (hash ^ u64::from(byte)).wrapping_mul(0x0000_0100_0000_01b3);
    3 << 60 | serial.bytes().fold(0xcbf2_9ce4_8422_2325, hash) & (u64::MAX >> 4)
}

fn sum(bytes: &[u8]) -> u8 {
    bytes.iter().fold(0, |sum: u8, byte| sum.wrapping_add(*byte))
}

/// Writes a string in ATA's format: padded with spaces, and with the first character in the high byte of each word.
fn put_text(words: &mut [u16], text: &str) {
    let mut bytes = text.bytes().map(|byte| if (0x20..0x7f).contains(&byte) { byte } else { b'?' });
    for word in words {
        let mut next = || bytes.next().unwrap_or(b' ');
        *word = u16::from_be_bytes([next(), next()]);
    }
}

/// Reads a string in ATA's format, see [`put_text`].
fn text(bytes: &[u8]) -> String {
    let swapped = bytes.as_chunks::<2>().0.iter().flat_map(|[low, high]| [*high, *low]);
    let text: String = swapped.map(|byte| if (0x20..0x7f).contains(&byte) { char::from(byte) } else { ' ' }).collect();
    text.trim().to_owned()
}

#[cfg(test)]
mod tests;
