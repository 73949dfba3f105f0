//! Reads the file systems other than ext and XFS, with grub-fstest(1), which has GRUB's drivers for many of them. GRUB
//! ignores journals, so most of its answers carry a [`Doubt`].

use std::ffi::{OsStr, OsString};
use std::io::{self, Write};
use std::os::unix::ffi::OsStringExt;
use std::path::PathBuf;
use std::process::Command;

use anyhow::ensure;
use nines_cli::No;

use super::{Doubt, Lookup, Printer};
use crate::output::Kind;
use crate::tool;

const PROGRAM: &str = "grub-fstest";

pub struct Grub {
    /// GRUB calls these `loop0` and so on.
    files: Vec<PathBuf>,
    device: String,
    doubt: Option<Doubt>,
}

impl Grub {
    /// The file system in `file`, which blkid(8) calls `kind`. Btrfs may go on in the guest's `disks`.
    pub fn on_file(file: PathBuf, disks: &[PathBuf], kind: &str) -> Self {
        // FAT has no journal, no unwritten blocks, no links and no compression.
        let doubt = if kind == "vfat" { None } else { Some(Doubt::Unverified) };
        Self { files: [&[file], disks].concat(), device: "loop0".to_owned(), doubt }
    }

    /// The arrays and logical volumes on these disks in which GRUB finds a file system, with their names.
    pub fn assembled(disks: &[PathBuf]) -> anyhow::Result<Vec<(String, Self)>> {
        let on =
            |device: &str| Self { files: disks.to_vec(), device: device.to_owned(), doubt: Some(Doubt::Unverified) };
        let output = on("").with_files(tool::limited(PROGRAM)).arg("ls").output()?;
        let devices = String::from_utf8_lossy(&output.stdout);
        let names = devices.split_whitespace().map(|device| device.trim_matches(['(', ')']));
        let assembled = names.filter(|name| name.starts_with("md") || name.starts_with("lvm/"));
        let readable = assembled.map(on).filter(|grub| grub.look_up(b"/").is_ok());
        Ok(readable.map(|grub| (grub.device.clone(), grub)).collect())
    }

    fn with_files(&self, mut command: Command) -> Command {
        command.arg("-c").arg(self.files.len().to_string()).args(&self.files);
        command
    }

    pub fn look_up<'a>(&'a self, path: &[u8]) -> anyhow::Result<Lookup<'a>> {
        let path = OsString::from_vec([b"(", self.device.as_bytes(), b")", path].concat());
        let output = self.with_files(tool::limited(PROGRAM)).args(["-n", "1", "crc"]).arg(&path).output()?;
        let complaint = tool::complaint(&output).unwrap_or_default();
        let kind = if output.status.success() {
            Kind::File
        } else if complaint.ends_with("not a regular file.") {
            Kind::Directory
        } else if complaint.ends_with("' not found.") || complaint.ends_with("not a directory.") {
            return Ok(Lookup { found: None, doubt: self.doubt, crossing: None });
        } else {
            anyhow::bail!("{complaint}");
        };
        let print: Printer<'a> = Box::new(move |out| match kind {
            Kind::Directory => self.list(&path, out),
            Kind::File | Kind::Special => self.copy(&path, out),
        });
        Ok(Lookup { found: Some((kind, print)), doubt: self.doubt, crossing: None })
    }

    fn list(&self, path: &OsStr, out: &mut dyn Write) -> anyhow::Result<()> {
        let mut command = self.with_files(tool::limited(PROGRAM));
        let (_, output) = tool::stream(command.args(["ls", "--", "-la"]).arg(path), |data| io::copy(data, out))?;
        tool::checked(output)?;
        Ok(())
    }

    fn copy(&self, path: &OsStr, out: &mut dyn Write) -> anyhow::Result<()> {
        let mut command = self.with_files(Command::new(PROGRAM));
        let (copied, output) = tool::stream(command.arg("cat").arg(path), |data| io::copy(data, out))?;
        tool::checked(output)?;
        // GRUB stops without a complaint where a file's blocks end before its size, as after a crash in FAT.
        ensure!(self.has_at_most(path, copied)?, No(format!("its blocks end after {copied} bytes")));
        Ok(())
    }

    /// GRUB refuses to skip more bytes than the file's size.
    fn has_at_most(&self, path: &OsStr, size: u64) -> anyhow::Result<bool> {
        let mut command = self.with_files(tool::limited(PROGRAM));
        let output = command.args(["-s", &(size + 1).to_string(), "-n", "1", "crc"]).arg(path).output()?;
        Ok(tool::complaint(&output).is_some_and(|complaint| complaint.contains("invalid skip value")))
    }
}
