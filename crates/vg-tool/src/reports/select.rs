//! Finds the groups, volumes or disks that arguments name, directly or as `@tag`. No argument stands for all of them.

use std::collections::{BTreeSet, HashMap, HashSet};
use std::os::unix::fs::FileTypeExt;

use lvm2_format::Vg;

use super::row::Disk;
use super::{Report, Row, Scope};
use crate::args::keep_going::each;
use crate::args::say::error;
use crate::args::stop::{Result, Stop, wrong_usage};
use crate::changes::session::Session;
use crate::changes::target::{self, Named};

/// The arguments of a command.
#[derive(Debug)]
pub struct Arguments {
    /// What the command works on: `Vg`, `Lv` or `Pv`.
    pub base: Scope,
    /// Whether there are no arguments, which stands for all objects.
    is_empty: bool,
    tags: Vec<String>,
    /// Every group that an argument mentions, once.
    groups: Vec<String>,
    /// For each of them the volumes that are named. `None` among them: the whole group is named.
    volumes: HashMap<String, HashSet<Option<String>>>,
    /// The devices that are named.
    paths: Vec<String>,
}

/// The objects that a command works on.
pub struct Objects<'a> {
    pub rows: Vec<Row<'a>>,
    /// Whether everything that has been named is among them.
    pub is_complete: bool,
}

impl Arguments {
    /// # Errors
    /// An argument is neither a tag nor a name of such an object.
    pub fn parse(session: &Session, base: Scope, args: &[String]) -> Result<Self> {
        let mut tags = Vec::new();
        let mut groups = Vec::new();
        let mut paths = Vec::new();
        let mut volumes = HashMap::<_, HashSet<_>>::new();
        for text in args {
            if let Some(tag) = text.strip_prefix('@') {
                if tag.is_empty() {
                    return Err(wrong_usage(session.command, "Skipping invalid tag: @"));
                }
                tags.push(tag.to_owned());
            } else if base == Scope::Pv {
                paths.push(text.clone());
            } else {
                let Named { vg, lv } = match base {
                    Scope::Vg => Named { vg: target::group(session, text)?, lv: None },
                    _ => Named::volume(&session.conf, text).map_err(|stop| Stop::failed(stop.message))?,
                };
                if !volumes.contains_key(&vg) {
                    groups.push(vg.clone());
                }
                volumes.entry(vg).or_default().insert(lv);
            }
        }
        Ok(Self { base, is_empty: args.is_empty(), tags, groups, volumes, paths })
    }

    fn has_tag(&self, tags: &[String]) -> bool {
        self.is_empty || tags.iter().any(|tag| self.tags.contains(tag))
    }

    pub fn names_group(&self, vg: &Vg) -> bool {
        self.volumes.contains_key(&vg.name)
    }

    /// Prints the warnings about the disks, and about the groups that the arguments may concern.
    pub fn warn(&self, report: &Report<'_>) {
        report.session.warn(report.world, |group| self.searches_all() || self.names_group(&group.vg));
    }

    fn searches_all(&self) -> bool {
        self.groups.is_empty() || !self.tags.is_empty()
    }

    /// Finds the objects, and prints an error for each name that has none. `all` is the value of `--all`.
    pub fn find<'a>(&self, report: &'a Report<'a>, all: bool) -> Objects<'a> {
        let world = report.world;
        let mut rows = Vec::new();
        let mut is_complete = each(&self.groups, |name| {
            // As in LVM2, a name beside a tag need not exist.
            if !self.tags.is_empty() && world.groups.iter().all(|group| group.vg.name != *name) {
                return Ok(true);
            }
            let at = world.index_of(name)?;
            check_shown(report.session, &world.groups[at].vg)?;
            self.add(report.row(Some(at)), all, &mut rows);
            self.check_volumes(report.row(Some(at)))
        });
        let others = world.groups.iter().enumerate().filter(|(_, it)| self.searches_all() && !self.names_group(&it.vg));
        for (at, group) in others {
            let conf = &report.session.conf;
            match check_shown(report.session, &group.vg) {
                Ok(()) => self.add(report.row(Some(at)), all, &mut rows),
                // A host without a system id may have lost its id, and the group may be its own.
                Err(stop) if !conf.owns(group.vg.system_id.as_deref()) && conf.system_id().is_none() => {
                    error(stop.message);
                }
                Err(_) => {}
            }
        }
        if self.base == Scope::Pv {
            let loose = disks_without_group(report, all).filter(|row| self.is_empty || row.found().is_some());
            rows.extend(self.wanted_disks(report, loose));
            is_complete &= each(&self.paths, |path| check_disk_found(report, &rows, path));
        }
        Objects { rows, is_complete }
    }

