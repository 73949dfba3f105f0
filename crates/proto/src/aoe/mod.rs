//! ATA over Ethernet frames, as AoEr11 (February 2009) defines them.
//!
//! Offsets in these modules count from the destination address, which is the first byte that a packet socket returns.
//! Parsing borrows from the frame and checks every count in it against the frame's length. Encoding writes into the
//! caller's buffer and returns how much it wrote. Integers in a frame are big-endian, except those that ATA defines
//! (LBA bytes, IDENTIFY words), which are little-endian.

pub mod ata;
pub mod client;
pub mod config;
pub mod control;
pub mod disk_id;
mod header;
pub mod identify;
pub mod mask;
mod question;
mod raw;
pub mod reserve;
pub mod statistics;
pub mod trim;

pub use header::{Address, Code, Command, Flags, Header, Shelf, Slot};
pub use question::Question;

/// AoE's EtherType.
pub const ETHERTYPE: u16 = 0x88a2;
/// The protocol version every frame carries (AoEr11 §2).
pub const VERSION: u8 = 1;
/// The shortest Ethernet frame, without its checksum. Shorter answers are padded to this length,
/// because virtual interfaces do not pad them and initiators discard shorter frames.
pub const MIN_FRAME: usize = 60;
/// The sector size of the AoE protocol, in bytes. It is the same for disks with larger sectors.
pub const SECTOR: usize = 512;
/// The longest config string (AoEr11 §3.2).
pub const MAX_CONFIG: usize = 1024;

/// Why a frame cannot be parsed, or a message does not fit into its buffer.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum Malformed {
    /// There are fewer bytes than this part of the message needs.
    #[error("AoE frame with truncated {part}: {have} bytes of {need}")]
    Short {
        /// Which part of the message.
        part: &'static str,
        /// How many bytes the part needs.
        need: usize,
        /// How many bytes there are.
        have: usize,
    },
    /// A frame of another protocol.
    #[error("EtherType {0:#06x}, not AoE's 0x88a2")]
    EtherType(u16),
    /// The config string is longer than [`MAX_CONFIG`].
    #[error("config string of {0} bytes, more than 1024")]
    ConfigLength(usize),
    /// More directives or addresses than the count byte can express.
    #[error("{part}: {count} entries, more than 255")]
    Count {
        /// The name of the list that is too long.
        part: &'static str,
        /// The number of entries in the list.
        count: usize,
    },
}

/// How many whole sectors one frame carries on an interface with this MTU; at most 255, because the
/// count is one byte.
///
/// Both Linux and vblade count the 36 bytes of headers, Ethernet's 14 included, against the MTU.
#[must_use]
pub fn sectors_per_frame(mtu: usize) -> u8 {
    u8::try_from(mtu.saturating_sub(ata::DATA) / SECTOR).unwrap_or(u8::MAX)
}

/// Pads a frame of `length` bytes with zeroes to [`MIN_FRAME`], and returns its new length.
///
/// # Panics
/// `frame` is shorter than [`MIN_FRAME`] or `length`.
#[must_use]
pub fn pad(frame: &mut [u8], length: usize) -> usize {
    if length < MIN_FRAME {
        frame[length..MIN_FRAME].fill(0);
    }
    length.max(MIN_FRAME)
}

/// Splits a structure of type `T` off the front of `bytes`, and returns it with the rest. `part` names it in errors.
fn split<'a, T>(bytes: &'a [u8], part: &'static str) -> Result<(&'a T, &'a [u8]), Malformed>
where
    T: zerocopy::FromBytes + zerocopy::KnownLayout + zerocopy::Immutable + zerocopy::Unaligned,
{
    T::ref_from_prefix(bytes).map_err(|_| Malformed::Short { part, need: size_of::<T>(), have: bytes.len() })
}

/// Writes `value` to the front of `out` and returns the rest of `out`. `part` names the value in errors.
fn put<'a, T>(value: &T, out: &'a mut [u8], part: &'static str) -> Result<&'a mut [u8], Malformed>
where
    T: zerocopy::IntoBytes + zerocopy::Immutable,
{
    let have = out.len();
    let short = Malformed::Short { part, need: size_of::<T>(), have };
    value.write_to_prefix(out).map_err(|_| short)?;
    Ok(&mut out[size_of::<T>()..])
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_sectors_of_a_frame_follow_the_mtu() {
        let table = [(0, 0), (547, 0), (548, 1), (1500, 2), (4131, 7), (4132, 8), (8228, 16), (9000, 17)];
        for (mtu, sectors) in table.into_iter().chain([(65536, 127), (36 + 255 * 512, 255), (1 << 20, 255)]) {
            assert_eq!(sectors_per_frame(mtu), sectors, "MTU {mtu}");
        }
    }

    #[test]
    fn padding_is_zero_and_leaves_long_frames_alone() {
        let mut frame = [0xee; 64];
        assert_eq!(pad(&mut frame, 24), 60);
        assert_eq!(frame[..24], [0xee; 24]);
        assert_eq!(frame[24..60], [0; 36]);
        assert_eq!(frame[60..], [0xee; 4]);
        assert_eq!(pad(&mut frame, 61), 61);
    }
}
