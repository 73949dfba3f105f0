//! Finds the file systems on a guest's disks: on whole disks, in partitions, in md mirrors and in logical volumes.
//!
//! Devices have the names that GRUB gives them, such as `loop0,gpt2`, `md/root` and `lvm/vg-root`. A UUID does not
//! identify a file system, because a copy of a disk has the same one.

mod lvm;
mod mirrors;

use std::collections::VecDeque;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use anyhow::ensure;
use md_format::Medium;
use md_format::superblock::Membership;

use crate::device::Device;
use crate::output::partx::{self, Partition};
use crate::reader::grub::Grub;
use crate::tool;
use crate::view::View;

/// A guest can nest its devices without end.
const MOST_DEVICES: usize = 1024;
const SECTOR: u64 = 512;

/// A device that holds files, or may hold some.
pub struct Place {
    pub name: String,
    /// The members of a mirror also name the mirror.
    pub aliases: Vec<String>,
    pub content: Content,
}

/// What a device holds. The paths are those of the device's file in the [`View`].
pub enum Content {
    Ext(PathBuf),
    Xfs(PathBuf, Arc<Device>),
    Other(Grub),
    /// The device cannot be read here, for this reason.
    Unreadable(String),
}

/// A device with GRUB's name for it.
#[derive(Clone)]
struct Named {
    name: String,
    aliases: Vec<String>,
    device: Arc<Device>,
    is_partition: bool,
}

/// What comes of an array or of a logical volume.
enum Assembled {
    Device(Named),
    Unsupported { name: String, cause: String },
}

struct Scan<'a> {
    view: &'a View,
    /// The guest's disks in the view.
    disks: Vec<PathBuf>,
    /// The devices that are still to be examined.
    waiting: VecDeque<Named>,
    /// The members of md arrays that are not assembled yet.
    members: Vec<(Named, Membership)>,
    physical_volumes: Vec<lvm::PhysicalVolume>,
    has_unsupported: bool,
    places: Vec<Place>,
}

/// Finds all file systems on the disks, sorted by name.
pub fn scan(disks: &[Arc<Device>], view: &View) -> anyhow::Result<Vec<Place>> {
    let named = |(number, device): (usize, &Arc<Device>)| Named::whole(format!("loop{number}"), Arc::clone(device));
    let mut scan = Scan {
        view,
        disks: disks.iter().map(|disk| view.show(disk)).collect(),
        waiting: disks.iter().enumerate().map(named).collect(),
        members: Vec::new(),
        physical_volumes: Vec::new(),
        has_unsupported: false,
        places: Vec::new(),
    };
    let mut count = 0;
    while let Some(named) = scan.next_device() {
        count += 1;
        ensure!(count <= MOST_DEVICES, "the guest has more than {MOST_DEVICES} partitions and volumes");
        if let Err(error) = scan.examine(&named) {
            scan.add(&named, Content::Unreadable(format!("{error:#}")));
        }
    }
    if scan.has_unsupported {
        scan.ask_grub()?;
    }
    scan.places.sort_by(|one, other| one.name.cmp(&other.name));
    Ok(scan.places)
}

impl Named {
    fn whole(name: String, device: Arc<Device>) -> Self {
        Self { name, aliases: Vec::new(), device, is_partition: false }
    }

    fn partition(&self, partition: &Partition) -> Self {
        let inside = |name: &String| format!("{name},{}", partition.name);
        Self {
            name: inside(&self.name),
            aliases: self.aliases.iter().map(inside).collect(),
            device: self.device.part(partition.start, partition.length),
            is_partition: true,
        }
    }
}

