//! The descriptor of a vmdk: a text that lists the files with the disk's data ("Virtual Disk Format 5.0").
//!
//! qemu-img would open any path in it, and skip the lines that it does not know. So it only gets descriptors of ours.

use anyhow::{Context, ensure};
use nines_cli::clean;

use crate::format::Refusal;

/// A sparse file's own descriptor follows its header, and has at most 20 sectors.
pub const HEAD: u64 = 21 * 512;
/// VMware splits a disk of 2 TiB into 1,025 files, and larger disks into fewer.
const MOST_EXTENTS: usize = 4096;

/// One file of a vmdk, which has a consecutive part of the disk.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Extent {
    pub file: String,
    pub sectors: u64,
    /// The sector at which the data begins in a plain file. `None`: the file is sparse, with a header of its own.
    pub start: Option<u64>,
}

/// Whether the disk holds only the changes to another one. VirtualBox says so in its own key, which qemu-img does not know.
#[must_use]
pub fn is_delta(descriptor: &str) -> bool {
    value(descriptor, "parentCID").is_some_and(|id| !id.eq_ignore_ascii_case("ffffffff"))
        || value(descriptor, "ddb.uuid.parent").is_some_and(|id| id.contains(|digit| !matches!(digit, '0' | '-')))
}

/// The value of the line `key = value` in a descriptor.
#[must_use]
pub fn value<'a>(descriptor: &'a str, key: &str) -> Option<&'a str> {
    let mut settings = descriptor.split(['\n', '\0']).filter_map(|line| line.split_once('='));
    let (_, value) = settings.find(|(name, _)| name.trim().eq_ignore_ascii_case(key))?;
    Some(value.trim().trim_matches('"'))
}

/// # Errors
/// The descriptor is not that of a whole disk in files.
pub fn parse(text: &str) -> anyhow::Result<Vec<Extent>> {
    ensure!(!is_delta(text), Refusal::Snapshot);
    let mut extents = Vec::new();
    for line in text.lines().map(str::trim) {
        let lower = line.to_ascii_lowercase();
        match lower.split([' ', '\t', '=']).next().unwrap_or_default() {
            "encryption.keysafe" | "keysafe" => return Err(Refusal::Encrypted.into()),
            "rw" | "rdonly" | "noaccess" => {
                extents.push(extent(line).with_context(|| {
                    format!("has an extent that is neither a flat nor a sparse file: {:.200}", clean(line))
                })?);
            }
            _ => {}
        }
    }
    // The disk's database follows the extents.
    ensure!(!extents.is_empty() && text.to_ascii_lowercase().contains("\nddb."), Refusal::Incomplete);
    ensure!(extents.len() <= MOST_EXTENTS, "has more than {MOST_EXTENTS} extents");
    Ok(extents)
}

fn extent(line: &str) -> Option<Extent> {
    let [before, file, after] = line.split('"').collect::<Vec<_>>()[..] else { return None };
    let [_, sectors, kind] = before.split_whitespace().collect::<Vec<_>>()[..] else { return None };
    let number = |text: &str| text.parse::<u64>().ok().filter(|sectors| *sectors < 1 << 40);
    let start = match (kind.to_ascii_uppercase().as_str(), after.trim()) {
        ("SPARSE", "") => None,
        ("FLAT" | "VMFS", "") => Some(0),
        ("FLAT" | "VMFS", start) => Some(number(start)?),
        _ => return None,
    };
    Some(Extent { file: file.into(), sectors: number(sectors)?, start })
}

/// Writes a descriptor of our own for these extents.
#[must_use]
pub fn print(extents: &[Extent]) -> String {
    let lines = extents.iter().map(|Extent { file, sectors, start }| match start {
        Some(start) => format!("RW {sectors} FLAT \"{file}\" {start}\n"),
        None => format!("RW {sectors} SPARSE \"{file}\"\n"),
    });
    let head = "# Disk DescriptorFile\nversion=1\nCID=1\nparentCID=ffffffff\ncreateType=\"twoGbMaxExtentSparse\"\n";
    format!("{head}{}ddb.adapterType = \"ide\"\n", lines.collect::<String>())
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    const SPLIT: &str = include_str!("../../../tests/golden/domu/split.vmdk");

    #[test]
    fn a_descriptor_that_is_cut_at_any_length_is_refused_or_has_all_extents() {
        let whole = parse(SPLIT).unwrap();
        assert_eq!(whole[1..], [Extent { file: "split-f002.vmdk".into(), sectors: 1 << 21, start: Some(0) }]);
        assert!((0..SPLIT.len()).filter_map(|end| parse(&SPLIT[..end]).ok()).all(|extents| extents == whole));
        assert_eq!(parse(&SPLIT.to_lowercase().replace('\n', "\r\n")).unwrap(), whole);
        assert!(parse(&SPLIT.replace("FLAT", "VMFSRDM")).is_err());
    }

    proptest! {
        #[test]
        fn an_extent_is_read_as_it_was_written(file in "[a-zä =#]+", sectors in 0..1u64 << 40, start: Option<u32>) {
            let extents = [Extent { file, sectors, start: start.map(u64::from) }];
            prop_assert_eq!(parse(&print(&extents)).unwrap(), extents);
        }
    }
}
