//! Checks the image of one disk before it is imported: it must be complete, and depend on no other file. The result is
//! a [`Disk`], with a description for qemu-img that lets it open nothing but this image.

use std::fs::{self, File};
use std::io::{Seek, SeekFrom};
use std::os::unix::fs::{FileExt, FileTypeExt, symlink};
use std::path::{Path, PathBuf};

use anyhow::{Context, ensure};
use nines_cli::clean;
use serde::Serialize;
use serde_json::json;

use crate::format::{self, Refusal, SECTOR};
use crate::nbd::Reader;
use crate::vmdk::{self, Extent};
use crate::{beside, partitions, qcow2, qemu};

/// The longest descriptor or OVF. A few licences make an OVF of 200 KB.
const LONGEST_TEXT: u64 = 4 << 20;

/// A range of bytes in a file: the whole file, or a member of an archive.
#[derive(Debug, Clone)]
pub(crate) struct Span {
    pub path: PathBuf,
    pub start: u64,
    pub length: u64,
}

impl Span {
    pub fn whole(path: &Path) -> anyhow::Result<Self> {
        let kind = fs::metadata(path)?.file_type();
        ensure!(kind.is_file() || kind.is_block_device(), "is neither a file nor a disk");
        Ok(Self { path: fs::canonicalize(path)?, start: 0, length: File::open(path)?.seek(SeekFrom::End(0))? })
    }

    /// Reads up to `most` bytes at the offset `at` of the range.
    pub fn read(&self, at: u64, most: u64) -> anyhow::Result<Vec<u8>> {
        let mut bytes = vec![0; most.min(self.length.saturating_sub(at)).try_into()?];
        File::open(&self.path)?.read_exact_at(&mut bytes, self.start + at)?;
        Ok(bytes)
    }

    pub fn text(&self) -> anyhow::Result<String> {
        ensure!(self.length <= LONGEST_TEXT, "has a description of more than {} MiB", LONGEST_TEXT >> 20);
        Ok(nines_cli::decode(&self.read(0, self.length)?))
    }

    pub fn begins_with(&self, lowercase: &[&str]) -> anyhow::Result<bool> {
        let head = nines_cli::decode(&self.read(0, SECTOR as u64)?).to_lowercase();
        Ok(lowercase.iter().any(|start| head.trim_start().starts_with(start)))
    }

    fn format(&self) -> anyhow::Result<&'static str> {
        let [first, last] = [0, self.length.saturating_sub(SECTOR as u64)].map(|at| self.read(at, SECTOR as u64));
        Ok(format::of(&first?, &last?)?)
    }

    /// What qemu-img takes in place of a file's name. `link` gives the file a name that JSON can hold.
    fn source(&self, format: &str, link: &Path) -> anyhow::Result<String> {
        symlink(&self.path, link)?;
        let driver = if self.path.is_file() { "file" } else { "host_device" };
        let mut file = json!({ "driver": driver, "filename": link.to_str().context("TMPDIR is not UTF-8")? });
        if self.start > 0 {
            let size = self.length.next_multiple_of(SECTOR as u64);
            file = json!({ "driver": "raw", "offset": self.start, "size": size, "file": file });
        }
        let mut source = json!({ "driver": format, "file": file });
        if format == "vpc" {
            // Otherwise the geometry counts, which Azure and VirtualBox round down.
            source["force_size_calc"] = "current_size".into();
        }
        Ok(format!("json:{source}"))
    }
}

/// A checked disk that is ready to be copied.
#[derive(Debug, Serialize)]
pub struct Disk {
    /// For messages.
    pub name: String,
    /// qemu-img's name for the image's format.
    pub format: &'static str,
    pub bytes: u64,
    /// What qemu-img gets in place of a file's name. `None`: the disk is empty.
    pub source: Option<String>,
}

