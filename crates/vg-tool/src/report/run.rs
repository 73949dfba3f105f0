//! The steps that pvs, vgs and lvs share: read the options, scan the disks, sort and print the rows.

use super::layout::{Form, print};
use super::records::Records;
use super::{Field, Row, Scope, columns, sort, sort_keys};
use crate::active::{Devices, Mapper};
use crate::groups::{Group, World};
use crate::opts::{Opt, bad_value, opt};
use crate::say::error;
use crate::session::Session;
use crate::size::Shown;
use crate::stop::{Context, Result};

pub const OPTIONS: &[Opt] = &[
    opt("all", Some('a'), None, "also list hidden volumes and duplicate devices"),
    opt("options", Some('o'), Some("[+]FIELDS"), "the columns, separated by commas; + adds to the default ones"),
    opt("sort", Some('O'), Some("FIELDS"), "sort by these columns; with - in descending order"),
    opt("noheadings", None, None, "leave out the line with the column names"),
    opt("separator", None, Some("TEXT"), "print this between columns, and do not align them"),
    opt("aligned", None, None, "align columns also with --separator"),
    opt("nosuffix", None, None, "print sizes without their unit"),
    opt("units", None, Some("UNIT"), "r, h, b, s, k, m, g, t, p or e; capital letters for units of 1000"),
    opt("reportformat", None, Some("basic|json"), "print a table or JSON"),
    opt("segments", None, None, "lvs: print a row for each segment"),
    opt("foreign", None, None, "also list groups of other hosts"),
    opt("shared", None, None, "also list groups under lvmlockd"),
    opt("readonly", None, None, "accepted, and without effect"),
    opt("ignorelockingfailure", None, None, "accepted, and without effect"),
    opt("unquoted", None, None, "accepted, and without effect"),
];

/// The columns, the format and the scanned disks of a report. The rows are selected later.
pub struct Report<'a> {
    pub session: &'a Session,
    kind: &'static str,
    pub columns: Vec<&'static Field>,
    /// The kinds of columns that the report can have.
    allowed: &'static [Scope],
    pub world: &'a World,
    /// An empty row, which refers to no group, volume or disk yet.
    pub row: Row<'a>,
    form: Form,
}

impl<'a> Report<'a> {
    /// Sorts the rows by `--sort`, or by `keys`, and prints them.
    ///
    /// # Errors
    /// `--sort` names no column, or stdout is closed.
    pub fn finish(&self, mut rows: Vec<Row<'a>>, keys: &str) -> Result<()> {
        let keys = sort_keys(self.kind, self.session.options.value("sort").unwrap_or(keys), self.allowed)?;
        sort(&mut rows, &keys);
        print(&rows, &self.columns, &self.form)
    }
}

/// Reads the options and all disks, and calls `report` with them. `defaults` are the columns unless `-o` chooses others.
///
/// # Errors
/// An option has a wrong value, the disks cannot be read, or `report` fails.
pub fn make<T>(
    session: &Session,
    kind: &'static str,
    defaults: &[&str],
    allowed: &'static [Scope],
    report: impl FnOnce(&Report<'_>) -> Result<T>,
) -> Result<T> {
    let options = &session.options;
    let columns = columns(kind, defaults, options.values("options"), allowed)?;
    let shown = Shown::parse(
        options.value("units").or(session.conf.text("global", "units")).unwrap_or("r"),
        !options.has("nosuffix"),
    )
    .map_err(|stop| stop.then(format_args!("Run `{} --help' for more information.", session.command)))?;
    let form = match options.value("reportformat").or(session.conf.text("report", "output_format")) {
        None | Some("basic") => Form::Basic {
            headings: !options.has("noheadings"),
            separator: options.value("separator").map(str::to_owned),
            aligned: options.has("aligned"),
        },
        Some("json") => Form::Json(kind),
        Some(other) => return Err(bad_value("reportformat", other)),
    };
    let switched_off = !session.activation_allowed()?;
    if switched_off {
        session.say.warning("Activation disabled. No device-mapper interaction will be attempted.");
    }
    let world = session.look()?;
    let mapper: Option<&dyn Mapper> = session.mapper();
    let devices = Devices::list(mapper).at("device-mapper")?;
    let dev_dir = session.conf.dev_dir().to_string_lossy().into_owned();
    let records = Records::default();
    let row = Row {
        world: &world,
        shown,
        devices: &devices,
        records: &records,
        mapper,
        switched_off,
        dev_dir: &dev_dir,
        view: None,
        pv: None,
        lv: None,
        segment: None,
    };
    report(&Report { session, kind, columns, allowed, world: &world, row, form })
}

/// Whether the report may show a group. If not, and the user named the group, that is an error.
fn is_shown(report: &Report<'_>, group: &Group, named: bool, failed: &mut bool) -> bool {
    let (session, vg) = (report.session, &group.vg);
    let foreign = !session.conf.owns(vg.system_id.as_deref());
    let Err(stop) = session.check_access(vg) else { return true };
    if session.options.has(if foreign { "foreign" } else { "shared" }) {
        return true;
    }
    // Warn also on a host without a system id: it may have lost its id, and the group may be its own.
    if named || (foreign && session.conf.system_id().is_none()) {
        error(&stop.message);
    }
    *failed |= named;
    false
}

/// The groups `named`, or all if none is named. Prints their warnings, and sets `failed` if one cannot be shown.
pub fn groups<'a>(report: &Report<'a>, named: &[String], failed: &mut bool) -> Vec<&'a Group> {
    let world = report.world;
    let concerned = |group: &Group| named.is_empty() || named.contains(&group.vg.name);
    report.session.warn(world, concerned);
    if named.is_empty() {
        return world.groups.iter().filter(|group| is_shown(report, group, false, failed)).collect();
    }
    let mut chosen: Vec<&Group> = Vec::new();
    for name in named {
        match world.group(name) {
            Ok(group) if is_shown(report, group, true, failed) => chosen.push(group),
            Ok(_) => {}
            Err(stop) => {
                error(&stop.message);
                *failed = true;
            }
        }
    }
    chosen
}
