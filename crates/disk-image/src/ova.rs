//! Lists the files in an OVA, which is a tar archive with an OVF and its disks. Nothing is unpacked: qemu-img reads
//! each disk at its offset in the archive.

use std::collections::BTreeMap;
use std::io::{self, Read, Seek, SeekFrom};

use anyhow::{Context, ensure};
use nines_cli::clean;

use crate::format::Refusal;

/// The most bytes of headers and long names, which is enough for hundreds of members.
const HEADERS: u64 = 1 << 20;

/// Lets the library seek anywhere, but read only so much: it keeps a long name in memory, whatever its length.
struct LimitedReader<R>(io::Take<R>);

impl<R: Read> Read for LimitedReader<R> {
    fn read(&mut self, bytes: &mut [u8]) -> io::Result<usize> {
        if self.0.limit() == 0 {
            Err(io::Error::other("the archive has over 1 MiB of headers"))
        } else {
            self.0.read(bytes)
        }
    }
}

impl<R: Seek> Seek for LimitedReader<R> {
    fn seek(&mut self, to: SeekFrom) -> io::Result<u64> {
        self.0.get_mut().seek(to)
    }
}

/// The offset and the length of each plain file in an archive of `length` bytes, by its name.
///
/// # Errors
/// The archive is damaged, or has a name twice.
pub fn members(archive: impl Read + Seek, length: u64) -> anyhow::Result<BTreeMap<String, (u64, u64)>> {
    let mut members = BTreeMap::new();
    for entry in tar::Archive::new(LimitedReader(archive.take(HEADERS))).entries_with_seek()? {
        let entry = entry.context("is damaged or incomplete")?;
        if entry.header().entry_type().is_file() {
            let start = entry.raw_file_position();
            let size = entry.size();
            ensure!(start.saturating_add(size) <= length, Refusal::Incomplete);
            let name = nines_cli::decode(&entry.path_bytes()).trim_start_matches("./").to_owned();
            ensure!(!members.contains_key(&name), "contains the file {:.200} twice", clean(&name));
            members.insert(name, (start, size));
        }
    }
    Ok(members)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn archive(names: &[&str]) -> Vec<u8> {
        let mut builder = tar::Builder::new(Vec::new());
        for name in names {
            let mut header = tar::Header::new_gnu();
            header.set_size(700);
            builder.append_data(&mut header, name, &[7; 700][..]).unwrap();
        }
        builder.into_inner().unwrap()
    }

    fn read(bytes: &[u8]) -> anyhow::Result<BTreeMap<String, (u64, u64)>> {
        members(io::Cursor::new(bytes), bytes.len() as u64)
    }

    #[test]
    fn an_archive_that_is_cut_at_any_length_has_only_whole_members() {
        let whole = archive(&["a.ovf", "./b"]);
        for end in 0..whole.len() {
            let second = read(&whole[..end]).ok().and_then(|mut members| members.remove("b"));
            assert!(second.is_none() || end >= 2748, "{end}");
        }
        assert_eq!(read(&whole).unwrap()["b"], (2048, 700));
    }

    #[test]
    fn a_second_member_of_a_name_and_an_endless_name_are_refused() {
        assert!(read(&archive(&["a", "a"])).is_err() && read(&archive(&[&"a".repeat(2 << 20)])).is_err());
    }
}
