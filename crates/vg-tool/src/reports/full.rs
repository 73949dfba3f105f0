//! fullreport: five tables for each group, all from one reading of the disks.

use super::layout::Layout;
use super::plan::Plan;
use super::select::{Arguments, disks_without_group};
use super::{Row, Scope, make};
use crate::args::keep_going::exit_code;
use crate::args::stop::{Result, Stop};
use crate::changes::session::Session;

/// Prints the tables, and returns the exit code.
///
/// # Errors
/// As [`make`], or a table has a field that belongs to another one.
pub fn run(session: &Session) -> Result<u8> {
    // One table each for the group, its disks, its volumes, the segments of the disks, and those of the volumes.
    let plans = [Scope::Vg, Scope::Pv, Scope::Lv, Scope::Run, Scope::Segment].map(|base| Plan::new(session, base));
    let plans = plans.into_iter().collect::<Result<Vec<_>>>()?;
    if let Some(plan) = plans.iter().find(|plan| plan.scope != plan.base) {
        let table = plan.base.name();
        let other = plan.scope.name();
        return Err(Stop::failed(format_args!(
            "The {table} report was given fields that belong after --configreport {other}."
        )));
    }
    let options = &session.options;
    let layout = Layout::of(session)?;
    let arguments = Arguments::parse(session, Scope::Vg, &options.args)?;
    make(session, |report| {
        arguments.warn(report);
        let groups = arguments.find(report, false);
        let table =
            |plan: &Plan, objects: &[Row<'_>]| layout.table(plan, &plan.rows(objects.to_vec(), options.has("all")));
        let mut objects: Vec<Vec<String>> =
            groups.rows.iter().map(|group| plans.iter().map(|plan| table(plan, &[*group])).collect()).collect();
        let orphans: Vec<_> = disks_without_group(report, false).collect();
        if options.args.is_empty() && !orphans.is_empty() {
            let of_disks = plans.iter().filter(|plan| matches!(plan.base, Scope::Pv | Scope::Run));
            objects.push(of_disks.map(|plan| table(plan, &orphans)).collect());
        }
        layout.print(&objects)?;
        Ok(exit_code(groups.is_complete))
    })
}
