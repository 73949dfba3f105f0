//! `@tag` and `--select` for the commands that change things. They become plain names before the command runs, so no
//! command has code for them.
//!
//! The names are found without a lock. So when the command has locked a group, they are checked once more.

use std::cell::RefCell;
use std::collections::{HashMap, HashSet};

use lvm2_format::Id;

use crate::args::keep_going::exit_code;
use crate::args::options::Opt;
use crate::args::stop::{OK, Result, Stop, wrong_usage};
use crate::changes::session::{Selection, Session};
use crate::commands::Command;
use crate::disks::groups::World;
use crate::reports::select::Arguments;
use crate::reports::{Condition, Report, Row, SELECT, Scope};

/// What the tags and the selection of a command line have picked.
#[derive(Debug)]
struct Selected {
    arguments: Arguments,
    condition: Condition,
    /// The groups with picked objects, each with the names that are not checked under its lock yet.
    groups: RefCell<HashMap<Id, Vec<String>>>,
}

/// Whether a command's arguments name volumes, groups or disks, and how many other arguments come before them. `None`:
/// the command takes no tags and no selection from here.
fn objects_of(command: &str) -> Option<(Scope, usize)> {
    match command {
        "lvchange" | "lvremove" | "vgmknodes" => Some((Scope::Lv, 0)),
        "vgchange" | "vgremove" | "vgexport" | "vgimport" | "vgck" | "vgcfgbackup" => Some((Scope::Vg, 0)),
        "pvchange" => Some((Scope::Pv, 0)),
        "vgreduce" => Some((Scope::Pv, 1)),
        _ => None,
    }
}

/// The option `--select`, if the command has it from here.
pub fn options(command: &str) -> &'static [Opt] {
    if objects_of(command).is_some_and(|(_, before)| before == 0) { SELECT } else { &[] }
}

fn name(base: Scope, row: &Row<'_>) -> String {
    row.text(match base {
        Scope::Vg => "vg_name",
        Scope::Pv => "pv_name",
        _ => "lv_full_name",
    })
}

/// Runs a command, with names in place of its tags and its selection.
///
/// # Errors
/// The selection is wrong, or the command fails.
pub fn run(command: &Command, mut session: Session) -> Result<u8> {
    let options = &session.options;
    let Some((base, at)) = objects_of(command.name) else { return (command.run)(&session) };
    let has_tag = options.args.iter().skip(at).any(|it| it.starts_with('@'));
    if !has_tag && !options.has("select") {
        return (command.run)(&session);
    }
    check_options(&session)?;
    let (before, args) = options.args.split_at(at);
    let within = before.first().map(|name| crate::changes::target::group(&session, name)).transpose()?;
    let arguments = Arguments::parse(&session, base, args)?;
    let condition = Condition::parse(base, options.value("select").unwrap_or_default())?;
    let mut names = before.to_vec();
    let mut groups = HashMap::<_, Vec<_>>::new();
    let is_complete = Report::on(&session, &session.read_disks()?, |report| {
        if let Some(name) = &within {
            // Fail if there is no such group.
            report.world.group(name)?;
        }
        let mut found = arguments.find(report, false);
        condition.retain(base, &mut found.rows);
        for row in &found.rows {
            let name = name(base, row);
            let is_usable = row.vg().is_some_and(|vg| {
                within.as_ref().is_none_or(|name| *name == vg.name)
                    && (arguments.names_group(vg) || vg.is_exported() == (command.name == "vgimport"))
            });
            if is_usable || args.contains(&name) {
                if let Some(vg) = row.vg() {
                    groups.entry(vg.id).or_default().push(name.clone());
                }
                names.push(name);
            }
        }
        Ok(found.is_complete)
    })?;
    // Without names, some commands would work on everything.
    if names.len() == at {
        return Ok(exit_code(is_complete));
    }
    session.options.args = names;
    session.options.remove("select");
    session.selection = Some(Box::new(Selected { arguments, condition, groups: groups.into() }));
    (command.run)(&session).map(|code| if code == OK { exit_code(is_complete) } else { code })
}

fn check_options(session: &Session) -> Result<()> {
    let options = &session.options;
    let what = match options.values("select").collect::<Vec<_>>()[..] {
        _ if options.has("all") => "--all cannot be combined with tags or a selection.",
        [_, _, ..] => "Give --select once, and join the conditions with && or ||.",
        // This may be a script's empty variable.
        [text] if text.trim().is_empty() => "The selection is empty. To select everything, write: --select all",
        _ if options.has("accept-stale") => "--accept-stale discards data, so it needs names, not tags or a selection.",
        _ => return Ok(()),
    };
    Err(wrong_usage(session.command, what))
}

impl Selection for Selected {
    fn index_of(&self, world: &World, name: &str) -> Result<usize> {
        let groups = self.groups.borrow();
        let mut found =
            world.groups.iter().enumerate().filter(|(_, it)| it.vg.name == name && groups.contains_key(&it.vg.id));
        if let (Some((at, _)), None) = (found.next(), found.next()) { Ok(at) } else { world.index_of(name) }
    }

    fn confirm(&self, session: &Session, world: &World, at: usize) -> Result<()> {
        let Self { arguments, condition, groups } = self;
        let vg = &world.groups[at].vg;
        let changed = |name: &String| {
            Stop::failed(format_args!("{name} has changed since it was selected. Nothing was done in VG {}.", vg.name))
                .then("Run the command again.")
        };
        let mut groups = groups.borrow_mut();
        let names = groups.get_mut(&vg.id).ok_or_else(|| changed(&vg.name))?;
        if names.is_empty() {
            return Ok(());
        }
        Report::on(session, world, |report| {
            let mut rows = Vec::new();
            arguments.add(report.row(Some(at)), false, &mut rows);
            condition.retain(arguments.base, &mut rows);
            let now: HashSet<String> = rows.iter().map(|row| name(arguments.base, row)).collect();
            names.iter().find(|name| !now.contains(*name)).map(changed).map_or(Ok(()), Err)
        })?;
        names.clear();
        Ok(())
    }
}
