//! Decides what goes into the backup of a domain: which volumes, and which copy of each mirror is read. This file does
//! no I/O. [`super::survey`] collects the facts as a [`Survey`], and [`Survey::plan`] turns them into a [`Plan`].

use std::collections::{BTreeMap, BTreeSet};

use backup_store::contents::Saved;
use nines_proto::records::copies::Copy;
use nines_proto::records::{Access, BACKUP_SNAPSHOT, Volume};
use serde::Deserialize;
use xen_host::disk::Disk;
use xen_host::domain::disks_of;
use xen_host::file::{self, Value};

use super::survey::name_in;
use crate::making::hosts::Pv;
use crate::making::is_valid_name;
use crate::volume::UNFINISHED;

pub const LV_COLUMNS: &str = "lv_full_name,vg_uuid,lv_uuid,lv_attr,lv_size,lv_tags,origin,segtype,devices";

/// A row of `vg-tool lvs`. Each segment of a volume has a row, and only the first row is used.
#[derive(Debug, Clone, Deserialize)]
pub struct Lv {
    #[serde(rename = "lv_full_name")]
    name: Volume,
    #[serde(rename = "lv_uuid")]
    uuid: String,
    #[serde(rename = "lv_attr")]
    attr: String,
    #[serde(rename = "lv_size")]
    size: String,
    #[serde(rename = "lv_tags")]
    tags: String,
    vg_uuid: String,
    origin: String,
    segtype: String,
    devices: String,
}

impl Lv {
    /// A placeholder for a stale copy whose volume was removed, so that a restore still creates the whole mirror.
    fn removed(copy: &Copy) -> Option<Self> {
        Some(Self {
            name: copy.volume.parse().ok()?,
            uuid: copy.id.clone(),
            attr: "-wi-----p-".into(),
            size: String::new(),
            tags: String::new(),
            vg_uuid: String::new(),
            origin: String::new(),
            segtype: String::new(),
            devices: String::new(),
        })
    }

    fn id(&self) -> String {
        format!("{}{}", self.vg_uuid, self.uuid).replace('-', "")
    }

    /// Whether `lv_attr` has this letter at the index `place`. lvs(8) explains the letters.
    fn has(&self, place: usize, letter: u8) -> bool {
        self.attr.as_bytes().get(place) == Some(&letter)
    }

    fn has_tag(&self, tag: &str) -> bool {
        self.tags.split(',').any(|own| own == tag)
    }

    fn is_snapshot(&self) -> bool {
        self.attr.starts_with(['s', 'S'])
    }

    fn is_active(&self) -> bool {
        self.has(4, b'a')
    }

    fn is_open(&self) -> bool {
        self.has(5, b'o')
    }

    /// `p` marks a volume with a missing disk. A raid1 can be read nevertheless.
    fn is_readable(&self) -> bool {
        !self.has(8, b'p') || self.segtype == "raid1"
    }
}

/// The inputs of the backup plan.
pub struct Survey<'a> {
    pub name: &'a str,
    pub is_running: bool,
    /// The text of the domain file.
    pub file: String,
    /// The disks that the running domain has now.
    pub attached: Vec<Disk>,
    pub copies: Vec<Copy>,
    pub volumes: Vec<Lv>,
    pub disks: Vec<Pv>,
}

/// What a backup reads, and what a restore in place may overwrite.
#[derive(Debug)]
pub struct Plan {
    pub is_running: bool,
    /// A domain file that names all volumes.
    pub file: String,
    pub parts: Vec<Part>,
    /// The UUIDs of all volumes of the domain.
    pub ids: Vec<String>,
    /// The volumes that a restore has overwritten only in part.
    pub unfinished: Vec<Volume>,
    /// The volumes to activate.
    pub inactive: Vec<Volume>,
    /// The domain's volumes that are in use on this host.
    pub open: Vec<Volume>,
    /// The disks that are not backed up, because they are read-only or shared.
    pub shared: Vec<String>,
    /// An earlier backup has left snapshots.
    pub has_leftovers: bool,
    pub disks: Vec<Pv>,
}

