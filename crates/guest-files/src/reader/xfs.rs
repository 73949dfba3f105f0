//! Reads XFS with xfs_db(8).
//!
//! No tool replays the log of XFS. But each change of a file's blocks or of a directory's names also logs the inode,
//! and stays in the log until it is written in place. So an inode that the log does not name is current on the disk.

use std::collections::HashSet;
use std::io::{self, Read, Write};
use std::os::unix::ffi::OsStrExt;
use std::path::Path;
use std::str::FromStr;

use anyhow::{Context, ensure};
use md_format::Medium;

use super::Kind;
use super::tree::{Entry, Inode, InodeKind, Tree};
use crate::device::Device;
use crate::tool;

const COPY_BYTES: u64 = 1 << 20;

pub struct Xfs<'a> {
    file: &'a Path,
    device: &'a Device,
    root: u64,
    block_size: u64,
    blocks_per_group: u64,
    logged: HashSet<u64>,
}

/// A run of a file's blocks. All numbers are bytes.
struct Extent {
    offset: u64,
    length: u64,
    on_device: u64,
    /// It is preallocated, and reads as zeros.
    is_unwritten: bool,
}

impl<'a> Xfs<'a> {
    pub fn open(file: &'a Path, device: &'a Device) -> anyhow::Result<Self> {
        let logged = logged_inodes(file)?;
        let superblock = ask_text(file, "sb 0\nprint rootino blocksize agblocks\n")?;
        Ok(Self {
            file,
            device,
            root: field(&superblock, "rootino")?,
            block_size: field(&superblock, "blocksize")?,
            blocks_per_group: field(&superblock, "agblocks")?,
            logged,
        })
    }

    fn extents(&self, inode: &Inode) -> anyhow::Result<Vec<Extent>> {
        let text =
            ask_text(self.file, &format!("inode {}\nprint core.nextents core.realtime\nbmap -d\n", inode.number))?;
        ensure!(field::<u8>(&text, "core.realtime")? == 0, "the file is on a realtime device");
        let extents: Vec<Extent> = text.lines().filter_map(|line| self.parse_extent(line)).collect();
        ensure!(extents.len() == field::<usize>(&text, "core.nextents")?, "the list of the file's blocks is damaged");
        Ok(extents)
    }

    /// Parses `data offset 3 startblock 27 (0/27) count 1 flag 0`. In parentheses are the group, and the block in it.
    fn parse_extent(&self, line: &str) -> Option<Extent> {
        let words: Vec<&str> = line.split([' ', '(', '/', ')']).filter(|word| !word.is_empty()).collect();
        let ["data", "offset", offset, "startblock", _, group, block, "count", count, "flag", flag] = words[..] else {
            return None;
        };
        let number = |word: &str| word.parse::<u64>().ok();
        let block = number(group)?.checked_mul(self.blocks_per_group)?.checked_add(number(block)?)?;
        Some(Extent {
            offset: number(offset)?.checked_mul(self.block_size)?,
            length: number(count)?.checked_mul(self.block_size)?,
            on_device: block.checked_mul(self.block_size)?,
            is_unwritten: flag != "0",
        })
    }
}

/// The inodes in the transactions that the kernel would replay.
fn logged_inodes(file: &Path) -> anyhow::Result<HashSet<u64>> {
    let mut command = tool::limited("xfs_logprint");
    command.args(["-t"]).arg(file);
    // The text of a large log would not fit into memory.
    let (inodes, output) = tool::stream(&mut command, |text| {
        let mut inodes = HashSet::new();
        for line in io::BufRead::split(io::BufReader::new(text), b'\n') {
            let line = line?;
            let line = String::from_utf8_lossy(&line);
            if line.trim_start().starts_with("INODE:") {
                let number = line.split_whitespace().find_map(|word| word.strip_prefix("ino:0x"));
                let number = number.and_then(|number| u64::from_str_radix(number, 16).ok());
                inodes.insert(number.ok_or_else(|| io::Error::other(format!("xfs_logprint has printed: {line}")))?);
            }
        }
        Ok(inodes)
    })?;
    ensure!(output.status.code() != Some(tool::NOT_INSTALLED), "XFS needs its tools: apt-get install xfsprogs");
    tool::checked(output).context("its log cannot be read")?;
    Ok(inodes)
}

/// Runs these commands of xfs_db. From a file it reads them without a prompt.
fn ask(file: &Path, script: &str) -> anyhow::Result<Vec<u8>> {
    let mut command = tool::limited("xfs_db");
    command.args(["-r", "-f", "-c", "source /dev/stdin"]).arg(file);
    tool::checked(tool::run_script(&mut command, script)?)
}

fn ask_text(file: &Path, script: &str) -> anyhow::Result<String> {
    Ok(String::from_utf8_lossy(&ask(file, script)?).into_owned())
}

/// The value in the line `name = value`.
fn field<T: FromStr>(text: &str, name: &str) -> anyhow::Result<T> {
    let value = text.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(" = "));
    value.and_then(|value| value.parse().ok()).with_context(|| format!("xfs_db shows no {name}"))
}