impl Scan<'_> {
    /// Arrays and groups are assembled only when no device waits, because that device could belong to them.
    fn next_device(&mut self) -> Option<Named> {
        while self.waiting.is_empty() {
            let assembled = if !self.members.is_empty() {
                mirrors::assemble(std::mem::take(&mut self.members))
            } else if !self.physical_volumes.is_empty() {
                lvm::assemble(&std::mem::take(&mut self.physical_volumes))
            } else {
                return None;
            };
            for one in assembled {
                match one {
                    Assembled::Device(named) => self.waiting.push_back(named),
                    Assembled::Unsupported { name, cause } => {
                        self.has_unsupported = true;
                        self.places.push(Place { name, aliases: Vec::new(), content: Content::Unreadable(cause) });
                    }
                }
            }
        }
        self.waiting.pop_front()
    }

    fn add(&mut self, named: &Named, content: Content) {
        let mut name = named.name.clone();
        let mut number = 1;
        while self.places.iter().any(|place| place.name == name) {
            number += 1;
            name = format!("{}~{number}", named.name);
        }
        self.places.push(Place { name, aliases: named.aliases.clone(), content });
    }

    fn examine(&mut self, named: &Named) -> anyhow::Result<()> {
        let file = self.view.show(&named.device);
        let start = named.device.read(0, 4 * SECTOR)?;
        let has_table = !named.is_partition && start.get(510..512) == Some(&[0x55, 0xaa]);
        let partitions = if has_table { partitions(named, &file)? } else { Vec::new() };
        if let Some(member) = Membership::of(&*named.device)? {
            // A superblock of version 0.90 at the end of the disk may be that of its last partition.
            let mut inner = partitions.iter().filter_map(|partition| Membership::of(&*partition.device).ok()?);
            if !inner.any(|inner| inner.superblock.array == member.superblock.array) {
                self.members.push((named.clone(), member));
                return Ok(());
            }
        }
        let has_ext_magic = start.get(1080..1082) == Some(&[0x53, 0xef]);
        if let Some(volume) = lvm::PhysicalVolume::on(&named.device, &start)? {
            self.physical_volumes.push(volume);
        } else if start.starts_with(b"XFSB") {
            self.add(named, Content::Xfs(file, Arc::clone(&named.device)));
        } else if has_ext_magic && (partitions.is_empty() || is_ext(&file)?) {
            self.add(named, Content::Ext(file));
        } else if partitions.is_empty()
            && let Some(content) = self.other_content(file)?
        {
            self.add(named, content);
        }
        self.waiting.extend(partitions);
        Ok(())
    }

    /// `None`: the device has no files, such as swap or a blank disk.
    fn other_content(&self, file: PathBuf) -> anyhow::Result<Option<Content>> {
        let output = tool::limited("blkid").args(["-p", "-o", "export"]).arg(&file).output()?;
        // The status 2 says that blkid knows nothing on the device.
        if output.status.code() == Some(2) {
            return Ok(None);
        }
        let tags = String::from_utf8_lossy(&tool::checked(output)?).into_owned();
        let tag = |name: &str| tags.lines().find_map(|line| line.strip_prefix(name)).unwrap_or_default();
        Ok(match tag("USAGE=") {
            "filesystem" => Some(Content::Other(Grub::on_file(file, &self.disks, tag("TYPE=")))),
            "crypto" => Some(Content::Unreadable("it is encrypted".to_owned())),
            "raid" => Some(Content::Unreadable(format!("it is a {}", tag("TYPE=")))),
            _ => None,
        })
    }

    /// GRUB assembles further kinds of arrays and volumes, without a check that their members are current.
    fn ask_grub(&mut self) -> anyhow::Result<()> {
        for (name, grub) in Grub::assembled(&self.disks)? {
            match self.places.iter_mut().find(|place| place.name == name) {
                Some(place) if matches!(place.content, Content::Unreadable(_)) => place.content = Content::Other(grub),
                Some(_) => {}
                None => self.places.push(Place { name, aliases: Vec::new(), content: Content::Other(grub) }),
            }
        }
        Ok(())
    }
}

/// A disk that got partitions later may still have the first bytes of its former file system.
fn is_ext(file: &Path) -> anyhow::Result<bool> {
    Ok(tool::limited("debugfs").args(["-c", "-R", "ls"]).arg(file).output().map(tool::checked)?.is_ok())
}

fn partitions(disk: &Named, file: &Path) -> anyhow::Result<Vec<Named>> {
    // It fails for a disk without a table.
    let output = tool::limited("partx").args(partx::OPTIONS).arg(file).output()?;
    ensure!(matches!(output.status.code(), Some(0 | 1)), "partx has failed: {}", output.status);
    let partitions = partx::partitions(&String::from_utf8_lossy(&output.stdout));
    Ok(partitions.iter().map(|partition| disk.partition(partition)).collect())
}
