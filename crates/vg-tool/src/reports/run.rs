//! The options of all reports, and what all rows of one report share.

use std::cell::OnceCell;

use super::cell::Style;
use super::records::Records;
use super::{Row, SELECT, View};
use crate::args::options::{Opt, opt};
use crate::args::stop::{Context, Result};
use crate::changes::session::Session;
use crate::devices::{Devices, Mapper};
use crate::disks::groups::World;

pub const OPTIONS: &[Opt] = &[
    opt("all", Some('a'), None, "also list hidden volumes, duplicate devices and disks without a label"),
    opt("options", Some('o'), Some("[+-#]FIELDS"), "the columns; + adds, - removes, # hides if empty; see -o help"),
    opt("sort", Some('O'), Some("FIELDS"), "sort by these columns; with - in descending order"),
    SELECT[0],
    opt("segments", None, None, "lvs, pvs: print a row for each segment"),
    opt("noheadings", None, None, "leave out the line with the column names"),
    opt("separator", None, Some("TEXT"), "print this between columns, and do not align them"),
    opt("aligned", None, None, "align columns also with --separator"),
    opt("unbuffered", None, None, "do not sort the rows, or align them with each other"),
    opt("rows", None, None, "print a line for each field"),
    opt("nameprefixes", None, None, "print values as LVM2_FIELD='value', for a shell"),
    opt("unquoted", None, None, "with --nameprefixes: leave out the quotes"),
    opt("binary", None, None, "print flags as 0 and 1"),
    opt("nosuffix", None, None, "print sizes without their unit"),
    opt("units", None, Some("[N]UNIT"), "r, h, b, s, k, m, g, t, p or e; capital letters for units of 1000"),
    opt("reportformat", None, Some("FORMAT"), "basic: a table; json: all values as strings; json_std: with types"),
    opt("configreport", None, Some("TABLE"), "the next -o, -O and -S are for this table: vg, pv, lv, pvseg or seg"),
    opt("foreign", None, None, "also list groups of other hosts"),
    opt("shared", None, None, "also list groups under lvmlockd"),
    opt("readonly", None, None, "accepted, and without effect"),
    opt("ignorelockingfailure", None, None, "accepted, and without effect"),
    opt("ignoreskippedcluster", None, None, "accepted, and without effect"),
];

/// The disks, the kernel and the cluster, as one report sees them.
pub struct Report<'a> {
    pub session: &'a Session,
    pub world: &'a World,
    /// A view of each of [`World::groups`], made at its first use.
    views: &'a [OnceCell<View<'a>>],
    pub style: Style<'a>,
    pub devices: Devices,
    pub records: Records,
    pub mapper: Option<&'a dyn Mapper>,
    /// Why device-mapper is unavailable: true if it was switched off, false if the kernel lacks it.
    pub switched_off: bool,
    pub dev_dir: String,
}

impl<'a> Report<'a> {
    /// Calls `work` with a report on `world`.
    ///
    /// # Errors
    /// An option has a wrong value, the kernel does not answer, or `work` fails.
    pub fn on<T>(
        session: &Session,
        world: &World,
        work: impl for<'r> FnOnce(&'r Report<'r>) -> Result<T>,
    ) -> Result<T> {
        let views: Vec<_> = world.groups.iter().map(|_| OnceCell::new()).collect();
        work(&Report {
            session,
            world,
            views: &views,
            style: Style::of(session)?,
            devices: Devices::list(session.mapper()).at("device-mapper")?,
            records: Records::default(),
            mapper: session.mapper(),
            switched_off: !session.activation_allowed()?,
            dev_dir: session.conf.dev_dir().to_string_lossy().into_owned(),
        })
    }

    /// The row of the group with this index in [`World::groups`], or a row without a group.
    pub fn row(&'a self, group: Option<usize>) -> Row<'a> {
        let view = group.map(|at| self.views[at].get_or_init(|| View::new(&self.world.groups[at])));
        Row { report: self, view, disk: None, run: None, lv: None, segment: None, is_selected: true }
    }
}

/// Reads all disks, and calls `work` with a report on them. It is the last step of a command.
///
/// # Errors
/// As [`Report::on`], or the disks cannot be read.
pub fn make<T>(session: &Session, work: impl for<'r> FnOnce(&'r Report<'r>) -> Result<T>) -> Result<T> {
    if !session.activation_allowed()? {
        session.say.warning("Activation disabled. No device-mapper interaction will be attempted.");
    }
    // The end of the process frees a large group much faster than dropping it would.
    Report::on(session, &std::mem::ManuallyDrop::new(session.read_disks()?), work)
}
