//! Finds the rows that a command line asks for. Each function passes them to `print`, in the order of the metadata, and
//! returns whether everything that the command line names was found.

use lvm2_format::roles::Role;

use super::run::{Report, groups};
use super::{PvRow, Row, View};
use crate::say::error;
use crate::stop::Result;
use crate::target::{self, Selection};

/// Takes the selected rows.
pub type Print<'p> = &'p mut dyn FnMut(Vec<Row<'_>>) -> Result<()>;

/// Selects the rows of physical volumes: first those in groups, then the free ones.
///
/// # Errors
/// `print` fails.
pub fn pvs(report: &Report<'_>, print: Print<'_>) -> Result<bool> {
    let options = &report.session.options;
    let world = report.world;
    let mut failed = false;
    let views: Vec<View<'_>> = groups(report, &[], &mut failed).into_iter().map(View::new).collect();
    let mut named: Vec<&str> = Vec::new();
    for path in &options.args {
        match crate::dev::named(&world.devices, path) {
            Ok(device) => named.push(device.path.to_str().unwrap_or_default()),
            Err(_) => {
                error(format_args!("Cannot use {path}: device not found"));
                failed = true;
            }
        }
    }
    let mut rows: Vec<Row<'_>> = views.iter().flat_map(|view| Row { view: Some(view), ..report.row }.pvs()).collect();
    for (at, found) in world.pvs.iter().enumerate() {
        let outdated = world.groups.iter().any(|group| group.outdated.contains(&at));
        if world.group_of(at).is_none() && !outdated {
            let pv = PvRow { found: Some(found), index: None, duplicate: false };
            rows.push(Row { pv: Some(pv), ..report.row });
        }
    }
    if options.has("all") {
        for found in &world.duplicates {
            let pv = PvRow { found: Some(found), index: None, duplicate: true };
            rows.push(Row { pv: Some(pv), ..report.row });
        }
    }
    if !options.args.is_empty() {
        let path = |row: &Row<'_>| row.found().map(|found| found.device.name());
        for name in &named {
            if !rows.iter().any(|row| path(row).as_deref() == Some(name)) {
                error(format_args!("Failed to find physical volume \"{name}\"."));
                failed = true;
            }
        }
        rows.retain(|row| path(row).is_some_and(|path| named.contains(&path.as_str())));
    }
    print(rows)?;
    Ok(!failed)
}

/// Selects the rows of volume groups.
///
/// # Errors
/// An argument is not the name of a group, or `print` fails.
pub fn vgs(report: &Report<'_>, print: Print<'_>) -> Result<bool> {
    let mut failed = false;
    let named = target::groups(report.session)?;
    let views: Vec<View<'_>> = groups(report, &named, &mut failed).into_iter().map(View::new).collect();
    print(views.iter().map(|view| Row { view: Some(view), ..report.row }).collect())?;
    Ok(!failed)
}

/// Selects the rows of logical volumes.
///
/// # Errors
/// An argument is not the name of a group or a volume, or `print` fails.
pub fn lvs(report: &Report<'_>, print: Print<'_>) -> Result<bool> {
    let (session, options) = (report.session, &report.session.options);
    let all = options.has("all");
    let mut failed = false;
    let selections = Selection::parse(&session.conf, &options.args)?;
    let vgs: Vec<String> = selections.iter().map(|selection| selection.vg.clone()).collect();
    let views: Vec<View<'_>> = groups(report, &vgs, &mut failed).into_iter().map(View::new).collect();
    let mut rows = Vec::new();
    for view in &views {
        let vg = &view.group.vg;
        let selection = selections.iter().find(|selection| selection.vg == vg.name);
        if vg.is_exported() {
            if selection.is_some() {
                error(format_args!("Volume group {} is exported", vg.name));
                failed = true;
            }
            continue;
        }
        failed |= selection.is_some_and(|selection| !selection.check_names(vg));
        let names = selection.and_then(|selection| selection.lvs.as_ref());
        let mut lvs: Vec<_> = vg.lvs.iter().collect();
        // LVM2 lists thin pools first.
        lvs.sort_by_key(|lv| !lv.is_pool());
        for lv in lvs {
            let is_wanted = names.map_or(all || view.roles.is_visible(lv), |names| names.contains(&lv.name));
            if !is_wanted || view.roles.role(lv) == Role::Tie {
                continue;
            }
            rows.push(Row { view: Some(view), lv: Some(lv), ..report.row });
        }
    }
    print(rows)?;
    Ok(!failed)
}