/// Parses one entry of `ls`, and returns the text after it. An entry has a position, an inode, a type, a hash, the
/// length of the name, the name and a verdict.
fn parse_entry(mut text: &[u8]) -> Option<(Entry, &[u8])> {
    let mut words = Vec::new();
    for _ in 0..5 {
        let trimmed = text.trim_ascii_start();
        let end = trimmed.iter().position(|byte| *byte == b' ')?;
        words.push(std::str::from_utf8(&trimmed[..end]).ok()?);
        text = &trimmed[end + 1..];
    }
    let (name, rest) = text.split_at_checked(words[4].parse().ok()?)?;
    Some((Entry { name: name.to_vec(), inode: words[1].parse().ok()? }, rest.strip_prefix(b" (good)\n")?))
}

impl Tree for Xfs<'_> {
    fn root(&self) -> anyhow::Result<Inode> {
        Ok(self.inodes(&[self.root])?.remove(0))
    }

    fn child(&self, directory: &Inode, path: &Path) -> anyhow::Result<Option<Inode>> {
        let name = path.file_name().unwrap_or_default().as_bytes();
        match self.entries(directory)?.iter().find(|entry| entry.name == name) {
            Some(entry) => Ok(self.inodes(&[entry.inode])?.pop()),
            None => Ok(None),
        }
    }

    fn entries(&self, directory: &Inode) -> anyhow::Result<Vec<Entry>> {
        let listing = ask(self.file, &format!("inode {}\nls\n", directory.number))?;
        let mut text = &listing[..];
        let mut entries = Vec::new();
        while !text.is_empty() {
            let (entry, rest) = parse_entry(text).context("a directory is damaged")?;
            entries.push(entry);
            text = rest;
        }
        // Each has `.` and `..`.
        ensure!(entries.len() >= 2, "a directory is damaged");
        Ok(entries)
    }

    fn inodes(&self, numbers: &[u64]) -> anyhow::Result<Vec<Inode>> {
        let request = |number: &u64| format!("inode {number}\nprint core.mode core.size core.mtime.sec\n");
        let text = ask_text(self.file, &numbers.iter().map(request).collect::<String>())?;
        let lines: Vec<&str> = text.lines().collect();
        ensure!(lines.len() == 3 * numbers.len(), "an inode is damaged");
        let inode = |(number, lines): (&u64, &[&str])| {
            let kind = match u32::from_str_radix(&field::<String>(lines[0], "core.mode")?, 8)? & 0o170_000 {
                0o100_000 => InodeKind::Plain(Kind::File),
                0o040_000 => InodeKind::Plain(Kind::Directory),
                0o120_000 => InodeKind::Link,
                _ => InodeKind::Plain(Kind::Special),
            };
            let size = field(lines[1], "core.size")?;
            Ok(Inode { number: *number, kind, size, modified: field(lines[2], "core.mtime.sec")? })
        };
        numbers.iter().zip(lines.chunks(3)).map(inode).collect()
    }

    fn link_target(&self, link: &Inode) -> anyhow::Result<Vec<u8>> {
        let number = link.number;
        let text = ask_text(self.file, &format!("inode {number}\nprint core.version\nconvert ino {number} fsbyte\n"))?;
        // Version 3 has checksums. Its inodes begin with 176 bytes, not 100, and its links' extents with a header.
        let (core, header) = if field::<u8>(&text, "core.version")? >= 3 { (176, 56) } else { (100, 0) };
        let extents = self.extents(link)?;
        let mut target = Vec::new();
        if extents.is_empty() {
            let place = text.split(['(', ')']).nth(1).and_then(|place| place.parse::<u64>().ok());
            target = self.device.read(place.context("xfs_db cannot find a link")?.saturating_add(core), link.size)?;
        }
        for extent in extents {
            let length = extent.length.saturating_sub(header).min(link.size - target.len() as u64);
            target.extend(self.device.read(extent.on_device.saturating_add(header), length)?);
        }
        ensure!(target.len() as u64 == link.size, "a link is damaged");
        Ok(target)
    }

    fn copy(&self, file: &Inode, out: &mut dyn Write) -> anyhow::Result<()> {
        let mut done = 0;
        // A file that grows has blocks beyond its end.
        for extent in self.extents(file)?.iter().filter(|extent| !extent.is_unwritten && extent.offset < file.size) {
            let hole = extent.offset.checked_sub(done).context("the file's blocks overlap")?;
            io::copy(&mut io::repeat(0).take(hole), out)?;
            done = extent.offset;
            let end = extent.offset.saturating_add(extent.length).min(file.size);
            while done < end {
                let mut bytes = vec![0; usize::try_from(COPY_BYTES.min(end - done))?];
                self.device.read_exact(extent.on_device.saturating_add(done - extent.offset), &mut bytes)?;
                out.write_all(&bytes)?;
                done += bytes.len() as u64;
            }
        }
        io::copy(&mut io::repeat(0).take(file.size - done), out)?;
        Ok(())
    }

    fn is_logged(&self, number: u64) -> bool {
        self.logged.contains(&number)
    }
}
