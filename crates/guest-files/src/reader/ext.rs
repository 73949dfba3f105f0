//! Reads ext2, ext3 and ext4 with debugfs(8), after e2fsck(8) has replayed the journal.

use std::ffi::OsString;
use std::io::{self, Read, Write};
use std::os::unix::ffi::{OsStrExt, OsStringExt};
use std::path::Path;
use std::process::{Command, Output};

use anyhow::{Context, ensure};

use super::tree::Tree;
use crate::output::{Entry, Inode, debugfs};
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
        let flags = debugfs::flags(&String::from_utf8_lossy(&status)).context("debugfs shows no flags")?;
        ensure!(flags & ENCRYPTED == 0, "the guest has encrypted this path");
        Ok(flags)
    }
}

impl Tree for Ext<'_> {
    fn root(&self) -> anyhow::Result<Inode> {
        debugfs::inode(&String::from_utf8_lossy(&self.status(ROOT)?)).context("its root directory is damaged")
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
        let inode = debugfs::inode(&String::from_utf8_lossy(&tool::checked(output)?));
        inode.map(Some).with_context(|| format!("the inode of {} is damaged", path.display()))
    }

    fn entries(&self, directory: &Inode) -> anyhow::Result<Vec<Entry>> {
        self.flags(directory)?;
        let listing = tool::checked(self.ask(format!("ls -p -r <{}>", directory.number))?)?;
        debugfs::entries(&listing).context("the directory is damaged")
    }

    fn inodes(&self, numbers: &[u64]) -> anyhow::Result<Vec<Inode>> {
        let script: String = numbers.iter().map(|number| format!("stat <{number}>\n")).collect();
        let output = tool::run_script(tool::limited("debugfs").args(["-c", "-f", "-"]).arg(self.file), &script)?;
        let text = String::from_utf8_lossy(&tool::checked(output)?).into_owned();
        let inodes: Vec<Inode> = text.split("debugfs: stat <").filter_map(debugfs::inode).collect();
        let is_complete = inodes.iter().map(|inode| &inode.number).eq(numbers);
        ensure!(is_complete, "an inode of the directory is damaged");
        Ok(inodes)
    }

    fn link_target(&self, link: &Inode) -> anyhow::Result<Vec<u8>> {
        let status = self.status(link.number)?;
        if let Some(target) = debugfs::short_link_target(&status, usize::try_from(link.size)?) {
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
