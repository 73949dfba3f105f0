//! Snapshot files: `"5nsnap\0\1"`, u32 length, u32 crc32 (little endian), one protobuf snapshot.
//!
//! The snapshot may end in a padding field, which readers skip as unknown. The padding keeps disk blocks allocated for
//! later, longer snapshots.

use anyhow::{Context, ensure};
use protobuf::{Message as _, UnknownFields};
use raft::eraftpb::Snapshot;

const HEADER: [u8; 8] = *b"5nsnap\0\x01";
/// The length of the header with the body's length and checksum.
const FRONT: usize = 16;
/// Key of the field that only takes up space: field number 15, followed by a length and that many bytes.
const PADDING: u8 = 15 << 3 | 2;

/// The contents of the file for `snapshot`.
///
/// # Errors
/// It cannot be encoded, or is longer than 4 GiB.
pub fn encode(snapshot: &Snapshot) -> anyhow::Result<Vec<u8>> {
    let body = snapshot.write_to_bytes()?;
    let mut bytes = HEADER.to_vec();
    bytes.extend_from_slice(&u32::try_from(body.len())?.to_le_bytes());
    bytes.extend_from_slice(&crc32fast::hash(&body).to_le_bytes());
    bytes.extend_from_slice(&body);
    Ok(bytes)
}

/// Pads the file to `length` bytes. The padding field needs at least six bytes: with less room, nothing is added.
///
/// # Errors
/// `length` is more than 4 GiB.
pub fn pad(file: &[u8], length: usize) -> anyhow::Result<Vec<u8>> {
    let mut bytes = file.to_vec();
    if let Some(zeros) = length.checked_sub(file.len() + 6) {
        bytes.push(PADDING);
        // The padding's length is a protobuf varint, always written as five bytes of seven bits each.
        let zeros = u32::try_from(zeros)?;
        let seven = |at: u32| (zeros >> (7 * at)).to_le_bytes()[0] & 0x7f;
        bytes.extend([seven(0) | 0x80, seven(1) | 0x80, seven(2) | 0x80, seven(3) | 0x80, seven(4)]);
        bytes.resize(length, 0);
        let length = u32::try_from(length - FRONT)?;
        let crc = crc32fast::hash(&bytes[FRONT..]);
        bytes[8..12].copy_from_slice(&length.to_le_bytes());
        bytes[12..FRONT].copy_from_slice(&crc.to_le_bytes());
    }
    Ok(bytes)
}

/// Reads a snapshot file.
///
/// # Errors
/// The bytes are not such a file, or were damaged.
pub fn decode(bytes: &[u8]) -> anyhow::Result<Snapshot> {
    let rest = bytes.strip_prefix(&HEADER).context("not a snapshot file of this version of cluster-join")?;
    let (length, rest) = rest.split_first_chunk::<4>().context("the file is truncated")?;
    let (checksum, body) = rest.split_first_chunk::<4>().context("the file is truncated")?;
    ensure!(u32::from_le_bytes(*length) as usize == body.len(), "the file's length differs from the one in its header");
    ensure!(u32::from_le_bytes(*checksum) == crc32fast::hash(body), "its checksum is wrong");
    let mut snapshot = Snapshot::parse_from_bytes(body)?;
    // The padding is not needed in memory.
    *snapshot.mut_unknown_fields() = UnknownFields::default();
    Ok(snapshot)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_snapshot_cut_or_changed_anywhere_is_refused() {
        let mut snapshot = Snapshot { data: b"state".to_vec().into(), ..Snapshot::default() };
        snapshot.mut_metadata().index = 77;
        let bytes = encode(&snapshot).unwrap();
        assert_eq!(decode(&bytes).unwrap(), snapshot);
        for length in 0..bytes.len() {
            assert!(decode(&bytes[..length]).is_err(), "{length} bytes");
            let mut changed = bytes.clone();
            changed[length] ^= 1;
            assert!(decode(&changed).is_err(), "byte {length}");
        }
    }

    #[test]
    fn a_padded_snapshot_is_the_same_to_whoever_reads_it() {
        let mut snapshot = Snapshot { data: b"state".to_vec().into(), ..Snapshot::default() };
        snapshot.mut_metadata().index = 77;
        let bytes = encode(&snapshot).unwrap();
        for length in (0..300).chain([70_000, 3 << 20]) {
            let padded = pad(&bytes, length).unwrap();
            assert_eq!(padded.len(), if length < bytes.len() + 6 { bytes.len() } else { length });
            assert_eq!(decode(&padded).unwrap(), snapshot, "{length} bytes");
        }
    }
}
