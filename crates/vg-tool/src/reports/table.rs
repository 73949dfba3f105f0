//! The tables of pvs, vgs and lvs. pvdisplay, vgdisplay and lvdisplay print them with `--columns`.

use nines_proto::ctl::utc;

use super::layout::Layout;
use super::plan::Plan;
use super::records::RecordedCopy;
use super::row::Disk;
use super::select::Arguments;
use super::{Row, Scope, make};
use crate::args::keep_going::exit_code;
use crate::args::stop::Result;
use crate::changes::session::Session;

/// Prints the table of groups, volumes or physical volumes, and returns the exit code.
///
/// # Errors
/// As [`make`] and [`Plan::new`].
pub fn run(session: &Session, objects: Scope) -> Result<u8> {
    let options = &session.options;
    let base = match (objects, options.has("segments")) {
        (Scope::Lv, true) => Scope::Segment,
        (Scope::Pv, true) => Scope::Run,
        (Scope::Pv, false) => Scope::Label,
        _ => objects,
    };
    let layout = Layout::of(session)?;
    let plan = Plan::new(session, base)?;
    let arguments = Arguments::parse(session, objects, &options.args)?;
    make(session, |report| {
        arguments.warn(report);
        let mut found = arguments.find(report, options.has("all"));
        // Skip the warning if `-o` is given: scripts choose their columns, and should not wait for the cluster.
        if !options.has("options") {
            for row in &found.rows {
                warn_if_stale(session, row);
            }
        }
        if plan.scope == Scope::Label {
            found.rows.retain(|row| !matches!(row.disk, Some(Disk::Unlabelled(_))));
        }
        let rows = plan.rows(found.rows, options.has("all"));
        layout.print(&[vec![layout.table(&plan, &rows)]]).map(|()| exit_code(found.is_complete))
    })
}

fn warn_if_stale(session: &Session, row: &Row<'_>) {
    let Some(RecordedCopy { domain, record: copy }) = row.copy() else { return };
    if copy.is_in_sync() {
        return;
    }

    let role = match domain {
        Some(domain) => format!("copy of domain {domain}"),
        None => "leg".to_owned(),
    };
    let volume = &copy.volume;
    let since = utc(copy.since);
    let state = copy.progress().unwrap_or_else(|| copy.why.to_string());
    session.say.warning(format_args!("{volume} is a stale {role} since {since}: {state}."));
}
