//! Reads ext2, ext3 and ext4 with debugfs(8), after e2fsck(8) has replayed the journal.

use std::ffi::OsString;
use std::io::{self, Read, Write};
use std::os::unix::ffi::{OsStrExt, OsStringExt};
use std::path::Path;
use std::process::{Command, Output};

use anyhow::{Context, ensure};

use super::Kind;
use super::tree::{Entry, Inode, InodeKind, Tree};
use crate::tool;

const ROOT: u64 = 2;
/// Flags of an inode.
const ENCRYPTED: u32 = 0x800;
const INLINE_DATA: u32 = 0x1000_0000;
const IGNORES_CASE: u32 = 0x4000_0000;

pub struct Ext<'a> {
    file: &'a Path,
}

impl<'a> Ext<'a> {
    pub fn open(file: &'a Path) -> anyhow::Result<Self> {
        // A running guest had its latest changes only in the journal. The status 1 says that there were some.
        let output = tool::limited("e2fsck").args(["-p", "-E", "journal_only"]).arg(file).output()?;
        let cause = tool::complaint(&output).unwrap_or_else(|| output.status.to_string());
        ensure!(matches!(output.status.code(), Some(0 | 1)), "its journal cannot be replayed: {cause}");
        Ok(Self { file })
    }

    /// `-c` skips the bitmaps, which are large and not needed.
    fn ask(&self, request: impl Into<OsString>) -> io::Result<Output> {
        tool::limited("debugfs").args(["-c", "-R"]).arg(request.into()).arg(self.file).output()
    }

    fn status(&self, number: u64) -> anyhow::Result<Vec<u8>> {
        tool::checked(self.ask(format!("stat <{number}>"))?)
    }

    /// Fails for an encrypted inode, whose names or bytes only the guest can read.
    fn flags(&self, inode: &Inode) -> anyhow::Result<u32> {
        let status = self.status(inode.number)?;
        let status = String::from_utf8_lossy(&status);
        let flags = word_after(&status, "Flags: 0x").and_then(|flags| u32::from_str_radix(flags, 16).ok());
        let flags = flags.context("debugfs shows no flags")?;
        ensure!(flags & ENCRYPTED == 0, "the guest has encrypted this path");
        Ok(flags)
    }
}

fn word_after<'a>(text: &'a str, label: &str) -> Option<&'a str> {
    text.split_once(label)?.1.split_whitespace().next()
}

/// Parses the answer to `stat`.
fn parse_inode(status: &str) -> Option<Inode> {
    let kind = match word_after(status, "Type:")? {
        "regular" => InodeKind::Plain(Kind::File),
        "directory" => InodeKind::Plain(Kind::Directory),
        "symlink" => InodeKind::Link,
        "bad" => return None,
        _ => InodeKind::Plain(Kind::Special),
    };
    let modified = status.lines().find(|line| line.trim_start().starts_with("mtime:"))?.split_once("-- ")?.1;
    Some(Inode {
        number: word_after(status, "Inode:")?.parse().ok()?,
        kind,
        size: word_after(status, "Size:")?.parse().ok()?,
        modified: modified.to_owned(),
    })
}

impl Tree for Ext<'_> {
    fn root(&self) -> anyhow::Result<Inode> {
        parse_inode(&String::from_utf8_lossy(&self.status(ROOT)?)).context("its root directory is damaged")
    }

    fn child(&self, directory: &Inode, path: &Path) -> anyhow::Result<Option<Inode>> {
        // Within quotes, debugfs takes two quotes for one.
        let parts: Vec<&[u8]> = path.as_os_str().as_bytes().split(|byte| *byte == b'"').collect();
        let request = [b"stat \"", &parts.join(&b"\"\""[..])[..], b"\""].concat();
        let output = self.ask(OsString::from_vec(request))?;
        if tool::complaint(&output).is_some_and(|text| text.ends_with("File not found by ext2_lookup")) {
            let ignores_case = self.flags(directory)? & IGNORES_CASE != 0;
            ensure!(!ignores_case, "a directory on the path ignores case: spell the name as its list does");
            return Ok(None);
        }
        let inode = parse_inode(&String::from_utf8_lossy(&tool::checked(output)?));
        inode.map(Some).with_context(|| format!("the inode of {} is damaged", path.display()))
    }

    fn entries(&self, directory: &Inode) -> anyhow::Result<Vec<Entry>> {
        self.flags(directory)?;
        // Each entry is `/inode/mode/user/group/name/size/` and a newline. No name has a slash.
        let listing = tool::checked(self.ask(format!("ls -p -r <{}>", directory.number))?)?;
        let fields: Vec<&[u8]> = listing.split(|byte| *byte == b'/').skip(1).collect();
        let mut entries = Vec::new();
        for entry in fields.chunks(7) {
            let [inode, _, _, _, name, _, _] = entry else { anyhow::bail!("the directory is damaged") };
            let inode = String::from_utf8_lossy(inode).parse().context("the directory is damaged")?;
            // An unused entry has the inode 0.
            if inode != 0 {
                entries.push(Entry { name: name.to_vec(), inode });
            }
        }
        Ok(entries)
    }

    fn inodes(&self, numbers: &[u64]) -> anyhow::Result<Vec<Inode>> {
        let script: String = numbers.iter().map(|number| format!("stat <{number}>\n")).collect();
        let output = tool::run_script(tool::limited("debugfs").args(["-c", "-f", "-"]).arg(self.file), &script)?;
        let text = String::from_utf8_lossy(&tool::checked(output)?).into_owned();
        let inodes: Vec<Inode> = text.split("debugfs: stat <").filter_map(parse_inode).collect();
        let is_complete = inodes.iter().map(|inode| &inode.number).eq(numbers);
        ensure!(is_complete, "an inode of the directory is damaged");
        Ok(inodes)
    }

    fn link_target(&self, link: &Inode) -> anyhow::Result<Vec<u8>> {
        // A short target is in the inode, and `stat` prints it last.
        let status = self.status(link.number)?;
        let quoted = status.strip_suffix(b"\"\n").unwrap_or_default();
        let (before, target) = quoted.split_at(quoted.len().saturating_sub(usize::try_from(link.size)?));
        if before.ends_with(b"Fast link dest: \"") {
            return Ok(target.to_vec());
        }
        let mut target = Vec::new();
        self.copy(link, &mut target)?;
        Ok(target)
    }

    fn copy(&self, file: &Inode, out: &mut dyn Write) -> anyhow::Result<()> {
        let is_inline = self.flags(file)? & INLINE_DATA != 0;
        let mut command = Command::new("debugfs");
        command.args(["-c", "-R", &format!("cat <{}>", file.number)]).arg(self.file);
        // Of data in the inode, debugfs prints as much as has room there, whatever the size of the file.
        let (copied, output) = tool::stream(&mut command, |data| {
            let copied = io::copy(&mut data.take(file.size), out)?;
            io::copy(data, &mut io::sink())?;
            Ok(copied)
        })?;
        tool::checked(output)?;
        ensure!(copied == file.size || is_inline, "debugfs has read only {copied} of {} bytes", file.size);
        io::copy(&mut io::repeat(0).take(file.size - copied), out)?;
        Ok(())
    }

    fn is_logged(&self, _: u64) -> bool {
        false
    }
}
