//! Runs vg-tool(8) for the other modules. It finds the volumes behind a domain's disks, and activates, deactivates and
//! changes them.

pub mod disks;
pub mod paths;
pub mod write_cache;

use std::collections::BTreeMap;
use std::os::fd::BorrowedFd;
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context, anyhow, bail};
use nines_cli::log;
use nines_proto::records::copies::Copy;
use nines_proto::records::{Access, Use, Volume};
use nines_sys::poll::Polling;
use serde::Deserialize;
use serde::de::DeserializeOwned;
use xen_host::domain::Domain;
use xen_host::notes::RunDir;
use xen_host::program::Program;

use paths::Listed;

/// How long vg-tool may take. It waits up to a minute for a group's lock.
const VG_TOOL_TIMEOUT: Duration = Duration::from_secs(120);
/// How long the back end of an ended domain may keep its volumes open.
pub const CLOSE_TIMEOUT: Duration = Duration::from_secs(15);
/// The tag of a volume while `domu-restore --in-place` overwrites it.
pub const UNFINISHED: &str = "domu-restore.unfinished";
/// Time between two tries while another host, or the back end of an ended domain, still uses a volume.
const RETRY_DELAY: Duration = Duration::from_millis(250);

/// Where a volume is to be active.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Active {
    /// On this host alone, unless the domain shares the volume with other domains.
    Exclusive,
    /// On this host, and perhaps on the other host of a migration.
    Shared,
    /// Not active here, though perhaps on the other host of a migration. Requests wait in a local device.
    Parked,
    /// Not on this host.
    No,
}

impl Active {
    fn option(self, used: &Use) -> &'static str {
        match self {
            Active::Exclusive if used.access == Access::Write => "-aey",
            Active::Exclusive | Active::Shared => "-asy",
            Active::Parked => "--park",
            Active::No => "-an",
        }
    }
}

/// A disk of a domain that is on a volume.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct VolumeDisk {
    /// The disk's index in the domain's list.
    pub disk: usize,
    /// The volume's row in vg-tool's list.
    pub lv: Listed,
}

/// A disk of a domain whose volume no longer exists in its group.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Removed {
    /// The disk's index in the domain's list.
    pub disk: usize,
    /// The missing volume, as VG/LV.
    pub volume: String,
}

/// A domain's disks, sorted by what their paths lead to. Other disks, such as files, are in none of the lists.
#[derive(Debug, Default)]
pub struct DiskLookup {
    pub found: Vec<VolumeDisk>,
    pub removed: Vec<Removed>,
    /// The paths that lead to an internal part of a volume, such as a leg.
    pub hidden: Vec<PathBuf>,
}

/// vg-tool, or the program that `$VG_TOOL` names.
#[derive(Debug, Clone)]
pub struct VgTool {
    program: Program,
}

impl VgTool {
    #[must_use]
    pub fn from_env() -> Self {
        Self { program: Program::from_env("VG_TOOL", "vg-tool").with_variable(replica::FOR_DOMAIN, "1") }
    }

    /// Finds the domain's disks that are volumes.
    ///
    /// # Errors
    /// vg-tool has no answer, or a disk names a volume that its group lacks.
    pub fn volume_disks(&self, domain: &Domain) -> anyhow::Result<Vec<VolumeDisk>> {
        self.volume_disks_degraded(domain, &[]).map(|(found, _)| found)
    }

    /// As [`Self::volume_disks`], but the volumes of `copies` may have been removed. Also returns the disks on removed
    /// volumes.
    pub fn volume_disks_degraded(
        &self,
        domain: &Domain,
        copies: &[Copy],
    ) -> anyhow::Result<(Vec<VolumeDisk>, Vec<Removed>)> {
        let DiskLookup { found, removed, hidden } = self.look_up(domain)?;
        if let Some(path) = hidden.first() {
            bail!("{}: is only a part of a volume; name the volume itself", path.display());
        }
        match removed.iter().find(|removed| copies.iter().all(|copy| copy.volume != removed.volume)) {
            Some(Removed { volume, .. }) => bail!("{volume}: the volume group has no such volume"),
            None => Ok((found, removed)),
        }
    }

