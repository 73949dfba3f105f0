//! Parses the output of debugfs(8), which reads ext2, ext3 and ext4. Each function returns `None` for text that is
//! damaged or incomplete.

use super::{Entry, Inode, InodeKind, Kind, whole_lines};

/// Parses the answer to `stat`.
#[must_use]
pub fn inode(status: &str) -> Option<Inode> {
    let kind = match word_after(status, "Type:")? {
        "regular" => InodeKind::Plain(Kind::File),
        "directory" => InodeKind::Plain(Kind::Directory),
        "symlink" => InodeKind::Link,
        "bad" => return None,
        _ => InodeKind::Plain(Kind::Special),
    };
    let line = whole_lines(status).find(|line| line.trim_start().starts_with("mtime:"))?;
    let (_, modified) = line.split_once("-- ")?;
    Some(Inode {
        number: word_after(status, "Inode:")?.parse().ok()?,
        kind,
        size: word_after(status, "Size:")?.parse().ok()?,
        modified: modified.to_owned(),
    })
}

/// The inode's flags in the answer to `stat`.
#[must_use]
pub fn flags(status: &str) -> Option<u32> {
    u32::from_str_radix(word_after(status, "Flags: 0x")?, 16).ok()
}

/// The target of a link of `size` bytes, if that is short enough to lie in the inode. `stat` prints it last.
#[must_use]
pub fn short_link_target(status: &[u8], size: usize) -> Option<&[u8]> {
    let quoted = status.strip_suffix(b"\"\n")?;
    let (before, target) = quoted.split_at(quoted.len().checked_sub(size)?);
    before.ends_with(b"Fast link dest: \"").then_some(target)
}

/// Parses the answer to `ls -p`. Each entry is `/inode/mode/user/group/name/size/` and a newline, and an empty line
/// ends the list. No name has a slash.
#[must_use]
pub fn entries(listing: &[u8]) -> Option<Vec<Entry>> {
    if !listing.ends_with(b"/\n\n") {
        return None;
    }
    let fields: Vec<&[u8]> = listing.split(|byte| *byte == b'/').skip(1).collect();
    let mut entries = Vec::new();
    for entry in fields.chunks(7) {
        let [inode, _, _, _, name, _, _] = entry else { return None };
        let inode = String::from_utf8_lossy(inode).parse().ok()?;
        // An unused entry has the inode 0.
        if inode != 0 {
            entries.push(Entry { name: name.to_vec(), inode });
        }
    }
    Some(entries)
}

fn word_after<'a>(text: &'a str, label: &str) -> Option<&'a str> {
    let (_, rest) = whole_lines(text).find_map(|line| line.split_once(label))?;
    rest.split_whitespace().next()
}
