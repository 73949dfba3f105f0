//! Parses the output of xfs_db(8) and xfs_logprint(8), with which a guest's XFS is read.

use std::collections::HashSet;
use std::io::{self, BufRead};
use std::str::FromStr;

use anyhow::{Context, ensure};

use super::{Entry, Inode, InodeKind, Kind, whole_lines};

/// The numbers of the superblock that turn a block's address into a place on the device.
#[derive(Debug, Clone, Copy)]
pub struct Geometry {
    pub block_size: u64,
    pub blocks_per_group: u64,
}

/// A run of a file's blocks. All numbers are bytes.
#[derive(Debug, PartialEq, Eq)]
pub struct Extent {
    pub offset: u64,
    pub length: u64,
    pub on_device: u64,
    /// It is preallocated, and reads as zeros.
    pub is_unwritten: bool,
}

/// The value in the line `name = value`.
///
/// # Errors
/// There is no such line, or its value is no `T`.
pub fn field<T: FromStr>(text: &str, name: &str) -> anyhow::Result<T> {
    let value = whole_lines(text).find_map(|line| line.strip_prefix(name)?.strip_prefix(" = "));
    value.and_then(|value| value.parse().ok()).with_context(|| format!("xfs_db shows no {name}"))
}

/// Parses the answer to `print core.mode core.size core.mtime.sec`.
///
/// # Errors
/// A field is missing.
pub fn inode(number: u64, text: &str) -> anyhow::Result<Inode> {
    let mode = u32::from_str_radix(&field::<String>(text, "core.mode")?, 8)?;
    let kind = match mode & 0o170_000 {
        0o100_000 => InodeKind::Plain(Kind::File),
        0o040_000 => InodeKind::Plain(Kind::Directory),
        0o120_000 => InodeKind::Link,
        _ => InodeKind::Plain(Kind::Special),
    };
    Ok(Inode { number, kind, size: field(text, "core.size")?, modified: field(text, "core.mtime.sec")? })
}

/// Parses the answers to `print core.nextents core.realtime` and `bmap -d`.
///
/// # Errors
/// The list is incomplete, or its blocks are on another device.
pub fn extents(text: &str, geometry: Geometry) -> anyhow::Result<Vec<Extent>> {
    ensure!(field::<u8>(text, "core.realtime")? == 0, "the file is on a realtime device");
    let extents: Vec<Extent> = whole_lines(text).filter_map(|line| extent(line, geometry)).collect();
    ensure!(extents.len() == field::<usize>(text, "core.nextents")?, "the list of the file's blocks is damaged");
    Ok(extents)
}

/// Parses `data offset 3 startblock 27 (0/27) count 1 flag 0`. In parentheses are the group, and the block in it.
fn extent(line: &str, geometry: Geometry) -> Option<Extent> {
    let words: Vec<&str> = line.split([' ', '(', '/', ')']).filter(|word| !word.is_empty()).collect();
    let ["data", "offset", offset, "startblock", _, group, block, "count", count, "flag", flag] = words[..] else {
        return None;
    };
    let number = |word: &str| word.parse::<u64>().ok();
    let block = number(group)?.checked_mul(geometry.blocks_per_group)?.checked_add(number(block)?)?;
    Some(Extent {
        offset: number(offset)?.checked_mul(geometry.block_size)?,
        length: number(count)?.checked_mul(geometry.block_size)?,
        on_device: block.checked_mul(geometry.block_size)?,
        is_unwritten: flag != "0",
    })
}

/// Parses the answer to `ls`. It has no end mark, so only the exit status shows that it is complete.
#[must_use]
pub fn entries(mut listing: &[u8]) -> Option<Vec<Entry>> {
    let mut entries = Vec::new();
    while !listing.is_empty() {
        let (entry, rest) = first_entry(listing)?;
        entries.push(entry);
        listing = rest;
    }
    let has_dot_and_dot_dot = entries.len() >= 2;
    has_dot_and_dot_dot.then_some(entries)
}

/// Also returns the text after the entry. An entry has a position, an inode, a type, a hash, the length of the name,
/// the name and a verdict.
fn first_entry(mut text: &[u8]) -> Option<(Entry, &[u8])> {
    let mut words = [""; 5];
    for word in &mut words {
        let trimmed = text.trim_ascii_start();
        let end = trimmed.iter().position(|byte| *byte == b' ')?;
        *word = std::str::from_utf8(&trimmed[..end]).ok()?;
        text = &trimmed[end + 1..];
    }
    let [_, inode, _, _, name_length] = words;
    let (name, rest) = text.split_at_checked(name_length.parse().ok()?)?;
    let rest = rest.strip_prefix(b" (good)\n")?;
    Some((Entry { name: name.to_vec(), inode: inode.parse().ok()? }, rest))
}

/// The inodes in the transactions that `xfs_logprint -t` prints. The text of a large log would not fit into memory.
///
/// # Errors
/// A read has failed, or a line about an inode lacks its number.
pub fn logged_inodes(text: impl BufRead) -> io::Result<HashSet<u64>> {
    let mut inodes = HashSet::new();
    for line in text.split(b'\n') {
        let line = line?;
        let line = String::from_utf8_lossy(&line);
        if line.trim_start().starts_with("INODE:") {
            let unknown = || io::Error::other(format!("xfs_logprint has printed: {line}"));
            inodes.insert(logged_inode(&line).ok_or_else(unknown)?);
        }
    }
    Ok(inodes)
}

/// Parses `INODE: #regs:3   ino:0x80  flags:0x3   dsize:26`.
fn logged_inode(line: &str) -> Option<u64> {
    let (_, rest) = line.split_once(" ino:0x")?;
    let (digits, _) = rest.split_once(' ')?;
    u64::from_str_radix(digits, 16).ok()
}