    /// Sorts the domain's disks into three lists: existing volumes, volumes that their group lacks, and hidden parts of
    /// volumes.
    pub fn look_up(&self, domain: &Domain) -> anyhow::Result<DiskLookup> {
        let paths = domain.disks.iter().enumerate().filter_map(|(disk, entry)| Some((disk, entry.path()?)));
        let candidates: Vec<_> = paths.filter(|(_, path)| paths::may_be_volume(path)).collect();
        if candidates.is_empty() {
            return Ok(DiskLookup::default());
        }
        let table = self.list_for(&candidates.iter().map(|(_, path)| *path).collect::<Vec<_>>())?;
        let mut found = Vec::new();
        let mut missing = Vec::new();
        let mut hidden = Vec::new();
        for (disk, path) in candidates {
            if let Some(row) = paths::volume_at(path, &table) {
                found.push(VolumeDisk { disk, lv: row.clone() });
            } else if paths::volume_id(path).is_some_and(|id| paths::is_hidden(&id, &table)) {
                hidden.push(path.to_owned());
            } else {
                missing.extend(paths::missing_volume(path, &table).map(|volume| Removed { disk, volume }));
            }
        }
        Ok(DiskLookup { found, removed: missing, hidden })
    }

    /// The volumes of a domain that was started earlier. Each one is listed once, with the domain's strongest access to
    /// it. A volume that was removed since is left out, because it cannot be active.
    ///
    /// # Errors
    /// vg-tool has no answer.
    pub fn uses(&self, domain: &Domain) -> anyhow::Result<Vec<Use>> {
        let found = self.look_up(domain)?.found;
        Ok(uses(domain, &found))
    }

    /// As [`Self::uses`] for several domains, with only one run of vg-tool.
    pub fn uses_of_each(&self, domains: &[Domain]) -> anyhow::Result<Vec<Vec<Use>>> {
        let mut paths = domains.iter().flat_map(|domain| &domain.disks).filter_map(|disk| disk.path());
        let table = if paths.any(paths::may_be_volume) { self.list()? } else { Vec::new() };
        let of = |domain: &Domain| {
            let on_volume = |disk: usize| {
                let path = domain.disks[disk].path()?;
                let row = paths::volume_at(path, &table)?;
                Some(VolumeDisk { disk, lv: row.clone() })
            };
            let found: Vec<_> = (0..domain.disks.len()).filter_map(on_volume).collect();
            uses(domain, &found)
        };
        Ok(domains.iter().map(of).collect())
    }

    /// The UUIDs of the group and the volume that has this name now. `None`: there is no such volume.
    pub fn id_of(&self, volume: &Volume) -> anyhow::Result<Option<String>> {
        Ok(self.list()?.into_iter().find(|row| row.volume == *volume).map(|row| row.id))
    }

    /// The volumes that have this tag, as VG/LV.
    pub fn tagged(&self, tag: &str) -> anyhow::Result<Vec<String>> {
        let rows = self.list()?.into_iter().filter(|row| row.tags.iter().any(|own| own == tag));
        Ok(rows.map(|row| row.volume.to_string()).collect())
    }

    /// A table in which these paths can be looked up. Each row costs calls to the kernel, so it has only their own rows if
    /// all are the usual names of volumes.
    fn list_for(&self, wanted: &[&Path]) -> anyhow::Result<Vec<Listed>> {
        let condition = |path: &&Path| {
            let (vg, lv) = path.to_str()?.strip_prefix("/dev/")?.split_once('/')?;
            (vg != "mapper" && lvm2_format::name::check(lv).is_ok()).then(|| format!("lv_name=\"{lv}\""))
        };
        let Some(conditions) = wanted.iter().map(condition).collect::<Option<Vec<_>>>() else { return self.list() };
        let table = self.lvs(&["--select", &conditions.join("||")])?;
        let is_found = |path: &&Path| {
            paths::volume_at(path, &table).is_some_and(|row| paths::volume_id(path).is_none_or(|id| id == row.id))
        };
        if wanted.iter().all(is_found) { Ok(table) } else { self.list() }
    }

    fn list(&self) -> anyhow::Result<Vec<Listed>> {
        self.lvs(&[])
    }

    fn lvs(&self, options: &[&str]) -> anyhow::Result<Vec<Listed>> {
        let arguments = [&["lvs", "--noheadings", "--separator", "|", "-o", COLUMNS], options].concat();
        let output = self.program.run(&arguments, VG_TOOL_TIMEOUT, None)?;
        parse_lvs(&String::from_utf8_lossy(&output)).context("cannot parse the output of vg-tool lvs")
    }

