//! Parses the output of the tools that read a guest's disks: debugfs, partx and those for XFS. The guest decides the
//! names and the numbers in that text, so none of them is trusted.
//!
//! `tests/golden/guest-files` has a sample of each.

pub mod debugfs;
pub mod partx;
#[cfg(test)]
mod tests;
pub mod xfs;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Kind {
    File,
    Directory,
    /// A device, a pipe or a socket.
    Special,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum InodeKind {
    Link,
    Plain(Kind),
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Inode {
    pub number: u64,
    pub kind: InodeKind,
    pub size: u64,
    /// When its data was last changed, as ctime(3) prints that.
    pub modified: String,
}

/// A name in a directory.
#[derive(Debug, PartialEq, Eq)]
pub struct Entry {
    pub name: Vec<u8>,
    pub inode: u64,
}

/// Turns `Sat Jan  9 22:40:18 2027` into `20270109224018`.
#[must_use]
pub fn compact_time(time: &str) -> Option<String> {
    const MONTHS: [&str; 12] = ["Jan", "Feb", "Mar", "Apr", "May", "Jun", "Jul", "Aug", "Sep", "Oct", "Nov", "Dec"];
    let [_, month, day, clock, year] = time.split_whitespace().collect::<Vec<_>>()[..] else { return None };
    let month = MONTHS.iter().position(|name| *name == month)? + 1;
    Some(format!("{year}{month:02}{day:0>2}{}", clock.replace(':', "")))
}

/// The lines that have their newline. A last line without one may have lost the end of a number.
fn whole_lines(text: &str) -> impl Iterator<Item = &str> {
    text.split_inclusive('\n').filter_map(|line| line.strip_suffix('\n'))
}