impl Disk {
    /// Checks the image. Creates the folder `work`, which is needed until the disk is copied.
    pub(crate) fn open(name: &str, image: &Span, work: &Path) -> anyhow::Result<Self> {
        fs::create_dir(work)?;
        let is_file = image.start == 0;
        if is_file {
            beside::check(&image.path)?;
        }
        let (format, source) = if is_file && image.begins_with(&["# disk descriptor"])? {
            ("vmdk", join(image, work)?)
        } else {
            let format = image.format()?;
            if format == "raw" {
                check_raw(name, image)?;
            }
            let is_delta = format == "vmdk" && vmdk::is_delta(&String::from_utf8_lossy(&image.read(0, vmdk::HEAD)?));
            ensure!(!is_delta, Refusal::Snapshot);
            let source = image.source(format, &work.join("image"))?;
            check(&source, format, image.length, work)?;
            if format == "qcow2" {
                qcow2::check(image.length, |at, most| image.read(at, most))?;
            }
            (format, source)
        };

        let reader = Reader::open(&source, work)?;
        // QEMU rounds the length of a file up.
        let size = if format == "raw" { image.length } else { reader.size };
        partitions::check(&reader.read(0, partitions::HEAD)?, size)?;
        Ok(Self { name: clean(name).into(), format, bytes: reader.size, source: Some(source) })
    }
}

/// Any file can be a raw disk, so its name has to tell whether it should have been more.
fn check_raw(name: &str, image: &Span) -> anyhow::Result<()> {
    let own = image.path.file_name().unwrap_or_default().to_string_lossy();
    let name = name.to_lowercase();
    if let Some((disk, "flat.vmdk" | "f001.vmdk")) = own.rsplit_once('-') {
        let extents = || vmdk::parse(&Span::whole(&image.path.with_file_name(format!("{disk}.vmdk")))?.text()?);
        let stated: u64 = extents().unwrap_or_default().iter().map(|extent| extent.sectors).sum();
        ensure!(stated * SECTOR as u64 <= image.length, Refusal::Incomplete);
    } else if [".vmx", ".vmsd", ".vbox", ".mf", ".nvram", ".qcow2", ".vdi"].iter().any(|it| name.ends_with(it)) {
        // People do call raw disks qcow2, but those have whole sectors.
        ensure!(image.length.is_multiple_of(SECTOR as u64), "is not a disk image");
    } else if let Some(ending) = [".vhd", ".vhdx", ".vmdk", ".ova", ".ovf"].iter().find(|it| name.ends_with(*it)) {
        ensure!(
            name.ends_with("-flat.vmdk"),
            "is damaged or incomplete, or not a {ending} file. If it is a raw disk, rename it"
        );
    }
    Ok(())
}

/// Checks an image that is one file of `length` bytes, and returns the size of its disk.
fn check(source: &str, format: &str, length: u64, work: &Path) -> anyhow::Result<u64> {
    let qemu::ImageInfo { size, has_parent } = qemu::info(source)?;
    ensure!(!has_parent, Refusal::Snapshot);
    ensure!(size > 0, Refusal::Short);
    // A vhdx grows in whole MiB, and QEMU checks its table when it opens it.
    ensure!(format != "vhdx" || length.is_multiple_of(SECTOR as u64), Refusal::Incomplete);
    if matches!(format, "qcow2" | "vmdk") {
        let end = qemu::check(source, length)?;
        Reader::open(source, work)?.read(end.saturating_sub(1), 1)?;
    }
    Ok(size)
}

/// Checks the files of a split vmdk, and returns the source for all of them.
fn join(descriptor: &Span, work: &Path) -> anyhow::Result<String> {
    let describe = |name: &str, extents: &[Extent]| {
        let path = work.join(name).with_extension("vmdk");
        fs::write(&path, vmdk::print(extents))?;
        Span::whole(&path)?.source("vmdk", &path.with_extension("link"))
    };
    let mut extents = vmdk::parse(&descriptor.text()?)?;
    for (number, extent) in extents.iter_mut().enumerate() {
        let name = std::mem::replace(&mut extent.file, number.to_string());
        let part = Span::whole(&beside::file(&descriptor.path, &name)?)?;
        symlink(&part.path, work.join(&extent.file))?;
        let check_part = || {
            if let Some(start) = extent.start {
                ensure!((start + extent.sectors) * SECTOR as u64 <= part.length, Refusal::Incomplete);
            } else {
                ensure!(part.format()? == "vmdk", Refusal::Incomplete);
                let size = check(&describe(&extent.file, std::slice::from_ref(extent))?, "vmdk", part.length, work)?;
                ensure!(size == extent.sectors * SECTOR as u64, "has another size than its descriptor says");
            }
            Ok(())
        };
        check_part().with_context(|| clean(&name).into_owned())?;
    }
    describe("all", &extents)
}