    /// The rows of `pvs` or `lvs` with these columns. `command` may have options. Sizes are in bytes.
    pub fn report<Row: DeserializeOwned>(&self, command: &str, columns: &str) -> anyhow::Result<Vec<Row>> {
        #[derive(Deserialize)]
        struct Answer<Row> {
            report: Vec<BTreeMap<String, Vec<Row>>>,
        }
        let options = ["--reportformat", "json", "--units", "b", "--nosuffix", "-o", columns];
        let arguments: Vec<_> = command.split(' ').chain(options).collect();
        let answer = serde_json::from_slice::<Answer<Row>>(&self.program.run(&arguments, VG_TOOL_TIMEOUT, None)?);
        let tables = answer.with_context(|| format!("cannot parse the output of vg-tool {command}"))?.report;
        Ok(tables.into_iter().flat_map(BTreeMap::into_values).flatten().collect())
    }

    /// Activates, parks or deactivates one volume. vg-tool is interrupted when `stop` becomes readable.
    pub fn set(&self, used: &Use, active: Active, stop: Option<BorrowedFd<'_>>) -> anyhow::Result<()> {
        let name = used.volume.to_string();
        self.program.run(&["lvchange", active.option(used), &name], VG_TOOL_TIMEOUT, stop).map(drop).context(name)
    }

    /// Activates a host-mirrored volume, from a stale leg if no in-sync leg is reachable.
    pub fn accept_stale(&self, used: &Use, reason: &str, stop: Option<BorrowedFd<'_>>) -> anyhow::Result<()> {
        let name = used.volume.to_string();
        self.program
            .run(&["lvchange", "-aey", "--accept-stale", reason, &name], VG_TOOL_TIMEOUT, stop)
            .map(drop)
            .context(name)
    }

    /// Runs `lvconvert` with the options `how`, for a volume that is to get extents on these disks.
    pub fn convert(&self, how: &[&str], volume: &str, disks: &[&str]) -> anyhow::Result<()> {
        self.program
            .run(&[&["lvconvert", "--yes"], how, &["--", volume], disks].concat(), VG_TOOL_TIMEOUT, None)
            .map(drop)
    }

    /// Runs `command` with `options` for these volumes.
    pub fn change(&self, command: &str, options: &[&str], volumes: &[String]) -> anyhow::Result<()> {
        let volumes: Vec<_> = volumes.iter().map(String::as_str).collect();
        self.program.run(&[&[command], options, &["--"], &volumes].concat(), VG_TOOL_TIMEOUT, None).map(drop)
    }

    /// Extends a volume to at least `size` bytes, on these disks or else on any. Erasing the new part can take hours.
    pub fn extend(&self, volume: &str, size: u64, disks: &[&str], stop: BorrowedFd<'_>) -> anyhow::Result<()> {
        self.run_long(&[&["lvextend", "--erase", "--size", &format!("{size}b"), "--", volume], disks].concat(), stop)
    }

    /// Runs a command for as long as it takes, or until `stop` is readable.
    pub fn run_long(&self, arguments: &[&str], stop: BorrowedFd<'_>) -> anyhow::Result<()> {
        self.program.run(arguments, Duration::from_secs(7 * 86_400), Some(stop)).map(drop)
    }

    /// Runs a command that may take hours. It prints its progress itself.
    pub fn run_shown(&self, arguments: &[&str]) -> anyhow::Result<()> {
        let what = || format!("vg-tool {}", arguments.join(" "));
        let status = self.program.command(arguments).status().with_context(what)?;
        if status.success() { Ok(()) } else { Err(anyhow!("{}: {status}", what())) }
    }

    /// Runs a command with `--test`. Shows its messages except the TEST MODE notice, as the real command may follow.
    pub fn try_out(&self, command: &str, arguments: &[&str]) -> anyhow::Result<()> {
        let arguments = [&[command, "--test", "--quiet"], arguments].concat();
        let what = || format!("vg-tool {}", arguments.join(" "));
        let output = self.program.command(&arguments).output().with_context(what)?;
        let messages = String::from_utf8_lossy(&output.stderr);
        for line in messages.lines().filter(|line| !line.contains("TEST MODE")) {
            log(format_args!("{}", line.trim_start()));
        }
        if output.status.success() { Ok(()) } else { Err(anyhow!("{}: {}", what(), output.status)) }
    }

    /// Puts a gate in front of each of these active volumes. A gate holds failed requests until vg-keeper decides.
    pub fn gate(&self, volumes: &[String]) -> anyhow::Result<()> {
        if volumes.is_empty() {
            return Ok(());
        }
        let arguments: Vec<_> = ["lvchange", "--gate"].into_iter().chain(volumes.iter().map(String::as_str)).collect();
        self.program.run(&arguments, VG_TOOL_TIMEOUT, None).map(drop).with_context(|| volumes.join(", "))
    }