    /// Appends to `rows` the objects in one group.
    pub fn add<'a>(&self, group: Row<'a>, all: bool, rows: &mut Vec<Row<'a>>) {
        let Some(vg) = group.vg() else { return };
        let names = self.volumes.get(&vg.name);
        let is_whole = self.has_tag(&vg.tags) || names.is_some_and(|names| names.contains(&None));
        match self.base {
            Scope::Vg if is_whole => rows.push(group),
            Scope::Vg => {}
            Scope::Pv => rows.extend(self.wanted_disks(group.report, group.pvs())),
            _ if vg.is_exported() => {}
            _ => {
                let names: HashSet<&str> = names.into_iter().flatten().filter_map(Option::as_deref).collect();
                rows.extend(group.lvs(true).filter(|row| {
                    let Some(lv) = row.lv else { return false };
                    let is_chosen = is_whole || self.has_tag(&lv.tags);
                    names.contains(&*lv.name) || (is_chosen && (all || row.is_visible()))
                }));
            }
        }
    }

    fn wanted_disks<'a>(&self, report: &Report<'a>, rows: impl Iterator<Item = Row<'a>>) -> Vec<Row<'a>> {
        let named: Vec<_> =
            self.paths.iter().flat_map(|path| crate::disks::dev::named(&report.world.devices, path)).collect();
        let is_named = |row: &Row<'_>| row.device().is_some_and(|device| named.contains(&device));
        rows.filter(|row| self.has_tag(row.pv_record().map_or(&[], |pv| &pv.tags)) || is_named(row)).collect()
    }

    /// Prints an error for each named volume that the group lacks. Returns whether it has all.
    fn check_volumes(&self, group: Row<'_>) -> Result<bool> {
        let (Scope::Lv, Some(vg)) = (self.base, group.vg()) else { return Ok(true) };
        if vg.is_exported() {
            return Err(Stop::failed(format_args!("Volume group {} is exported", vg.name)));
        }
        let names = &self.volumes[&vg.name];
        if names.contains(&None) {
            return Ok(true);
        }
        let sorted: BTreeSet<&String> = names.iter().flatten().collect();
        Ok(each(sorted, |name| {
            lvm2_edit::find(vg, name)?;
            Ok(true)
        }))
    }
}

/// Checks that the disk with this path is among `rows`.
fn check_disk_found(report: &Report<'_>, rows: &[Row<'_>], path: &str) -> Result<bool> {
    let device =
        crate::disks::dev::find(&report.world.devices, path).map_err(|stop| match std::fs::metadata(path) {
            Ok(file) if file.file_type().is_block_device() => stop,
            _ => Stop::failed(format_args!("Cannot use {path}: device not found")),
        })?;
    if !rows.iter().any(|row| row.device() == Some(device)) {
        return Err(lvm2_edit::Refusal::NoSuchPv(path.to_owned()).into());
    }
    Ok(true)
}

/// The physical volumes in no group. With `all`, also every other device that no group uses.
pub fn disks_without_group<'a>(report: &'a Report<'a>, all: bool) -> impl Iterator<Item = Row<'a>> {
    let world = report.world;
    let is_orphan =
        |at: &usize| world.group_of(*at).is_none() && !world.groups.iter().any(|it| it.outdated.contains(at));
    let orphans = (0..world.pvs.len()).filter(is_orphan).map(|at| Disk::Orphan(&world.pvs[at]));
    let unlabelled = world.devices.iter().filter(|device| {
        device.part_of.is_none() && !world.pvs.iter().chain(&world.duplicates).any(|found| found.device == **device)
    });
    let others = world.duplicates.iter().map(Disk::Duplicate).chain(unlabelled.map(Disk::Unlabelled));
    orphans.chain(all.then_some(others).into_iter().flatten()).map(|disk| report.row(None).with_disk(disk))
}

/// Checks that this host may use the group, or that an option asks for such groups.
fn check_shown(session: &Session, vg: &Vg) -> Result<()> {
    let option = if session.conf.owns(vg.system_id.as_deref()) { "shared" } else { "foreign" };
    if session.options.has(option) { Ok(()) } else { session.check_access(vg) }
}
