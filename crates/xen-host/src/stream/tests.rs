use proptest::prelude::*;

use super::*;

/// Each record that has ended, with the offset of its end. The stream comes in pieces of the size `piece`.
fn records(stream: &[u8], piece: usize) -> Result<Vec<(Record, usize)>, Unknown> {
    let mut reader = Reader::default();
    let mut records = Vec::new();
    let mut open = None;
    let mut offset = 0;
    for mut bytes in stream.chunks(piece) {
        offset += bytes.len();
        while let Some(edge) = reader.advance(&mut bytes)? {
            match edge {
                Edge::Start(record) => assert_eq!(open.replace(record), None),
                Edge::End(record) => {
                    assert_eq!(open.take(), Some(record));
                    records.push((record, offset - bytes.len()));
                }
            }
        }
        assert!(bytes.is_empty());
    }
    Ok(records)
}

/// A stream with one checkpoint for each list of pages, and its records.
fn checkpoints(lists: &[Vec<u64>]) -> (Vec<u8>, Vec<(Record, usize)>) {
    let mut stream = [XL_MAGIC, &[0; 12], LIBXL_MAGIC, b"\0\0\0\0\x01\0\0\0\0\0\0\0"].concat();
    let mut records = vec![(Record::Libxl(LIBXC_CONTEXT), stream.len())];
    stream.extend([LIBXC_MAGIC, b"\0\0\0\x03", &[0; 24]].concat());
    let mut add = |record, kind: u32, body: &[u8]| {
        stream.extend([&kind.to_le_bytes(), &u32::try_from(body.len()).unwrap().to_le_bytes(), body].concat());
        stream.resize(stream.len().next_multiple_of(8), 0);
        records.push((record, stream.len()));
    };
    for pages in lists {
        let count = pages.len().try_into().unwrap();
        let first = pages[0] & NUMBER;
        let last = pages[pages.len() - 1] & NUMBER;
        let list: Vec<_> = [u64::from(count)].iter().chain(pages).flat_map(|entry| entry.to_le_bytes()).collect();
        add(Record::Pages { count, first, last }, PAGE_DATA, &[&list[..], &[1; 4096]].concat());
        add(Record::Libxc(CHECKPOINT), CHECKPOINT, b"");
        add(Record::Libxl(3), 3, b"qemu's state");
        add(Record::CheckpointEnd, CHECKPOINT_END, b"");
    }
    (stream, records)
}

/// The file is what `xl save` wrote of a PVH guest, without its memory after the first list of pages.
#[test]
fn the_stream_of_xl_4_20_is_read_as_far_as_it_goes() {
    use Record::{Libxc, Libxl, Pages};
    let (head, tail) = include_bytes!("../../tests/stream.xl-4.20").split_at(10664);
    let stream = [head, &vec![0; 1023 * 4096], tail].concat();
    let all = records(&stream, 1000).unwrap();
    let wanted = [
        Libxl(1),
        Libxc(17),
        Libxc(18),
        Libxc(16),
        Pages { count: 1024, first: 0, last: 1023 },
        Libxc(8),
        Libxc(9),
        Libxc(10),
        Libxc(0),
        Libxl(0),
    ];
    assert_eq!(all.iter().map(|(record, _)| *record).collect::<Vec<_>>(), wanted);
    assert_eq!(all.last().unwrap().1, stream.len());
    for length in (0..head.len()).chain(stream.len() - tail.len()..stream.len()) {
        let whole = all.partition_point(|(_, end)| *end <= length);
        assert_eq!(records(&stream[..length], usize::MAX).unwrap(), all[..whole]);
    }
}

#[test]
fn another_format_is_an_error_once_and_then_ignored() {
    let mut reader = Reader::default();
    let mut bytes = &[b'x'; 200][..];
    assert_eq!(reader.advance(&mut bytes), Err(Unknown("header")));
    assert_eq!((reader.advance(&mut bytes), bytes.len()), (Ok(None), 0));
}

proptest! {
    #![proptest_config(ProptestConfig { rng_seed: prop::test_runner::RngSeed::Fixed(1), ..ProptestConfig::default() })]

    #[test]
    fn records_are_found_in_pieces_of_any_size(
        lists in prop::collection::vec(prop::collection::vec(any::<u64>(), 1..9), 1..4),
        piece in 1..300usize,
        (at, byte) in (0..200usize, any::<u8>()),
    ) {
        let (mut stream, wanted) = checkpoints(&lists);
        prop_assert_eq!(records(&stream, piece), Ok(wanted));
        stream[at] = byte;
        prop_assert_eq!(records(&stream, piece), records(&stream, usize::MAX));
    }
}