    /// Checks that each volume has its device here. lvchange also exits with 0 if lvm.conf(5) excludes a volume from
    /// activation on this host.
    ///
    /// # Errors
    /// Names the volumes without a device.
    pub fn check_active(&self, volumes: &[Use]) -> anyhow::Result<()> {
        // Try the devices first: a report of vg-tool reads all disks, and would delay a failover.
        let has_device =
            |used: &Use| paths::volume_id(&Path::new("/dev").join(used.volume.to_string())).as_ref() == Some(&used.id);
        if volumes.iter().all(has_device) {
            return Ok(());
        }
        let table = self.list()?;
        let is_active = |used: &&Use| table.iter().any(|row| row.active && row.volume == used.volume);
        let left_out: Vec<_> =
            volumes.iter().filter(|used| !is_active(used)).map(|used| used.volume.to_string()).collect();
        if left_out.is_empty() {
            return Ok(());
        }
        let names = left_out.join(", ");
        bail!("{names}: not active on this host after lvchange: see activation/volume_list in /etc/lvm/lvm.conf")
    }

    /// Activates or deactivates several volumes. Tries again until `limit` has passed, because another host or the
    /// back end of an ended domain may still use a volume.
    pub fn set_all(&self, volumes: &[Use], active: Active, limit: Duration) -> anyhow::Result<()> {
        let polling = Polling::new(limit, RETRY_DELAY);
        let mut failures = Vec::new();
        for volume in volumes {
            while let Err(error) = self.set(volume, active, None) {
                if !polling.again() {
                    failures.push(format!("{error:#}"));
                    break;
                }
            }
        }
        if failures.is_empty() { Ok(()) } else { Err(anyhow!(failures.join("; "))) }
    }

    /// Deactivates the volumes of the domain `name`, except those that another domain of this host uses.
    pub fn deactivate(&self, run: &RunDir, name: &str, volumes: &[Use], limit: Duration) -> anyhow::Result<()> {
        // Keep other domains from starting to use a volume meanwhile: a start needs this lock to write its note.
        let _lock = run.lock_notes()?;
        // A damaged note is skipped. That is safe: its domain has the volumes open, so lvchange leaves them active.
        let mut others = Vec::new();
        for other in run.domains()?.into_iter().filter(|other| other != name) {
            if let Ok(Some(domain)) = run.read(&other) {
                others.extend(domain.disks);
            }
        }
        if volumes.is_empty() || others.is_empty() {
            return self.set_all(volumes, Active::No, limit);
        }
        let table = self.list()?;
        let in_use: Vec<_> = others.iter().filter_map(|disk| paths::volume_at(disk.path()?, &table)).collect();
        let free: Vec<_> =
            volumes.iter().filter(|used| in_use.iter().all(|row| row.volume != used.volume)).cloned().collect();
        self.set_all(&free, Active::No, limit)
    }
}

/// The volumes of these disks. Each one is listed once, with the domain's strongest access to it.
#[must_use]
pub fn uses(domain: &Domain, volume_disks: &[VolumeDisk]) -> Vec<Use> {
    let mut uses: Vec<Use> = Vec::new();
    for VolumeDisk { disk, lv } in volume_disks {
        let access = domain.disks[*disk].access;
        match uses.iter_mut().find(|used| used.id == lv.id) {
            Some(used) => used.access = used.access.max(access),
            None => uses.push(Use { volume: lv.volume.clone(), id: lv.id.clone(), access }),
        }
    }
    uses.sort_by(|a, b| a.volume.cmp(&b.volume));
    uses
}

const COLUMNS: &str =
    "vg_name,lv_name,vg_attr,lv_attr,vg_uuid,lv_uuid,lv_path,lv_dm_path,lv_kernel_major,lv_kernel_minor,lv_tags";

