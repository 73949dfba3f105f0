//! Decides what goes into the backup of a domain.

use std::collections::{BTreeMap, BTreeSet};

use nines_proto::records::copies::Copy;
use nines_proto::records::{Access, Volume};
use serde::{Deserialize, Serialize};
use serde_json::json;
use xen_host::disk::Disk;
use xen_host::domain::disks_of;
use xen_host::file::{self, Value};

use super::name_in;
use crate::volume::UNFINISHED;

pub const LV_COLUMNS: &str = "lv_full_name,lv_uuid,lv_attr,lv_size,lv_tags,origin,segtype,devices";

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
    origin: String,
    segtype: String,
    devices: String,
}

impl Lv {
    /// A placeholder for a stale copy whose volume was removed, so that a restore still creates the whole mirror.
    fn removed(copy: &Copy) -> Option<Self> {
        let [size, tags, origin, segtype, devices] = Default::default();
        let (name, uuid, attr) = (copy.volume.parse().ok()?, copy.id.clone(), "-wi-----p-".into());
        Some(Self { name, uuid, attr, size, tags, origin, segtype, devices })
    }

    fn has(&self, place: usize, letter: u8) -> bool {
        self.attr.as_bytes().get(place) == Some(&letter)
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

    fn is_readable(&self) -> bool {
        !self.has(8, b'p') || self.segtype == "raid1"
    }
}

/// The inputs of the backup plan.
pub struct Survey<'a> {
    pub name: &'a str,
    /// xl's state, if the domain runs here.
    pub state: Option<String>,
    /// The text of the domain file.
    pub file: String,
    /// The disks that the running domain has now.
    pub attached: Vec<Disk>,
    pub copies: Vec<Copy>,
    pub volumes: Vec<Lv>,
    /// The host of each physical volume. The name is empty for this host.
    pub hosts: BTreeMap<String, String>,
    /// See [`Plan::own_disks`].
    pub own_disks: Vec<String>,
}

/// The instructions for domu-backup and `domu-restore --in-place`. Each field becomes a shell variable there.
#[derive(Debug, Serialize)]
pub struct Plan {
    /// xl's state if the domain runs here, or else empty.
    pub state: String,
    /// The volumes that `domu-restore --in-place` has overwritten only in part.
    pub unfinished: Vec<Volume>,
    #[serde(skip)]
    pub parts: Vec<Part>,
    /// The volumes to read, as VG/LV:BYTES.
    pub sources: Vec<String>,
    /// The sources that are copies of a mirror, as ID:SINCE. Each must still be in sync when its snapshot is made.
    pub copies: Vec<String>,
    /// The volumes to activate.
    pub inactive: Vec<Volume>,
    /// The domain's volumes that are in use on this host.
    pub open: Vec<Volume>,
    /// The disks that are not backed up, because they are read-only or shared.
    pub left_out: Vec<String>,
    /// Snapshots of an earlier backup.
    pub leftovers: Vec<Volume>,
    /// This host's physical volumes, as VG:PATH.
    pub own_disks: Vec<String>,
    pub time: u64,
    /// The backup's table of contents, see domu-backup(8).
    pub contents: String,
}

/// One volume, or the halves of one mirror.
#[derive(Debug)]
pub struct Part {
    /// The first one is in sync and can be read.
    pub copies: Vec<Volume>,
    pub bytes: u64,
    /// The cluster has a record of the halves.
    pub is_mirror: bool,
}

/// A volume that only this domain writes to.
struct Own<'a> {
    lv: &'a Lv,
    host: &'a str,
    copy: Option<&'a Copy>,
}

impl Own<'_> {
    fn can_be_source(&self) -> bool {
        self.lv.is_readable() && self.copy.is_none_or(|copy| copy.is_in_sync())
    }
}