/// One volume, or the halves of one mirror. Its first copy is in sync, and is the one that is read.
#[derive(Debug, Default)]
pub struct Part {
    /// Its entry in the backup's table of contents.
    pub saved: Saved,
    /// The UUIDs of the group and the volume of the copy that is read.
    pub id: String,
    /// The ids of all its copies.
    pub ids: Vec<String>,
    /// The cluster's record of that copy, if it is a half.
    pub half: Option<Copy>,
    /// The host mirrors that copy.
    pub has_legs: bool,
    /// The name for its snapshot, without the group.
    pub snapshot: String,
}

/// A volume that only this domain writes to.
struct OwnVolume<'a> {
    lv: &'a Lv,
    /// The host that has the volume's first disk. Empty for this host.
    host: &'a str,
    /// The cluster's record of the volume, if it is a half of the guest's mirror.
    copy: Option<&'a Copy>,
}

impl OwnVolume<'_> {
    fn can_be_source(&self) -> bool {
        self.lv.is_readable() && self.copy.is_none_or(|copy| copy.is_in_sync())
    }
}

impl Survey<'_> {
    /// # Errors
    /// Why the domain cannot be backed up.
    pub fn plan(mut self) -> Result<Plan, String> {
        // Placeholders for removed volumes are appended, so a search finds a real volume first.
        self.volumes.extend(self.copies.iter().filter(|copy| !copy.is_in_sync()).filter_map(Lv::removed));
        let disks = disks_in(&self.file).map_err(|error| format!("a disk in its file cannot be read: {error}"))?;
        let (file, own) = self.own_volumes(&disks)?;
        let parts = parts(&own)?;
        let sources: Vec<_> = parts.iter().map(|part| part[0]).collect();
        let is_running = self.is_running;
        if let Some(OwnVolume { lv, .. }) = sources.iter().find(|source| is_running && source.lv.is_snapshot()) {
            return Err(format!(
                "its disk {} is a snapshot, of which no snapshot can be taken: shut the domain down first",
                lv.name
            ));
        }

        let hosts: BTreeSet<_> = own.iter().map(|own| own.host).collect();
        // All volumes of a stopped domain are activated, which keeps other hosts from starting it.
        let held = if is_running { sources.clone() } else { own.iter().collect() };
        let tag = super::lock::tag(self.name);
        Ok(Plan {
            is_running,
            file,
            unfinished: names(own.iter().map(|own| own.lv).filter(|lv| lv.has_tag(UNFINISHED))),
            parts: parts.iter().map(|copies| self.part(copies, &hosts)).collect(),
            ids: own.iter().map(|own| own.lv.id()).collect(),
            inactive: names(held.iter().map(|own| own.lv).filter(|lv| !lv.is_active() && lv.is_readable())),
            open: names(own.iter().map(|own| own.lv).filter(|lv| lv.is_open())),
            shared: disks.into_iter().filter(|disk| !is_own(disk)).map(|disk| disk.specification).collect(),
            has_leftovers: self.volumes.iter().any(|lv| lv.has_tag(&tag)),
            disks: self.disks.clone(),
        })
    }

    /// The first of the `copies` is read. `hosts` are those of all the domain's volumes.
    fn part(&self, copies: &[&OwnVolume<'_>], hosts: &BTreeSet<&str>) -> Part {
        let source = copies[0];
        let host_number = hosts.iter().filter(|host| **host < source.host).count();
        Part {
            saved: Saved {
                copies: names(copies.iter().map(|own| own.lv)),
                bytes: self.bytes(source.lv),
                raid1: source.lv.segtype == "raid1",
                host: host_number.try_into().unwrap_or_default(),
            },
            id: source.lv.id(),
            ids: copies.iter().map(|own| own.lv.id()).collect(),
            half: source.copy.cloned(),
            has_legs: ["raid1", "mirror"].contains(&source.lv.segtype.as_str()),
            snapshot: self.snapshot_name(source.lv),
        }
    }

    /// The volumes to save, and a domain file that names them all. A running domain may have more disks than its file,
    /// and its record may list copies that are not attached.
    fn own_volumes(&self, disks: &[Disk]) -> Result<(String, Vec<OwnVolume<'_>>), String> {
        let mut volumes = BTreeMap::new();
        for disk in disks.iter().filter(|disk| is_own(disk)) {
            let lv = self.volume_of(disk)?;
            volumes.insert(&lv.name, lv);
        }

        let mut file = self.file.clone();
        let recorded = self.copies.iter().filter_map(|copy| Disk::parse(&copy.disk).ok());
        for disk in self.attached.iter().cloned().chain(recorded).filter(|disk| self.is_running && is_own(disk)) {
            let lv = self.volume_of(&disk)?;
            let is_missing_in_file = volumes.insert(&lv.name, lv).is_none();
            if is_missing_in_file {
                file = format!("{}\ndisk += [ {} ]\n", file.trim_end_matches('\n'), Value::Text(disk.specification));
            }
        }
        Ok((file, volumes.into_values().map(|lv| self.locate(lv)).collect()))
    }

    /// The name for the snapshot of `origin`. It is made from a checksum if the usual name is too long, or a volume of
    /// the user has it.
    fn snapshot_name(&self, origin: &Lv) -> String {
        let usual = Volume { lv: origin.name.lv.clone() + BACKUP_SNAPSHOT, ..origin.name.clone() };
        let is_taken = self.volumes.iter().any(|lv| lv.name == usual && !lv.has_tag(&super::lock::tag(self.name)));
        let other = || format!("domu{:08x}{BACKUP_SNAPSHOT}", crc32fast::hash(origin.uuid.as_bytes()));
        if is_valid_name(&usual) && !is_taken { usual.lv } else { other() }
    }

    fn volume_of(&self, disk: &Disk) -> Result<&Lv, String> {
        let found = self.volumes.iter().find(|lv| name_in(&disk.specification, &lv.name).is_some());
        found.ok_or_else(|| format!("its disk {} is not a volume, and cannot be backed up", disk.specification))
    }

    fn locate<'a>(&'a self, lv: &'a Lv) -> OwnVolume<'a> {
        let id = lv.uuid.replace('-', "");
        let name = lv.name.to_string();
        // A new volume with the name of a removed copy is treated as that copy until it is resynced.
        let successor = || self.copies.iter().find(|copy| copy.volume == name && !copy.is_in_sync());
        let copy = self.copies.iter().find(|copy| copy.id.ends_with(&id)).or_else(successor);
        let disk = self.disks.iter().find(|disk| lv.devices.split('(').next() == Some(&disk.pv_name));
        OwnVolume { lv, host: disk.map_or("", |disk| &disk.pv_host), copy }
    }

    /// The size of the volume's device. For a snapshot this is its origin's size, because lvs reports the COW size.
    fn bytes(&self, lv: &Lv) -> u64 {
        let is_origin = |other: &&Lv| lv.is_snapshot() && other.name.vg == lv.name.vg && other.name.lv == lv.origin;
        self.volumes.iter().find(is_origin).unwrap_or(lv).size.parse().unwrap_or_default()
    }
}

