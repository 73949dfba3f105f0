//! Detects a qcow2 image that was cut off within its compressed clusters. They have no checksum, so QEMU would unpack
//! such a cluster into wrong data, and none of its programs tells where they end. The layout is in QEMU's
//! `docs/interop/qcow2`.

use anyhow::ensure;

use crate::format::Refusal;

/// The bits of an entry in the first table that are the offset of a second table.
const OFFSET: u64 = 0x00ff_ffff_ffff_fe00;
const COMPRESSED: u64 = 1 << 62;
/// The incompatible feature which doubles the size of the second tables' entries.
const EXTENDED: u8 = 16;

/// The big-endian number in the first eight bytes, or in all if there are fewer.
fn number(bytes: &[u8]) -> u64 {
    bytes.iter().take(8).fold(0, |number, byte| number << 8 | u64::from(*byte))
}

/// Checks that all compressed clusters lie within the image. `read(offset, count)` returns up to `count` bytes of it.
/// Run `qemu-img check` on the image first, because that refuses tables that are huge or overlap.
///
/// # Errors
/// A cluster ends after `length`, or `read` has failed.
pub fn check(length: u64, read: impl Fn(u64, u64) -> anyhow::Result<Vec<u8>>) -> anyhow::Result<()> {
    let header = read(0, 80)?;
    ensure!(header.len() == 80, Refusal::Incomplete);
    let cluster_bits = number(&header[20..24]).clamp(9, 21);
    let is_extended = header[7] > 2 && header[79] & EXTENDED != 0;
    let entry_size = if is_extended { 16 } else { 8 };
    let first_table = read(number(&header[40..]), 8 * number(&header[36..40]))?;

    let offset_bits = 70 - cluster_bits;
    let mut end = 0;
    for table_offset in first_table.chunks(8).map(|entry| number(entry) & OFFSET).filter(|offset| *offset != 0) {
        let table = read(table_offset, 1 << cluster_bits)?;
        for entry in table.chunks(entry_size).map(number).filter(|entry| entry & COMPRESSED != 0) {
            let offset = entry % (1 << offset_bits);
            let more_sectors = (entry % COMPRESSED) >> offset_bits;
            end = end.max((offset / 512 + 1 + more_sectors) * 512);
        }
    }

    ensure!(end <= length.next_multiple_of(512), Refusal::Incomplete);
    ensure!(end <= length, "may be damaged or incomplete. If its checksum is right: truncate -s %512 FILE");
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_image_is_refused_wherever_its_header_or_its_cluster_is_cut() {
        // Four clusters of 512 bytes: the header, the first table, a second one, and compressed data.
        let mut image = [0; 2048];
        for (at, number) in [(16, 9), (32, 1), (40, 512), (512, 1024), (1024, COMPRESSED + 1536)] {
            image[at..at + 8].copy_from_slice(&u64::to_be_bytes(number));
        }
        for length in 0..=image.len() {
            let read = |at: u64, most: u64| {
                Ok(image[..length].iter().skip(at.try_into()?).take(most.try_into()?).copied().collect())
            };
            // An image that ends within its tables is left to `qemu-img check`.
            let is_taken = (80..1032).contains(&length) || length == image.len();
            assert_eq!(check(length as u64, read).is_ok(), is_taken, "{length}");
        }
    }
}
