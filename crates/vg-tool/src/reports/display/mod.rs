//! The texts of the display and scan commands: one property a line, or a line for each object.

pub mod lv;
pub mod pv;
pub mod vg;

use std::fmt::{Display, Write};

use crate::args::keep_going::exit_code;
use crate::args::options::{Opt, opt};
use crate::args::stop::{Result, wrong_usage};
use crate::changes::session::Session;
use crate::reports::select::Arguments;
use crate::reports::{Condition, Row, Scope, make, print};

/// The options that pvdisplay, vgdisplay and lvdisplay have in addition to the report options.
pub const OPTIONS: &[Opt] = &[
    opt("colon", Some('c'), None, "print one line for each, with colons between the values"),
    opt("columns", Some('C'), None, "print a table, as pvs, vgs or lvs"),
];

/// The options of all scan commands.
pub const SCAN_OPTIONS: &[Opt] = &[opt("ignorelockingfailure", None, None, "accepted, and without effect")];

const ONLY_FOR_TABLES: [&str; 9] =
    ["binary", "nameprefixes", "rows", "unbuffered", "options", "sort", "noheadings", "separator", "aligned"];
const NOT_FOR_TABLES: [&str; 4] = ["colon", "maps", "short", "activevolumegroups"];

/// Whether the command line asks for a table.
///
/// # Errors
/// The command line has both options for a table and options for a text.
pub fn wants_table(session: &Session) -> Result<bool> {
    let is_table = session.options.has("columns");
    let wrong: &[&str] = if is_table { &NOT_FOR_TABLES } else { &ONLY_FOR_TABLES };
    if wrong.iter().any(|option| session.options.has(option)) {
        return Err(wrong_usage(session.command, "Incompatible options selected"));
    }
    Ok(is_table)
}

/// Checks that the command line does not have both `--colon` and `option`.
///
/// # Errors
/// `message`, if it has both.
pub fn not_with_colon(session: &Session, option: &str, message: &str) -> Result<()> {
    if session.options.has("colon") && session.options.has(option) {
        return Err(wrong_usage(session.command, message));
    }
    Ok(())
}

/// Reads all disks, lets `write` fill a page with the objects that the command line asks for, and prints it. Returns
/// the exit code.
///
/// # Errors
/// The command line is wrong, the disks cannot be read, or stdout cannot be written.
pub fn show(session: &Session, base: Scope, write: impl FnOnce(&mut Page, Vec<Row<'_>>)) -> Result<u8> {
    let options = &session.options;
    let arguments = Arguments::parse(session, base, &options.args)?;
    let condition = Condition::parse(base, options.value("select").unwrap_or_default())?;
    make(session, |report| {
        arguments.warn(report);
        let mut found = arguments.find(report, options.has("all"));
        let mut page = Page::default();
        // A disk without a label has nothing to describe.
        found.rows.retain(|row| row.view.is_some() || row.found().is_some());
        condition.retain(base, &mut found.rows);
        write(&mut page, found.rows);
        print(&page.text)?;
        Ok(exit_code(found.is_complete))
    })
}

/// The output of a display or scan command, collected before it is printed.
#[derive(Debug, Default)]
pub struct Page {
    text: String,
}

impl Page {
    pub fn line(&mut self, line: impl Display) {
        _ = writeln!(self.text, "  {line}");
    }

    fn property(&mut self, name: &str, value: impl Display) {
        self.line(format_args!("{name:21} {value}"));
    }

    /// Adds the separator line between two paragraphs. As in LVM2, that line has an extra space.
    fn gap(&mut self) {
        self.line(" ");
    }
}

fn range(start: u32, count: u32) -> String {
    format!("{start} to {}", start.saturating_add(count).saturating_sub(1))
}
