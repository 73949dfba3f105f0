//! Copies the data of several small, adjacent write requests into one buffer before they go to the disk as one job.
//!
//! At MTU 1500 a page arrives in four frames. As one piece of memory it is cheaper for the kernel and for the disk: four
//! pieces are pinned one by one, and Linux splits them into four commands for NVMe disks that allow no gaps.

use nines_sys::disk::Part;
use nines_sys::frames::Frames;

/// The longest part that is copied.
const SMALL: usize = 1024;
/// The longest packed part: the whole pages that a frame's buffer has room for.
const PACKED: usize = 8192;

/// Appends small parts to the part before them. Each frame keeps its own data, so its request can be repeated alone.
pub(super) fn pack(frames: &mut Frames, parts: &mut Vec<Part>) {
    // `dedup_by` passes each part with the last part that it has kept, and removes it if the closure returns true.
    parts.dedup_by(|next, packed| {
        let length = next.range.len();
        let end = packed.range.end;
        let has_room = packed.range.len() + length <= PACKED && end + length <= frames.length();
        let fits = length <= SMALL && has_room;
        if fits {
            let data = &mut [0; SMALL][..length];
            data.copy_from_slice(&frames.bytes(next.frame)[next.range.clone()]);
            frames.bytes_mut(packed.frame)[end..end + length].copy_from_slice(data);
            packed.range.end += length;
        }
        fits
    });
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The sectors of each packed part. The first part has already written `done` sectors.
    fn packed(done: usize, sectors: &[usize]) -> Vec<usize> {
        let mut frames = Frames::new(sectors.len(), 36, 9526).unwrap();
        let part = |(frame, count)| Part { frame, range: 36..36 + 512 * count };
        let mut own: Vec<_> = sectors.iter().copied().enumerate().map(part).collect();
        own[0].range.start += 512 * done;
        (1..).zip(&own).for_each(|(byte, part)| frames.bytes_mut(part.frame).fill(byte));
        let bytes = |frames: &Frames, parts: &[Part]| -> Vec<u8> {
            parts.iter().flat_map(|part| &frames.bytes(part.frame)[part.range.clone()]).copied().collect()
        };
        let before = bytes(&frames, &own);
        let mut parts = own.clone();
        pack(&mut frames, &mut parts);
        assert!(bytes(&frames, &parts) == before && bytes(&frames, &own) == before);
        parts.iter().map(|part| part.range.len() / 512).collect()
    }

    #[test]
    fn small_parts_become_pages_with_the_same_bytes() {
        assert_eq!(packed(0, &[2; 4]), [8]);
        assert_eq!(packed(0, &[2; 12]), [16, 8]);
        assert_eq!(packed(0, &[17, 1, 2, 8]), [17, 3, 8]);
        assert_eq!(packed(16, &[17, 2]), [1, 2], "no room in the buffer");
    }
}
