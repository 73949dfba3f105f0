//! Reads inactive volumes directly from their disks. Activating them would take their locks, and a domain that starts
//! on another host at that moment would have to start without them.

use std::time::Duration;

use md_format::Superblock;
use md_format::extents::Extents;
use nines_proto::records::Access;
use replica::guest_md::{State, Volume};
use xen_host::domain::Domain;
use xen_host::program::Program;

use crate::volume::VolumeDisk;

/// How long a report of vg-tool may take.
const REPORT_TIMEOUT: Duration = Duration::from_secs(120);

/// Describes these volumes of the domain, each with its md superblock if it has one.
pub fn volumes(domain: &Domain, volume_disks: &[&VolumeDisk]) -> anyhow::Result<Vec<Volume>> {
    let layout = Layout::read()?;
    let volume = |VolumeDisk { disk, lv }: &VolumeDisk| {
        let name = lv.volume.to_string();
        let disk = &domain.disks[*disk];
        let state = match layout.volume(&name) {
            _ if disk.access != Access::Write => State::Single,
            None => State::Missing("its disk is missing, or it is not linear".into()),
            Some(volume) => match Superblock::of(&volume) {
                Ok(found) => found.map_or(State::Single, State::Member),
                Err(error) => State::Missing(error.to_string()),
            },
        };
        Volume { name, id: lv.id.clone(), disk: disk.specification.clone(), state }
    };
    Ok(volume_disks.iter().copied().map(volume).collect())
}

/// vg-tool's reports of the segments of all volumes, and of the disks.
pub struct Layout {
    segments: String,
    disks: String,
}

impl Layout {
    pub fn read() -> anyhow::Result<Self> {
        let report = |command: &[&str], columns| {
            let format = ["--units", "b", "--nosuffix", "--noheadings", "--separator", "|", "-o", columns];
            let arguments = [command, &format].concat();
            let output = Program::from_env("VG_TOOL", "vg-tool").run(&arguments, REPORT_TIMEOUT, None)?;
            anyhow::Ok(String::from_utf8_lossy(&output).into_owned())
        };
        let segments = report(&["lvs", "-a"], "vg_name,lv_name,segtype,vg_extent_size,seg_size,devices")?;
        // The names of hidden volumes, such as legs, come in brackets.
        let segments = segments.replace(['[', ']'], "");
        Ok(Self { segments, disks: report(&["pvs"], "pv_name,pe_start")? })
    }

    /// Where the bytes of the volume VG/LV lie on its disks. `None`: it is not linear, or one of its disks is missing.
    pub fn volume(&self, name: &str) -> Option<Extents> {
        let segment = |row: &str| {
            let ["linear", extent, size, device] = row.split('|').collect::<Vec<_>>()[..] else { return None };
            // The device is written as `/dev/sdb(7)`, with the number of the segment's first extent.
            let (disk, first_extent) = device.strip_suffix(')')?.rsplit_once('(')?;
            if !disk.starts_with('/') {
                return None;
            }
            let number = |text: &str| text.parse::<u64>().ok();
            let extents_start = number(rows(&self.disks, disk).next()?)?;
            let offset = number(first_extent)?.checked_mul(number(extent)?)?;
            let start = offset.checked_add(extents_start)?;
            let end = start.checked_add(number(size)?)?;
            Some((disk.into(), start..end))
        };
        let segments: Option<Vec<_>> = rows(&self.segments, &name.replace('/', "|")).map(segment).collect();
        segments.filter(|segments| !segments.is_empty()).map(Extents::linear)
    }
}

/// For each row of the report that begins with `cells`, the rest of that row.
fn rows<'a>(report: &'a str, cells: &str) -> impl Iterator<Item = &'a str> {
    report.lines().filter_map(move |row| row.trim().strip_prefix(cells)?.strip_prefix('|'))
}

#[cfg(test)]
mod tests {
    use md_format::Medium;

    use super::*;

    #[test]
    fn a_volume_is_read_across_its_segments() {
        let file = tempfile::NamedTempFile::new_in(".").unwrap();
        std::fs::write(file.path(), (0..8).flat_map(|block| [block; 4096]).collect::<Vec<u8>>()).unwrap();
        let disk = file.path().display();
        let segments = format!(
            "  vg|a|linear|4096|8192|{disk}(4)\n  vg|a|linear|4096|4096|{disk}(0)\n\
             vg|ab|striped|4096|8192|{disk}(1),{disk}(2)\n  vg|lost|linear|4096|4096|[unknown](0)\n"
        );
        let layout = Layout { segments, disks: format!("  {disk}|4096\n  [unknown]|4096\n") };
        let volume = layout.volume("vg/a").unwrap();
        assert_eq!((volume.size(), volume.read(8191, 3).unwrap()), (12288, vec![6, 1, 1]));
        assert_eq!(volume.read(12287, 9).unwrap(), [1]);
        assert_eq!(["vg/ab", "vg/lost", "vg/none"].map(|name| layout.volume(name)), [None, None, None]);
    }
}
