//! Writes tables as text or as JSON, with the same spaces and line ends as LVM2.

use std::io::{self, Write};

use super::fields::{Field, Kind};
use super::plan::Plan;
use super::{Cell, Row};
use crate::args::options::bad_value;
use crate::args::stop::{Result, Stop};
use crate::changes::session::Session;

/// Prints a report. It is no error if the reader has closed the pipe.
///
/// # Errors
/// stdout cannot be written.
pub fn print(text: &str) -> Result<()> {
    match io::stdout().lock().write_all(text.as_bytes()) {
        Err(error) if error.kind() != io::ErrorKind::BrokenPipe => Err(Stop::failed(format_args!("stdout: {error}"))),
        _ => Ok(()),
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Format {
    Basic,
    /// JSON in which every value is a string.
    Json,
    /// JSON with numbers, arrays and null.
    JsonStd,
}

/// The output format that the options and lvm.conf ask for.
#[derive(Debug)]
pub struct Layout<'a> {
    format: Format,
    headings: bool,
    separator: &'a str,
    aligned: bool,
    /// If not, rows are not sorted, and each is aligned without regard to the others.
    buffered: bool,
    /// Whether values are printed as `LVM2_NAME='value'`.
    prefixes: bool,
    quoted: bool,
    /// Whether each field has a line, instead of each row.
    transposed: bool,
}

impl<'a> Layout<'a> {
    /// # Errors
    /// There is no such format.
    pub fn of(session: &'a Session) -> Result<Self> {
        let options = &session.options;
        let conf = &session.conf;
        // `on` is for a setting that is off by default, and an option that turns it on. `unless` is for the reverse.
        let on = |option, setting| options.has(option) || conf.flag("report", setting, false);
        let unless = |option, setting| !options.has(option) && conf.flag("report", setting, true);
        let format = match options.value("reportformat").or(conf.text("report", "output_format")) {
            None | Some("basic") => Format::Basic,
            Some("json") => Format::Json,
            Some("json_std") => Format::JsonStd,
            Some(other) => return Err(bad_value("reportformat", other)),
        };
        Ok(Self {
            format,
            headings: unless("noheadings", "headings"),
            separator: options.value("separator").unwrap_or_else(|| conf.word_or_default("report", "separator")),
            aligned: (options.has("aligned") || unless("separator", "aligned")) && !options.has("nameprefixes"),
            buffered: options.has("sort") || unless("unbuffered", "buffered") || format != Format::Basic,
            prefixes: on("nameprefixes", "prefixes"),
            quoted: unless("unquoted", "quoted"),
            transposed: on("rows", "columns_as_rows"),
        })
    }

    /// Prints tables from [`Layout::table`]. In JSON, each list of tables is one object.
    ///
    /// # Errors
    /// As [`print`].
    pub fn print(&self, objects: &[Vec<String>]) -> Result<()> {
        if self.format == Format::Basic {
            return objects.iter().flatten().try_for_each(|table| print(table));
        }
        print("  {\n      \"report\": [\n")?;
        for (index, tables) in objects.iter().enumerate() {
            print(if index == 0 { "          {\n" } else { "          ,\n          {\n" })?;
            for (index, table) in tables.iter().enumerate() {
                print(if index == 0 { "" } else { "              ,\n" })?;
                print(table)?;
            }
            print("          }\n")?;
        }
        print("      ]\n  }\n")
    }

    /// The text of one table.
    pub fn table(&self, plan: &Plan, rows: &[Row<'_>]) -> String {
        let fields = plan.fields(self.buffered.then_some(rows));
        let rows = if self.buffered { plan.sorted(rows) } else { rows.iter().collect() };
        match self.format {
            Format::Basic if rows.is_empty() || fields.is_empty() => String::new(),
            Format::Basic => self.basic(&fields, &Texts::of(&fields, &rows)),
            Format::Json | Format::JsonStd => self.json(plan.base.name(), &fields, &rows),
        }
    }

    fn basic(&self, fields: &[&Field], texts: &Texts) -> String {
        let mut widths: Vec<usize> = fields.iter().map(|field| field.width).collect();
        let measured_rows = if self.buffered { texts.rows } else { 1 };
        for row in 0..measured_rows {
            for (column, text) in texts.filled(row) {
                widths[column] = texts.width(text).max(widths[column]);
            }
        }

        let mut out = String::with_capacity((texts.rows + 1) * (widths.iter().sum::<usize>() + fields.len() + 2));
        if self.transposed {
            for (column, field) in fields.iter().enumerate() {
                self.line(&mut out, texts.rows, |out, row| {
                    if row == 0 && self.headings {
                        out.extend([field.heading, self.separator]);
                    }
                    self.value(out, field, texts.get(row, column), 0);
                });
            }
            return out;
        }
        if self.headings {
            self.line(&mut out, fields.len(), |out, column| match (fields[column].heading, widths[column]) {
                (heading, width) if self.aligned => out.push_str(&format!("{heading:width$.width$}")),
                (heading, _) => out.push_str(heading),
            });
        }
        if self.aligned && self.buffered && !self.prefixes && self.separator == " " {
            columns(&mut out, fields, &widths, texts);
            return out;
        }
        for row in 0..texts.rows {
            self.line(&mut out, fields.len(), |out, column| {
                let field = fields[column];
                let text = texts.get(row, column);
                let width = if self.buffered { widths[column] } else { field.width };
                self.value(out, field, text, if self.aligned { width.saturating_sub(texts.width(text)) } else { 0 });
            });
        }
        out
    }

    fn line(&self, out: &mut String, count: usize, write: impl Fn(&mut String, usize)) {
        for index in 0..count {
            out.push_str(if index == 0 { "  " } else { self.separator });
            write(out, index);
        }
        out.push('\n');
    }

    #[inline]
    fn value(&self, out: &mut String, field: &Field, text: &str, padding: usize) {
        if self.prefixes { self.assignment(out, field, text, padding) } else { padded(out, field, text, padding) }
    }

    fn assignment(&self, out: &mut String, field: &Field, text: &str, padding: usize) {
        let quote = if self.quoted { "'" } else { "" };
        out.extend(["LVM2_", &field.name.to_ascii_uppercase(), "=", quote]);
        // Scripts give these lines to `eval`, and a value may come from a guest's disk.
        let escaped = text.replace('\'', r"'\''");
        padded(out, field, if self.quoted { &escaped } else { text }, padding);
        out.push_str(quote);
    }

    fn json(&self, name: &str, fields: &[&Field], rows: &[&Row<'_>]) -> String {
        let mut out = format!("              \"{name}\": [\n");
        let mut text = String::new();
        for (index, row) in rows.iter().enumerate() {
            out.push_str("                  {");
            for (column, field) in fields.iter().enumerate() {
                out.extend([if column == 0 { "\"" } else { ", \"" }, field.name, "\":"]);
                let cell = field.cell(row);
                text.clear();
                row.report.style.write(&mut text, field, &cell);
                match (self.format == Format::JsonStd).then_some((cell, field.kind)) {
                    Some((Cell::List(items), _)) => out.push_str(&serde_json::Value::from(items).to_string()),
                    Some((Cell::Flag(is_set), _)) => out.push(if is_set { '1' } else { '0' }),
                    Some((Cell::Number(_) | Cell::Percent(_), _) | (Cell::Undefined("-1"), Kind::Number)) => {
                        out.push_str(&text);
                    }
                    Some((_, Kind::Number | Kind::Percent | Kind::Flag(_))) => out.push_str("null"),
                    _ if text.bytes().all(|byte| !matches!(byte, ..b' ' | b'"' | b'\\')) => {
                        out.extend(["\"", &text, "\""]);
                    }
                    _ => out.push_str(&serde_json::Value::from(&*text).to_string()),
                }
            }
            out.push_str(if index + 1 < rows.len() { "},\n" } else { "}\n" });
        }
        out + "              ]\n"
    }
}

/// Writes the rows of the usual table. Most of its cells are empty, so neighbouring blanks are written at once.
fn columns(out: &mut String, fields: &[&Field], widths: &[usize], texts: &Texts) {
    let mut end = 1;
    let mut ends = Vec::with_capacity(widths.len());
    for width in widths {
        end += 1 + width;
        ends.push(end);
    }

    for row in 0..texts.rows {
        let mut written = 0;
        for (column, text) in texts.filled(row) {
            let width = texts.width(text);
            let start = ends[column] - if is_right_aligned(fields[column]) { width } else { widths[column] };
            spaces(out, start - written);
            out.push_str(text);
            written = start + width;
        }
        spaces(out, end - written);
        out.push('\n');
    }
}

fn is_right_aligned(field: &Field) -> bool {
    matches!(field.kind, Kind::Number | Kind::Size | Kind::Flag(_))
}

#[inline]
fn padded(out: &mut String, field: &Field, text: &str, padding: usize) {
    if is_right_aligned(field) {
        spaces(out, padding);
        out.push_str(text);
    } else {
        out.push_str(text);
        spaces(out, padding);
    }
}

fn spaces(out: &mut String, mut count: usize) {
    const SPACES: &str = "                ";
    while count > 0 {
        out.push_str(&SPACES[..count.min(SPACES.len())]);
        count = count.saturating_sub(SPACES.len());
    }
}

/// The texts of all cells of a table, in one buffer.
struct Texts {
    all: String,
    /// Where each cell begins, and where the last one ends.
    bounds: Vec<usize>,
    rows: usize,
    columns: usize,
    is_ascii: bool,
}

impl Texts {
    fn of(fields: &[&Field], rows: &[&Row<'_>]) -> Self {
        let mut all = String::new();
        let mut bounds = Vec::with_capacity(rows.len() * fields.len() + 1);
        for row in rows {
            for field in fields {
                bounds.push(all.len());
                match field.cell(row) {
                    Cell::Undefined("") => {}
                    Cell::Text(text) => all.push_str(&text),
                    cell => row.report.style.write(&mut all, field, &cell),
                }
            }
        }
        bounds.push(all.len());
        // Without an early exit, the compiler can test many bytes at once.
        let is_ascii = all.bytes().fold(true, |so_far, byte| so_far & matches!(byte, b' '..=b'~'));
        if !is_ascii {
            all = without_controls(&all, &mut bounds);
        }
        Self { is_ascii, all, bounds, rows: rows.len(), columns: fields.len() }
    }

    fn get(&self, row: usize, column: usize) -> &str {
        let at = row * self.columns + column;
        &self.all[self.bounds[at]..self.bounds[at + 1]]
    }

    /// The cells of a row that are not empty, each with its column.
    fn filled(&self, row: usize) -> impl Iterator<Item = (usize, &str)> {
        let cells = self.bounds[row * self.columns..=(row + 1) * self.columns].windows(2).enumerate();
        cells.filter(|(_, ends)| ends[0] != ends[1]).map(|(column, ends)| (column, &self.all[ends[0]..ends[1]]))
    }

    fn width(&self, text: &str) -> usize {
        if self.is_ascii { text.len() } else { text.chars().count() }
    }
}

/// Escapes the control characters in all cells. Text from a disk must not control the terminal, or begin a row.
fn without_controls(raw: &str, bounds: &mut [usize]) -> String {
    let mut all = String::new();
    let mut start = 0;
    for end in bounds {
        for c in raw[start..*end].chars() {
            if c.is_control() && c != '\t' { all.extend(c.escape_default()) } else { all.push(c) }
        }
        start = *end;
        *end = all.len();
    }
    all
}
