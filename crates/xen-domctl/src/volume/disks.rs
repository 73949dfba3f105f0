//! The disks of the clustered groups as this host sees them now: the host of each disk, and the volumes on it.

use std::collections::BTreeSet;

use nines_proto::records::groups::Space;
use serde::Deserialize;
use xen_plan::Situation;

use super::VgTool;

/// A row of `pvs`.
#[derive(Debug, Deserialize)]
struct Row {
    pv_name: String,
    pv_uuid: String,
    pv_host: String,
    pv_attr: String,
    pv_size: String,
    pv_free: String,
    vg_name: String,
    vg_attr: String,
    vg_uuid: String,
}

/// A row of `lvs`. A volume has one for each of its segments.
#[derive(Debug, Deserialize)]
struct Segment {
    vg_name: String,
    /// The name of a hidden volume is in brackets.
    lv_name: String,
    lv_attr: String,
    /// The segment's disks, such as `/dev/sdb(0),/dev/sdc(7)`.
    devices: String,
}

impl Segment {
    fn is_on(&self, disk: &str) -> bool {
        self.devices.split(',').any(|place| place.rsplit_once('(').is_some_and(|(path, _)| path == disk))
    }

    /// The segment's volume, as VG/LV.
    fn volume(&self) -> String {
        format!("{}/{}", self.vg_name, self.lv_name.trim_matches(['[', ']']))
    }
}

/// A reachable disk of one host.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Disk<'a> {
    pub path: &'a str,
    pub group: &'a str,
    /// The volumes and the parts of volumes on this disk, as VG/LV.
    pub volumes: BTreeSet<String>,
}

/// vg-tool's reports of the disks and of the volumes on them. The commands that place data ask it for free space.
#[derive(Debug)]
pub struct Disks {
    /// The disks that are reachable.
    rows: Vec<Row>,
    segments: Vec<Segment>,
    /// The ids of the disks that can only be read.
    unwritable: BTreeSet<String>,
}

impl Disks {
    /// Reads the disks and segments from vg-tool.
    pub fn read(vg_tool: &VgTool, situation: &Situation) -> anyhow::Result<Self> {
        let mut rows: Vec<Row> =
            vg_tool.report("pvs", "pv_name,pv_host,pv_attr,pv_size,pv_free,vg_name,vg_attr,vg_uuid,pv_uuid")?;
        // Keep the disks that are in a clustered group (`c`), and are not missing (`m`).
        rows.retain(|row| row.vg_attr.ends_with('c') && !row.pv_attr.ends_with('m'));
        for row in rows.iter_mut().filter(|row| row.pv_host.is_empty()) {
            situation.node.clone_into(&mut row.pv_host);
        }
        let unwritable = situation.groups.values().flat_map(|group| &group.unwritable).cloned().collect();
        Ok(Self { rows, unwritable, segments: vg_tool.report("lvs --all", "vg_name,lv_name,lv_attr,devices")? })
    }

    /// The disks that can take new data.
    fn allocatable(&self) -> impl Iterator<Item = &Row> {
        self.rows.iter().filter(|disk| disk.pv_attr.starts_with('a') && !self.unwritable.contains(&disk.pv_uuid))
    }

    /// Replaces each host's disk space in `situation`, which comes from the cluster's keys, by the current values.
    pub fn update(&self, situation: &mut Situation) {
        for group in situation.groups.values_mut() {
            group.hosts.clear();
        }
        for disk in self.allocatable() {
            let [size, free] = [&disk.pv_size, &disk.pv_free].map(|bytes| bytes.parse().unwrap_or(0));
            let group = situation.groups.entry(disk.vg_uuid.replace('-', "")).or_default();
            group.hosts.entry(disk.pv_host.clone()).or_default().add(Space { size, free });
        }
    }

    /// Whether a half or a leg lies on a disk that is missing, or can only be read.
    pub fn lacks_disk(&self, volume: &str) -> bool {
        let unwritable = || self.rows.iter().filter(|disk| self.unwritable.contains(&disk.pv_uuid));
        let mut segments = self.segments.iter().filter(|segment| segment.volume() == volume);
        segments.any(|segment| {
            let is_partial = segment.lv_attr.get(8..9) == Some("p");
            is_partial || unwritable().any(|disk| segment.is_on(&disk.pv_name))
        })
    }

    pub fn of_host<'a>(&'a self, host: &'a str) -> impl Iterator<Item = Disk<'a>> {
        self.rows.iter().filter(move |disk| disk.pv_host == host).map(|disk| {
            let on_it = self.segments.iter().filter(|segment| segment.is_on(&disk.pv_name));
            Disk { path: &disk.pv_name, group: &disk.vg_name, volumes: on_it.map(Segment::volume).collect() }
        })
    }

    /// The disks that can take data of this group, on the hosts that are `wanted`.
    pub fn free(&self, group: &str, wanted: impl Fn(&str) -> bool) -> Vec<&str> {
        let disks = self.allocatable().filter(|disk| disk.vg_name == group);
        disks.filter(|disk| wanted(&disk.pv_host)).map(|disk| disk.pv_name.as_str()).collect()
    }

    /// How many bytes are free in this group on the disks of `host`.
    pub fn free_bytes(&self, group: &str, host: &str) -> u64 {
        let disks = self.allocatable().filter(|disk| disk.vg_name == group && disk.pv_host == host);
        disks.filter_map(|disk| disk.pv_free.parse::<u64>().ok()).sum()
    }

    /// The disks that can take more data of this volume on the hosts that have it now, and their free bytes.
    pub fn room_beside(&self, volume: &str) -> (Vec<&str>, u64) {
        let has_it = |host: &str| self.of_host(host).any(|disk| disk.volumes.contains(volume));
        let disks = self.free(volume.split('/').next().unwrap_or_default(), has_it);
        let rows = self.rows.iter().filter(|row| disks.contains(&row.pv_name.as_str()));
        let free = rows.filter_map(|row| row.pv_free.parse::<u64>().ok()).sum();
        (disks, free)
    }

    /// The disks of `host` that can take data of this volume.
    pub fn free_on(&self, volume: &str, host: &str) -> Vec<&str> {
        self.free(volume.split('/').next().unwrap_or_default(), |other| other == host)
    }
}
