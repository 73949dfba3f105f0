//! Finds the metadata texts in a metadata area without using its header, to recover a damaged group. The area is a ring
//! buffer, so it still has earlier versions of the text until they are overwritten.

use crate::{Id, SECTOR};

/// A text in the ring. Only its first lines are checked: a later text may have overwritten the rest.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Salvaged {
    /// Where the text begins in the ring, in bytes.
    pub offset: usize,
    /// The text, with a NUL at its end.
    pub text: Vec<u8>,
    pub name: String,
    pub id: Id,
    pub seqno: u32,
}

/// Reads the name, the id and the sequence number from the first three lines of a text in a metadata area.
#[must_use]
pub fn summary(text: &[u8]) -> Option<(&str, Id, u32)> {
    let start = &text[..text.len().min(SECTOR)];
    let mut lines = start.split(|byte| *byte == b'\n').map_while(|line| std::str::from_utf8(line).ok());
    let name = lines.next()?.strip_suffix(" {").filter(|name| crate::name::check(name).is_ok())?;
    let id = lines.next()?.strip_prefix("id = \"")?.strip_suffix('"')?.parse().ok()?;
    let seqno = lines.next()?.strip_prefix("seqno = ")?.parse().ok()?;
    Some((name, id, seqno))
}

/// The texts in `ring`, the bytes of an area after its header. A text ends at a NUL, or where the next one begins.
pub fn texts(ring: &[u8]) -> impl Iterator<Item = Salvaged> {
    (0..ring.len()).step_by(SECTOR).filter(|offset| ring[*offset] != 0).filter_map(|offset| {
        let (name, id, seqno) = summary(&ring[offset..])?;
        // A text may wrap around the end of the ring.
        let sectors = ring[offset..].chunks(SECTOR).chain(ring[..offset].chunks(SECTOR)).enumerate();
        let until_next_text = sectors.take_while(|(number, sector)| *number == 0 || summary(sector).is_none());
        let bytes = until_next_text.flat_map(|(_, sector)| sector).copied();
        let text = bytes.take_while(|byte| *byte != 0).chain([0]).collect();
        Some(Salvaged { offset, text, name: name.to_owned(), id, seqno })
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_text_is_found_at_every_place_of_the_ring_and_in_every_part_of_it() {
        let text =
            format!("v {{\nid = \"{}\"\nseqno = 7\n{}\0", Id::from_random([1; 32]), "x".repeat(700)).into_bytes();
        for offset in (0..2048).step_by(SECTOR) {
            let mut ring = text.clone();
            ring.resize(2048, 0);
            ring.rotate_right(offset);
            let found: Vec<_> = texts(&ring).map(|found| (found.offset, found.seqno, found.text)).collect();
            assert_eq!(found, [(offset, 7, text.clone())]);
            assert!((0..2048).all(|length| texts(&ring[..length]).all(|found| found.offset == offset)));
        }
    }
}
