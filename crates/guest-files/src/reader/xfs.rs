//! Reads XFS with xfs_db(8).
//!
//! No tool replays the log of XFS. But each change of a file's blocks or of a directory's names also logs the inode,
//! and stays in the log until it is written in place. So an inode that the log does not name is current on the disk.

use std::collections::HashSet;
use std::io::{self, Read, Write};
use std::os::unix::ffi::OsStrExt;
use std::path::Path;

use anyhow::{Context, ensure};
use md_format::Medium;

use super::tree::Tree;
use crate::device::Device;
use crate::output::xfs::{self, Extent, Geometry, field};
use crate::output::{Entry, Inode};
use crate::tool;

const COPY_BYTES: u64 = 1 << 20;

pub struct Xfs<'a> {
    file: &'a Path,
    device: &'a Device,
    root: u64,
    geometry: Geometry,
    logged: HashSet<u64>,
}

impl<'a> Xfs<'a> {
    pub fn open(file: &'a Path, device: &'a Device) -> anyhow::Result<Self> {
        let logged = logged_inodes(file)?;
        let superblock = ask_text(file, "sb 0\nprint rootino blocksize agblocks\n")?;
        Ok(Self {
            file,
            device,
            root: field(&superblock, "rootino")?,
            geometry: Geometry {
                block_size: field(&superblock, "blocksize")?,
                blocks_per_group: field(&superblock, "agblocks")?,
            },
            logged,
        })
    }

    fn extents(&self, inode: &Inode) -> anyhow::Result<Vec<Extent>> {
        let text =
            ask_text(self.file, &format!("inode {}\nprint core.nextents core.realtime\nbmap -d\n", inode.number))?;
        xfs::extents(&text, self.geometry)
    }
}

/// The inodes in the transactions that the kernel would replay.
fn logged_inodes(file: &Path) -> anyhow::Result<HashSet<u64>> {
    let mut command = tool::limited("xfs_logprint");
    command.args(["-t"]).arg(file);
    let (inodes, output) = tool::stream(&mut command, |text| xfs::logged_inodes(io::BufReader::new(text)))?;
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
        xfs::entries(&listing).context("a directory is damaged")
    }

    fn inodes(&self, numbers: &[u64]) -> anyhow::Result<Vec<Inode>> {
        let request = |number: &u64| format!("inode {number}\nprint core.mode core.size core.mtime.sec\n");
        let text = ask_text(self.file, &numbers.iter().map(request).collect::<String>())?;
        let lines: Vec<&str> = text.split_inclusive('\n').collect();
        ensure!(lines.len() == 3 * numbers.len(), "an inode is damaged");
        numbers.iter().zip(lines.chunks(3)).map(|(number, lines)| xfs::inode(*number, &lines.concat())).collect()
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
