//! lvs: lists logical volumes.

use lvm2_format::roles::Role;
use nines_proto::ctl::utc;

use crate::cmd::Command;
use crate::each::exit_code;
use crate::report::{OPTIONS, Row, Scope, View, groups, make};
use crate::say::error;
use crate::session::Session;
use crate::stop::Result;
use crate::target::Selection;

pub const COMMAND: Command = Command {
    name: "lvs",
    about: "list logical volumes",
    usage: "[-a] [-o FIELDS] [VG|VG/LV...]",
    examples: &[
        ("lvs pool", "the volumes of one group; an a in the fifth place of Attr marks an active one"),
        ("lvs -o +devices", "where each volume lies"),
        ("lvs --noheadings -o lv_path,lv_active pool/web-00", "one volume, for a script"),
    ],
    options: &[OPTIONS],
    run,
};

const COLUMNS: &[&str] = &[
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

fn run(session: &Session) -> Result<u8> {
    let options = &session.options;
    let defaults = if options.has("segments") { SEGMENT_COLUMNS } else { COLUMNS };
    let all = options.has("all");
    make(session, "lv", defaults, &[Scope::Lv, Scope::Segment, Scope::Vg], |report| {
        let by_segment = report.columns.iter().any(|column| column.scope == Scope::Segment);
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
            for lv in &vg.lvs {
                let is_wanted = names.map_or(all || view.roles.is_visible(lv), |names| names.contains(&lv.name));
                if !is_wanted || view.roles.role(lv) == Role::Tie {
                    continue;
                }
                let row = Row { view: Some(view), lv: Some(lv), ..report.row() };
                // Programs choose their columns, and need not wait for the cluster's answer.
                if !options.has("options") {
                    warn_if_old(session, &row);
                }
                if by_segment {
                    rows.extend(lv.segments.iter().map(|segment| Row { segment: Some(segment), ..row }));
                } else {
                    rows.push(row);
                }
            }
        }
        let keys = if by_segment { "vg_name,lv_name,seg_start" } else { "vg_name,lv_name" };
        report.finish(rows, keys)?;
        Ok(exit_code(!failed))
    })
}

fn warn_if_old(session: &Session, row: &Row<'_>) {
    let Some((domain, copy)) = row.copy().filter(|(_, copy)| !copy.current) else { return };
    let (volume, since) = (&copy.volume, utc(copy.since));
    let state = copy.progress().unwrap_or_else(|| copy.why.clone());
    session.say.warning(format_args!("{volume} is an old copy of domain {domain} since {since}: {state}."));
}