/// Groups the copies by mirror. The first copy of each group is read: it is in sync, and on this host if possible.
fn parts<'a>(own: &'a [OwnVolume<'a>]) -> Result<Vec<Vec<&'a OwnVolume<'a>>>, String> {
    let mut parts: BTreeMap<String, Vec<&OwnVolume<'_>>> = BTreeMap::new();
    for own in own {
        let key = own.copy.map_or_else(|| own.lv.name.to_string(), |copy| copy.array.clone());
        parts.entry(key).or_default().push(own);
    }
    for part in parts.values_mut() {
        part.sort_by_key(|own| (!own.can_be_source(), !own.host.is_empty()));
        if !part[0].can_be_source() {
            let names: Vec<_> = part.iter().map(|own| own.lv.name.to_string()).collect();
            return Err(format!(
                "no copy of {} that is in sync can be read here: see xen-domctl copies",
                names.join(" and ")
            ));
        }
    }
    if parts.is_empty() { Err("has no volume of its own".into()) } else { Ok(parts.into_values().collect()) }
}

/// The disks of a domain file. A mistake elsewhere in the file must not stop the nightly backup.
fn disks_in(text: &str) -> Result<Vec<Disk>, String> {
    if let Ok(file) = file::parse(text.as_bytes()) {
        return disks_of(&file).map_err(|error| error.to_string());
    }
    let mut disks = Vec::new();
    file::edit_strings(text, |key, text| {
        if key == "disk" {
            disks.push(Disk::parse(text));
        }
        None
    });
    disks.into_iter().collect()
}

fn is_own(disk: &Disk) -> bool {
    disk.access == Access::Write
}

fn names<'a>(volumes: impl Iterator<Item = &'a Lv>) -> Vec<Volume> {
    volumes.map(|lv| lv.name.clone()).collect()
}
