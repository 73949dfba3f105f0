//! The tables of pvs, vgs and lvs. pvdisplay, vgdisplay and lvdisplay print them with `--columns`.

use nines_proto::ctl::utc;

use super::{Row, Scope, make, select};
use crate::each::exit_code;
use crate::session::Session;
use crate::stop::Result;

const PV_COLUMNS: &[&str] = &["pv_name", "vg_name", "pv_fmt", "pv_attr", "pv_size", "pv_free"];
const VG_COLUMNS: &[&str] = &["vg_name", "pv_count", "lv_count", "snap_count", "vg_attr", "vg_size", "vg_free"];
const LV_COLUMNS: &[&str] = &[
    "lv_name",
    "vg_name",
    "lv_attr",
    "lv_size",
    "pool_lv",
    "origin",
    "data_percent",
    "metadata_percent",
    "move_pv",
    "mirror_log",
    "copy_percent",
    "convert_lv",
];
const SEGMENT_COLUMNS: &[&str] = &["lv_name", "vg_name", "lv_attr", "stripes", "segtype", "seg_size"];

/// Prints the table of physical volumes, and returns the exit code.
///
/// # Errors
/// As [`make`].
pub fn pvs(session: &Session) -> Result<u8> {
    make(session, "pv", PV_COLUMNS, &[Scope::Pv, Scope::Vg], |report| {
        select::pvs(report, &mut |rows| report.finish(rows, "pv_name")).map(exit_code)
    })
}

/// Prints the table of groups, and returns the exit code.
///
/// # Errors
/// As [`make`].
pub fn vgs(session: &Session) -> Result<u8> {
    make(session, "vg", VG_COLUMNS, &[Scope::Vg], |report| {
        select::vgs(report, &mut |rows| report.finish(rows, "vg_name")).map(exit_code)
    })
}

/// Prints the table of volumes, and returns the exit code.
///
/// # Errors
/// As [`make`].
pub fn lvs(session: &Session) -> Result<u8> {
    let options = &session.options;
    let defaults = if options.has("segments") { SEGMENT_COLUMNS } else { LV_COLUMNS };
    make(session, "lv", defaults, &[Scope::Lv, Scope::Segment, Scope::Vg], |report| {
        let complete = select::lvs(report, &mut |rows| {
            // Skip the warning if `-o` is given: scripts choose their columns, and should not wait for the cluster.
            if !options.has("options") {
                rows.iter().for_each(|row| warn_if_old(session, row));
            }
            if !report.columns.iter().any(|column| column.scope == Scope::Segment) {
                return report.finish(rows, "vg_name,lv_name");
            }
            report.finish(rows.into_iter().flat_map(Row::segments).collect(), "vg_name,lv_name,seg_start")
        })?;
        Ok(exit_code(complete))
    })
}

fn warn_if_old(session: &Session, row: &Row<'_>) {
    let Some((domain, copy)) = row.copy().filter(|(_, copy)| !copy.current) else { return };
    let (volume, since) = (&copy.volume, utc(copy.since));
    let state = copy.progress().unwrap_or_else(|| copy.why.clone());
    session.say.warning(format_args!("{volume} is an old copy of domain {domain} since {since}: {state}."));
}
