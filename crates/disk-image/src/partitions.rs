//! Detects a disk image that was cut off. A raw image does not state its length, but its partition table says how long
//! the disk must be at least. The layouts are in chapter 5 of UEFI's specification.

use anyhow::ensure;

/// How many bytes [`check`] needs.
pub const HEAD: u32 = 8192;
const GPT: &[u8] = b"EFI PART";
/// The type of the partition that hides a GPT from old programs. Its length need not be true.
const PROTECTIVE: u8 = 0xee;

/// # Errors
/// The disk that begins with `head` cannot have only `size` bytes, or has sectors that Xen does not offer.
pub fn check(head: &[u8], size: u64) -> anyhow::Result<()> {
    let Some(table) = head.get(446..512).and_then(|table| table.strip_suffix(&[0x55, 0xaa])) else { return Ok(()) };
    // The boot sector of a file system has the same signature, and code or text here.
    if table.chunks(16).any(|entry| entry[0] & 0x7f != 0) {
        return Ok(());
    }
    let number = |bytes: &[u8]| bytes.iter().rev().fold(0, |number, byte| number << 8 | u128::from(*byte));
    let header = |at: usize| head.get(at..at + 40).filter(|header| header.starts_with(GPT));
    // An entry has the partition's type at byte 4, its first sector at 8, and its number of sectors at 12.
    for entry in table.chunks(16).filter(|entry| entry[4] != 0) {
        let sectors = match (entry[4], header(512)) {
            // The place of the second header, which follows all partitions.
            (PROTECTIVE, Some(header)) => number(&header[32..]) + 1,
            (PROTECTIVE, None) => {
                ensure!(header(4096).is_none(), "has sectors of 4096 bytes, and a guest's disk has 512");
                2
            }
            _ => number(&entry[8..12]) + number(&entry[12..]),
        };
        ensure!(
            sectors * 512 <= size.into(),
            "is damaged or incomplete: its partitions need {} bytes, and it has {size}. If it was trimmed on purpose, use qemu-img resize",
            sectors * 512
        );
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    fn head(kind: u8, start: u32, length: u32) -> Vec<u8> {
        [&[0; 450][..], &[kind, 0, 0, 0], &start.to_le_bytes(), &length.to_le_bytes(), &[0; 48], &[0x55, 0xaa]].concat()
    }

    proptest! {
        #[test]
        fn the_last_byte_of_a_table_must_be_on_the_disk(start in 1u32.., length: u32, cut in 0..552usize) {
            let sectors = u64::from(start) + u64::from(length);
            let gpt = [&head(PROTECTIVE, 1, u32::MAX), GPT, &[0; 24], &(sectors - 1).to_le_bytes()].concat();
            for head in [&head(0x83, start, length), &gpt] {
                prop_assert!(check(head, sectors * 512).is_ok() && check(head, sectors * 512 - 1).is_err());
            }
            prop_assert_eq!(check(&gpt[..cut], cut as u64).is_err(), cut >= 512);
        }
    }
}
