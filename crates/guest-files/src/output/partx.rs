//! Parses the output of partx(8), which lists the partitions of a guest's disk.

use super::whole_lines;

/// The options that print the columns which [`partitions`] expects.
pub const OPTIONS: [&str; 4] = ["-g", "-r", "-o", "NR,START,SECTORS,TYPE,SCHEME"];
const SECTOR: u64 = 512;

#[derive(Debug, PartialEq, Eq)]
pub struct Partition {
    /// As GRUB calls it, such as `msdos5` or `gpt2`.
    pub name: String,
    /// In bytes, like the length.
    pub start: u64,
    pub length: u64,
}

/// Leaves out extended partitions, which only hold others.
#[must_use]
pub fn partitions(text: &str) -> Vec<Partition> {
    whole_lines(text).filter_map(partition).collect()
}

fn partition(line: &str) -> Option<Partition> {
    let [number, start, sectors, kind, scheme] = line.split(' ').collect::<Vec<_>>()[..] else { return None };
    let is_extended = matches!(kind, "0x5" | "0xf" | "0x85");
    if is_extended {
        return None;
    }
    let scheme = if scheme == "dos" { "msdos" } else { scheme };
    Some(Partition { name: format!("{scheme}{number}"), start: bytes(start)?, length: bytes(sectors)? })
}

fn bytes(sectors: &str) -> Option<u64> {
    sectors.parse::<u64>().ok()?.checked_mul(SECTOR)
}
