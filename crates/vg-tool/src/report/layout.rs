//! Prints rows as a table, or as JSON with the same spaces and line ends as LVM2.

use std::io::{self, Write};

use super::{Field, Row};
use crate::stop::{Result, Stop};

/// The output format of a report: a table or JSON.
#[derive(Debug, Clone)]
pub enum Form {
    Basic {
        headings: bool,
        separator: Option<String>,
        aligned: bool,
    },
    /// JSON, with the rows under this key, such as `lv`.
    Json(&'static str),
}

/// Prints a report. It is no error if the reader has closed the pipe.
///
/// # Errors
/// stdout cannot be written.
pub fn print(rows: &[Row<'_>], columns: &[&Field], form: &Form) -> Result<()> {
    let cells: Vec<Vec<String>> =
        rows.iter().map(|row| columns.iter().map(|column| (column.cell)(row).text).collect()).collect();
    let text = match form {
        Form::Basic { headings, separator, aligned } => {
            basic(&cells, columns, *headings, separator.as_deref(), *aligned || separator.is_none())
        }
        Form::Json(kind) => json(&cells, columns, kind),
    };
    match io::stdout().lock().write_all(text.as_bytes()) {
        Err(error) if error.kind() != io::ErrorKind::BrokenPipe => Err(Stop::failed(format_args!("stdout: {error}"))),
        _ => Ok(()),
    }
}

fn basic(cells: &[Vec<String>], columns: &[&Field], headings: bool, separator: Option<&str>, aligned: bool) -> String {
    if cells.is_empty() {
        return String::new();
    }
    let between = separator.unwrap_or(" ");
    let mut widths: Vec<usize> = columns
        .iter()
        .map(|column| if headings { column.width.max(column.heading.len()) } else { column.width })
        .collect();
    for row in cells {
        for (width, cell) in widths.iter_mut().zip(row) {
            *width = (*width).max(cell.chars().count());
        }
    }
    let mut out = String::new();
    let mut line = |row: &mut dyn Iterator<Item = (&str, bool)>| {
        out.push_str("  ");
        for (index, ((cell, right), width)) in row.zip(&widths).enumerate() {
            if index > 0 {
                out.push_str(between);
            }
            match (aligned, right) {
                (false, _) => out.push_str(cell),
                (true, true) => out.push_str(&format!("{cell:>width$}")),
                (true, false) => out.push_str(&format!("{cell:<width$}")),
            }
        }
        out.push('\n');
    };
    if headings {
        line(&mut columns.iter().map(|column| (column.heading, false)));
    }
    for row in cells {
        line(&mut row.iter().zip(columns).map(|(cell, column)| (cell.as_str(), column.right)));
    }
    out
}

fn json(cells: &[Vec<String>], columns: &[&Field], kind: &str) -> String {
    let mut out = format!("  {{\n      \"report\": [\n          {{\n              \"{kind}\": [\n");
    for (index, row) in cells.iter().enumerate() {
        // Every value is a string, as LVM2 prints them; serde_json escapes it.
        let value = |cell: &str| serde_json::Value::from(cell);
        let pairs = row.iter().zip(columns).map(|(cell, column)| format!("\"{}\":{}", column.name, value(cell)));
        out.push_str("                  {");
        out.push_str(&pairs.collect::<Vec<_>>().join(", "));
        out.push_str(if index + 1 < cells.len() { "},\n" } else { "}\n" });
    }
    out.push_str("              ]\n          }\n      ]\n  }\n");
    out
}
