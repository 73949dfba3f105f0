//! Finds the end of a qcow2's compressed clusters. They have no checksum, so QEMU unpacks one that is cut short into wrong
//! data, and none of its programs tells where they are. The layout is in QEMU's `docs/interop/qcow2`.

use anyhow::ensure;

use crate::disk::Span;
use crate::format::Refusal;

/// The bits of an entry in the first table that are the offset of a second table.
const OFFSET: u64 = 0x00ff_ffff_ffff_fe00;
const COMPRESSED: u64 = 1 << 62;
/// The incompatible feature which doubles the size of the second tables' entries.
const EXTENDED: u8 = 16;

fn number(bytes: &[u8]) -> u64 {
    bytes.iter().take(8).fold(0, |number, byte| number << 8 | u64::from(*byte))
}

/// The image must have passed `qemu-img check`, which refuses tables that are huge or overlap.
pub fn check(image: &Span) -> anyhow::Result<()> {
    let header = image.read(0, 80)?;
    let (bits, step) =
        (number(&header[20..24]).clamp(9, 21), if header[7] > 2 && header[79] & EXTENDED != 0 { 16 } else { 8 });
    let (first, mut end) = (image.read(number(&header[40..]), 8 * number(&header[36..40]))?, 0);
    for table in first.chunks(8).map(|entry| number(entry) & OFFSET).filter(|table| *table != 0) {
        for entry in image.read(table, 1 << bits)?.chunks(step).map(number).filter(|entry| entry & COMPRESSED != 0) {
            let (offset, more_sectors) = (entry % (1 << (70 - bits)), (entry % COMPRESSED) >> (70 - bits));
            end = end.max((offset / 512 + 1 + more_sectors) * 512);
        }
    }
    ensure!(end <= image.length.next_multiple_of(512), Refusal::Incomplete);
    ensure!(end <= image.length, "may be damaged or incomplete. If its checksum is right: truncate -s %512 FILE");
    Ok(())
}
