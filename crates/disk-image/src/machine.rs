//! Collects the virtual machine that domu-new imports: the disks of all images on its command line, and the hardware
//! that an OVA or OVF among them describes.

use std::fs::File;
use std::path::Path;

use anyhow::{Context, anyhow, bail, ensure};
use nines_cli::clean;
use serde::Serialize;

use crate::disk::{Disk, Span};
use crate::format::Refusal;
use crate::manifest::Checksum;
use crate::ovf::{self, Drive, Hardware};
use crate::{beside, ova};

/// From xvda to xvdz, without one for the disk with cloud-init's seed.
const MOST_DISKS: usize = 25;
const LARGEST_DISK: u64 = 1 << 50;

#[derive(Debug, Default, Serialize)]
pub struct Machine {
    pub disks: Vec<Disk>,
    /// `None`: no image describes any.
    pub hardware: Option<Hardware>,
}

impl Machine {
    /// Adds a disk, an OVA or an OVF. The private folder `work` is needed until the disks are copied.
    ///
    /// # Errors
    /// The guest would not get the right data.
    pub fn add(&mut self, path: &Path, work: &Path) -> anyhow::Result<()> {
        let image = Span::whole(path)?;
        let is_tar = image.read(0, 262)?.ends_with(b"ustar");
        if is_tar {
            let members = ova::members(File::open(path)?, image.length)?;
            // macOS adds a hidden file for each member.
            let is_ovf = |name: &&String| name.to_lowercase().ends_with(".ovf") && !format!("/{name}").contains("/._");
            let [ovf] = members.keys().filter(is_ovf).collect::<Vec<_>>()[..] else { bail!(Refusal::Packed("tar")) };
            let (folder, ovf) = ovf.split_at(ovf.rfind('/').map_or(0, |at| at + 1));
            let find = |name: &str| {
                let found = members
                    .get(&format!("{folder}{name}"))
                    .context("is missing, so the archive is damaged or incomplete");
                found.map(|&(start, length)| Span { start, length, ..image.clone() })
            };
            self.add_described(Path::new(ovf), &find(ovf)?, find, work)
        } else if image.begins_with(&["<?xml", "<!--", "<envelope", "<ovf:"])? {
            self.add_described(&image.path, &image, |name| Span::whole(&beside::file(&image.path, name)?), work)
        } else {
            let disk = self.open(&path.to_string_lossy(), &image, work)?;
            self.push(disk)
        }
    }

    /// Adds the hardware and the disks of the OVF `ovf`, whose file is called `name`. `find` opens a file that it
    /// names.
    fn add_described(
        &mut self,
        name: &Path,
        ovf: &Span,
        find: impl Fn(&str) -> anyhow::Result<Span>,
        work: &Path,
    ) -> anyhow::Result<()> {
        ensure!(self.disks.is_empty(), "describes a whole VM, so it must be the first image");
        let (hardware, drives) = ovf::parse(&ovf.text()?)?;
        self.hardware = Some(hardware);

        // The OVF's own checksum is not compared, because people edit that file.
        let stem = name.file_stem().unwrap_or_default().to_string_lossy();
        let manifest = ["mf", "MF"].iter().find_map(|ending| find(&format!("{stem}.{ending}")).ok());
        let manifest = manifest.map(|file| file.text()).transpose()?.unwrap_or_default();

        for Drive { file, capacity } in drives {
            let open = |name: &str, length: Option<u64>| {
                let has_chunks = || find(&format!("{name}.000000000")).is_ok();
                let image = find(name).map_err(|error| if has_chunks() { anyhow!(ovf::PACKED) } else { error })?;
                ensure!(length.is_none_or(|length| length <= image.length), Refusal::Incomplete);
                let disk = self.open(name, &image, work)?;
                ensure!(disk.format != "raw" || image.length >= capacity, Refusal::Incomplete);
                if let Some(checksum) = Checksum::of(name, &manifest)? {
                    checksum.compare(&image)?;
                }
                anyhow::Ok(Disk { bytes: disk.bytes.max(capacity), ..disk })
            };
            let disk = match file {
                Some((name, length)) => open(&name, length).with_context(|| format!("{:.200}", clean(&name)))?,
                None => Disk { name: "an empty disk".into(), format: "raw", bytes: capacity, source: None },
            };
            self.push(disk)?;
        }
        Ok(())
    }

    fn open(&self, name: &str, image: &Span, work: &Path) -> anyhow::Result<Disk> {
        Disk::open(name, image, &work.join(format!("disk{}", self.disks.len())))
    }

    fn push(&mut self, disk: Disk) -> anyhow::Result<()> {
        ensure!(self.disks.len() < MOST_DISKS, "a guest can have at most {MOST_DISKS} disks");
        ensure!(disk.bytes <= LARGEST_DISK, "has a disk of more than 1 PiB");
        self.disks.push(disk);
        Ok(())
    }
}
