//! Describes the parts of a damaged backup that `domu-restore --salvage` could not read. The lines tell the user which
//! bytes of the restored volumes may be wrong.

use std::collections::BTreeSet;

use backup_store::contents::Saved;
use backup_store::offset_of;
use backup_store::remains::Gap;

/// The line for damage in the backup's own index.
pub fn text_of(gap: Gap) -> &'static str {
    match gap {
        Gap::Hashes => "a part of its list of hashes: lost, which costs no data",
        Gap::Table => "its domain file and the names of its volumes: lost",
    }
}

/// The damage in one volume of a backup.
#[derive(Debug)]
pub enum Lost {
    /// The numbers of the pieces that are lost.
    Pieces(BTreeSet<usize>),
    /// A stream has one checksum for the volume, which is wrong or missing. It had the bytes up to `reached`.
    Stream { reached: u64 },
}

impl Lost {
    /// A line for each range of bytes.
    pub fn lines(&self, saved: &Saved) -> Vec<String> {
        let ranges = match self {
            Self::Stream { reached } => vec![(0..*reached, "unverified"), (*reached..saved.bytes, "lost")],
            Self::Pieces(numbers) => {
                let range = |run: &[usize]| offset_of(run[0])..offset_of(run[0] + run.len()).min(saved.bytes);
                let numbers: Vec<_> = numbers.iter().copied().collect();
                numbers.chunk_by(|one, next| one + 1 == *next).map(|run| (range(run), "lost")).collect()
            }
        };
        let name = saved.source_volume();
        let ranges = ranges.into_iter().filter(|(range, _)| !range.is_empty());
        ranges.map(|(it, what)| format!("{name}: offset {}, length {}: {what}", it.start, it.end - it.start)).collect()
    }
}

#[test]
fn neighbours_are_one_range_that_ends_with_the_volume() {
    let saved = Saved { copies: vec!["g/a".parse().unwrap()], bytes: (3 << 20) + 512, ..Saved::default() };
    assert_eq!(
        Lost::Pieces([0, 2, 3].into()).lines(&saved),
        ["g/a: offset 0, length 1048576: lost", "g/a: offset 2097152, length 1049088: lost"]
    );
    assert_eq!(Lost::Stream { reached: saved.bytes }.lines(&saved), ["g/a: offset 0, length 3146240: unverified"]);
}
