//! The reports of pvs, vgs and lvs: their rows and columns, and how they are printed.

mod attr;
mod fields;
mod layout;
mod legs;
mod moves;
mod records;
mod row;
mod run;
pub mod select;
pub mod table;
mod usage;

pub use fields::{FIELDS, Field, Scope};
pub use row::{PvRow, Row, View};
pub use run::{OPTIONS, Report, make};

use crate::opts::bad_value;
use crate::stop::{Result, Stop};

/// A cell of a report.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Cell {
    pub text: String,
    /// The sort key of a number or a size. Cells without it are sorted by their text.
    pub number: Option<i128>,
}

impl Cell {
    #[must_use]
    pub fn text(text: impl Into<String>) -> Self {
        Self { text: text.into(), number: None }
    }

    #[must_use]
    pub fn number(number: impl Into<i128>) -> Self {
        let number = number.into();
        Self { text: number.to_string(), number: Some(number) }
    }
}

/// The columns of a report. Each `-o` replaces the columns before it, adds to them with `+`, or removes some with `-`.
///
/// # Errors
/// There is no column of that name. The message lists all names.
fn columns<'a>(
    kind: &str,
    defaults: &[&str],
    chosen: impl Iterator<Item = &'a str>,
    allowed: &[Scope],
) -> Result<Vec<&'static Field>> {
    let mut columns = names(kind, defaults, allowed)?;
    for chosen in chosen {
        let (sign, list) = match chosen.chars().next() {
            Some(sign @ ('+' | '-' | '#')) => (sign, &chosen[1..]),
            _ => ('=', chosen),
        };
        let list: Vec<&str> = list.split(',').filter(|name| !name.is_empty()).collect();
        let list = names(kind, &list, allowed)?;
        match sign {
            '+' => columns.extend(list),
            '-' => columns.retain(|column| !list.iter().any(|other| other.name == column.name)),
            // LVM2 hides the columns named after a `#` if they are empty in every row. This program never hides any.
            '#' => {}
            _ => columns = list,
        }
    }
    Ok(columns)
}

fn names(kind: &str, names: &[&str], allowed: &[Scope]) -> Result<Vec<&'static Field>> {
    names.iter().map(|name| find(kind, name, allowed).ok_or_else(|| unknown(name, allowed))).collect()
}

/// Finds a field. Its name may lack the prefix: `name` is `lv_name` in lvs.
fn find(kind: &str, name: &str, allowed: &[Scope]) -> Option<&'static Field> {
    let prefixed =
        [name.to_owned(), format!("{kind}_{name}"), format!("vg_{name}"), format!("seg_{name}"), format!("pv_{name}")];
    prefixed.iter().find_map(|name| FIELDS.iter().find(|field| field.name == name && allowed.contains(&field.scope)))
}

fn unknown(name: &str, allowed: &[Scope]) -> Stop {
    let mut lines = format!("Unrecognised field: {name}\nFields of this report:\n");
    for field in FIELDS.iter().filter(|field| allowed.contains(&field.scope)) {
        lines.push_str(&format!("  {}\n", field.name));
    }
    Stop { code: crate::stop::USAGE, message: lines.trim_end().to_owned() }
}

/// Reads `--sort`: names of fields, with `-` for descending order.
///
/// # Errors
/// There is no field of that name.
pub fn sort_keys(kind: &str, text: &str, allowed: &[Scope]) -> Result<Vec<(&'static Field, bool)>> {
    text.split(',')
        .filter(|key| !key.is_empty())
        .map(|key| {
            let name = key.trim_start_matches(['+', '-']);
            find(kind, name, allowed).map(|field| (field, key.starts_with('-'))).ok_or_else(|| bad_value("sort", key))
        })
        .collect()
}

/// Sorts the rows. Equal rows keep their order.
pub fn sort(rows: &mut [Row<'_>], keys: &[(&'static Field, bool)]) {
    rows.sort_by(|a, b| {
        for (field, reversed) in keys {
            let (a, b) = ((field.cell)(a), (field.cell)(b));
            // Ignore the brackets around the names of hidden volumes.
            let plain = |cell: &Cell| cell.text.trim_start_matches('[').trim_end_matches(']').to_owned();
            let order = match (a.number, b.number) {
                (Some(a), Some(b)) => a.cmp(&b),
                _ if field.name == "lv_name" => plain(&a).cmp(&plain(&b)),
                _ => a.text.cmp(&b.text),
            };
            let order = if *reversed { order.reverse() } else { order };
            if order.is_ne() {
                return order;
            }
        }
        std::cmp::Ordering::Equal
    });
}