impl Survey<'_> {
    /// # Errors
    /// Why the domain cannot be backed up.
    pub fn plan(mut self, now: u64) -> Result<Plan, String> {
        // Placeholders for removed volumes are appended, so a search finds a real volume first.
        self.volumes.extend(self.copies.iter().filter(|copy| !copy.is_in_sync()).filter_map(Lv::removed));
        let disks = disks_in(&self.file).map_err(|error| format!("a disk in its file cannot be read: {error}"))?;
        let (file, own) = self.own_volumes(&disks)?;
        let parts = parts(&own)?;
        let sources: Vec<_> = parts.iter().map(|part| part[0]).collect();
        let is_running = self.state.is_some();
        if let Some(Own { lv, .. }) = sources.iter().find(|source| is_running && source.lv.is_snapshot()) {
            return Err(format!("its disk {} is a snapshot, and cannot have one: shut the domain down first", lv.name));
        }
        let hosts: BTreeSet<_> = own.iter().map(|own| own.host).collect();
        let describe = |part: &Vec<&Own<'_>>| {
            json!({
                "copies": part.iter().map(|own| &own.lv.name).collect::<Vec<_>>(),
                "bytes": self.bytes(part[0].lv),
                "raid1": part[0].lv.segtype == "raid1",
                "host": hosts.range(..part[0].host).count(),
            })
        };
        let volumes: Vec<_> = parts.iter().map(describe).collect();
        // All volumes of a stopped domain are activated, which keeps other hosts from starting it.
        let held = if is_running { sources.clone() } else { own.iter().collect() };
        let part = |part: &Vec<&Own<'_>>| Part {
            copies: names(part.iter().map(|own| own.lv)),
            bytes: self.bytes(part[0].lv),
            is_mirror: part[0].copy.is_some(),
        };
        let tag = super::tag(self.name);
        Ok(Plan {
            state: self.state.clone().unwrap_or_default(),
            unfinished: names(
                own.iter().map(|own| own.lv).filter(|lv| lv.tags.split(',').any(|tag| tag == UNFINISHED)),
            ),
            parts: parts.iter().map(part).collect(),
            sources: sources.iter().map(|own| format!("{}:{}", own.lv.name, self.bytes(own.lv))).collect(),
            copies: sources
                .iter()
                .filter_map(|own| own.copy)
                .map(|copy| format!("{}:{}", copy.id, copy.since))
                .collect(),
            inactive: names(held.iter().map(|own| own.lv).filter(|lv| !lv.is_active() && lv.is_readable())),
            open: names(own.iter().map(|own| own.lv).filter(|lv| lv.is_open())),
            left_out: disks.into_iter().filter(|disk| !is_own(disk)).map(|disk| disk.specification).collect(),
            leftovers: names(self.volumes.iter().filter(|lv| lv.tags.split(',').any(|own| own == tag))),
            own_disks: self.own_disks.clone(),
            time: now,
            contents: json!({ "name": self.name, "time": now, "file": file, "volumes": volumes }).to_string(),
        })
    }

    /// The volumes to save, and a domain file that names them all. A running domain may have more disks than its file,
    /// and its record may list copies that are not attached.
    fn own_volumes(&self, disks: &[Disk]) -> Result<(String, Vec<Own<'_>>), String> {
        let mut volumes = BTreeMap::new();
        for disk in disks.iter().filter(|disk| is_own(disk)) {
            let lv = self.volume_of(disk)?;
            volumes.insert(&lv.name, lv);
        }
        let mut file = self.file.clone();
        let recorded = self.copies.iter().filter_map(|copy| Disk::parse(&copy.disk).ok());
        for disk in self.attached.iter().cloned().chain(recorded).filter(|disk| self.state.is_some() && is_own(disk)) {
            let lv = self.volume_of(&disk)?;
            if volumes.insert(&lv.name, lv).is_none() {
                file = format!("{}\ndisk += [ {} ]\n", file.trim_end_matches('\n'), Value::Text(disk.specification));
            }
        }
        Ok((file, volumes.into_values().map(|lv| self.locate(lv)).collect()))
    }

    fn volume_of(&self, disk: &Disk) -> Result<&Lv, String> {
        let found = self.volumes.iter().find(|lv| name_in(&disk.specification, &lv.name).is_some());
        found.ok_or_else(|| format!("its disk {} is no volume, and cannot be backed up", disk.specification))
    }

    fn locate<'a>(&'a self, lv: &'a Lv) -> Own<'a> {
        let (id, name) = (lv.uuid.replace('-', ""), lv.name.to_string());
        // A new volume with the name of a removed copy is treated as that copy until it is resynced.
        let successor = || self.copies.iter().find(|copy| copy.volume == name && !copy.is_in_sync());
        let copy = self.copies.iter().find(|copy| copy.id.ends_with(&id)).or_else(successor);
        let host = lv.devices.split('(').next().and_then(|disk| self.hosts.get(disk));
        Own { lv, host: host.map_or("", String::as_str), copy }
    }

    /// The size of the volume's device. For a snapshot this is its origin's size, because lvs reports the COW size.
    fn bytes(&self, lv: &Lv) -> u64 {
        let is_origin = |other: &&Lv| lv.is_snapshot() && other.name.vg == lv.name.vg && other.name.lv == lv.origin;
        self.volumes.iter().find(is_origin).unwrap_or(lv).size.parse().unwrap_or_default()
    }
}

/// Groups the copies by mirror. The first copy of each group is read: it is in sync, and on this host if possible.
fn parts<'a>(own: &'a [Own<'a>]) -> Result<Vec<Vec<&'a Own<'a>>>, String> {
    let mut parts: BTreeMap<String, Vec<&Own<'_>>> = BTreeMap::new();
    for own in own {
        parts.entry(own.copy.map_or_else(|| own.lv.name.to_string(), |copy| copy.array.clone())).or_default().push(own);
    }
    for part in parts.values_mut() {
        part.sort_by_key(|own| (!own.can_be_source(), !own.host.is_empty()));
        if !part[0].can_be_source() {
            let names: Vec<_> = part.iter().map(|own| own.lv.name.to_string()).collect();
            return Err(format!("no current copy of {} can be read here: see xen-domctl copies", names.join(" and ")));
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
        disks.extend((key == "disk").then(|| Disk::parse(text)));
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
