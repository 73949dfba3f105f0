//! The texts of the display and scan commands: one property a line, or a line for each object.

pub mod lv;
pub mod pv;
pub mod vg;

use std::fmt::Display;
use std::io::{self, Write};

use crate::cmd::wrong_usage;
use crate::each::exit_code;
use crate::opts::{Opt, opt};
use crate::report::select::Print;
use crate::report::{Report, Row, make};
use crate::session::Session;
use crate::stop::{Result, Stop};

/// The options that pvdisplay, vgdisplay and lvdisplay have in addition to the report options.
pub const OPTIONS: &[Opt] = &[
    opt("colon", Some('c'), None, "print one line for each, with colons between the values"),
    opt("columns", Some('C'), None, "print a table, as pvs, vgs or lvs"),
];

/// The options of all scan commands.
pub const SCAN_OPTIONS: &[Opt] = &[opt("ignorelockingfailure", None, None, "accepted, and without effect")];

const ONLY_FOR_TABLES: [&str; 5] = ["options", "sort", "noheadings", "separator", "aligned"];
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

/// Reads all disks, lets `write` fill a page with the rows that `select` finds, and prints it. `select` returns whether
/// it found everything that the command line names. Returns the exit code.
///
/// # Errors
/// The disks cannot be read, `select` fails, or stdout cannot be written.
pub fn show(
    session: &Session,
    select: fn(&Report<'_>, Print<'_>) -> Result<bool>,
    mut write: impl FnMut(&mut Page, Vec<Row<'_>>),
) -> Result<u8> {
    let mut page = Page::default();
    let print: Print<'_> = &mut |rows| {
        write(&mut page, rows);
        Ok(())
    };
    let complete = make(session, "", &[], &[], |report| select(report, print))?;
    match io::stdout().lock().write_all(page.text.as_bytes()) {
        Err(error) if error.kind() != io::ErrorKind::BrokenPipe => Err(Stop::failed(format_args!("stdout: {error}"))),
        _ => Ok(exit_code(complete)),
    }
}

/// The output of a display or scan command, collected before it is printed.
#[derive(Debug, Default)]
pub struct Page {
    text: String,
}

impl Page {
    pub fn line(&mut self, line: impl Display) {
        self.text.push_str(&format!("  {line}\n"));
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