/// Parses the output of `vg-tool lvs`. Rows without a path are parts of other volumes, and are skipped.
fn parse_lvs(text: &str) -> anyhow::Result<Vec<Listed>> {
    let mut rows = Vec::new();
    for line in text.lines().filter(|line| !line.trim().is_empty()) {
        let unexpected = || anyhow!("unexpected line of output: `{line}'");
        let cells: Vec<_> = line.trim().split('|').collect();
        let [vg, lv, group, volume, vg_id, lv_id, path, mapper, major, minor, tags] = cells[..] else {
            return Err(unexpected());
        };
        if path.is_empty() {
            continue;
        }

        // The sixth character of vg_attr, as in wz--nc, marks a clustered group. The fifth and sixth of lv_attr, as in
        // -wi-ao----, mark an active volume and an open device, and the ninth a missing disk. A parked volume is
        // suspended.
        let has_attributes = group.len() == 6 && volume.len() >= 6 && group.is_ascii() && volume.is_ascii();
        if !has_attributes {
            return Err(unexpected());
        }
        rows.push(Listed {
            volume: format!("{vg}/{lv}").parse().map_err(|_| unexpected())?,
            id: format!("{vg_id}{lv_id}").replace('-', ""),
            clustered: group.ends_with('c'),
            active: matches!(volume.as_bytes()[4], b'a' | b's'),
            open: volume.as_bytes()[5] == b'o',
            lacks_disk: volume.starts_with('-') && volume.as_bytes().get(8) == Some(&b'p'),
            // A snapshot turns the first letter into `o`, but the seventh still tells the type.
            mirrored: volume.starts_with(['m', 'M', 'r', 'R']) || matches!(volume.as_bytes().get(6), Some(b'm' | b'r')),
            has_snapshot: volume.starts_with(['o', 'O']),
            merges: volume.starts_with('O'),
            tags: tags.split_terminator(',').map(String::from).collect(),
            path: path.to_owned(),
            mapper_path: mapper.to_owned(),
            device: match (major.parse(), minor.parse()) {
                (Ok(major), Ok(minor)) => Some((major, minor)),
                _ => None,
            },
        });
    }
    Ok(rows)
}

/// Replaces each path of a volume by the volume's canonical path. Another path, such as a link, could lead to a
/// different device on another host, or to nothing while the volume is inactive.
pub fn use_own_names(domain: &mut Domain, volume_disks: &[VolumeDisk]) {
    for VolumeDisk { disk, lv } in volume_disks {
        let path = domain.disks[*disk].path().and_then(Path::to_str);
        if path.is_some_and(|path| path != lv.path && path != lv.mapper_path) {
            domain.point_disk(*disk, &lv.path);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const TABLE: &str = "  vg|a|wz--nc|-wi-ao----|gg-1|ll-1|/dev/vg/a|/dev/mapper/vg-a|253|4|
  home|b|wz--n-|-wi-----p-|gg-2|ll-2|/dev/home/b|/dev/mapper/home-b|-1|-1|a,b
  home|pool|wz--n-|twi-aotz--|gg-2|ll-3||/dev/mapper/home-pool|253|7|

";

    #[test]
    fn vg_tools_table_is_read() {
        let rows = parse_lvs(TABLE).unwrap();
        let told: Vec<_> =
            rows.iter().map(|row| (row.clustered, row.active, row.open, row.device, row.id.as_str())).collect();
        assert_eq!(told, [(true, true, true, Some((253, 4)), "gg1ll1"), (false, false, false, None, "gg2ll2")]);
        assert_eq!((rows[0].lacks_disk, rows[1].lacks_disk), (false, true));
        assert_eq!(rows[0].volume.to_string(), "vg/a");
        for text in ["vg a", "vg|a|wz--nc", "vg|a|wz--n|-wi-a-----|g|l|/dev/vg/a|m|1|2|"] {
            assert!(parse_lvs(text).is_err(), "{text}");
        }
    }

    #[test]
    fn a_mirrored_volume_stays_one_while_it_has_a_snapshot() {
        let is_mirrored = |letters| parse_lvs(&TABLE.replace("-wi-ao----", letters)).unwrap()[0].mirrored;
        assert_eq!(["rwi-a-r---", "owi-a-r---", "owi-a-s---"].map(is_mirrored), [true, true, false]);
    }

    #[test]
    fn legs_and_layers_of_a_clustered_group_are_no_disks_for_guests() {
        let group = "g".repeat(32);
        let other = "h".repeat(32);
        let rows = parse_lvs(&TABLE.replace("gg-1", &group).replace("gg-2", &other)).unwrap();
        let ids = [format!("{group}leg"), format!("{group}ll1-real"), format!("{group}ll1"), format!("{other}leg")];
        assert_eq!(ids.map(|id| paths::is_hidden(&id, &rows)), [true, true, false, false]);
    }

    #[test]
    fn what_others_may_have_is_never_taken_exclusively() {
        let mut used = Use::alone("vg/a".parse().unwrap());
        assert_eq!((Active::Exclusive.option(&used), Active::Shared.option(&used)), ("-aey", "-asy"));
        used.access = Access::Read;
        assert_eq!((Active::Exclusive.option(&used), Active::No.option(&used)), ("-asy", "-an"));
    }
}
