//! The columns of one table, and the choice and order of its rows: from lvm.conf, then from `-o`, `-O` and `-S`.

use std::cmp::Ordering;

use super::fields::{self, Column, Field};
use super::{Cell, Condition, Row, Scope};
use crate::args::options::bad_value;
use crate::args::stop::{Result, Stop};
use crate::changes::session::Session;

/// What one table of a report shows.
#[derive(Debug)]
pub struct Plan {
    /// What the command lists. It gives the table its name.
    pub base: Scope,
    /// What a row is. The fields may make it something smaller than `base`.
    pub scope: Scope,
    columns: Vec<Column>,
    /// The columns that are left out if they are empty in every row.
    compact: Vec<Column>,
    keys: Vec<SortKey>,
    condition: Condition,
}

#[derive(Debug)]
struct SortKey {
    column: Column,
    is_descending: bool,
}

fn has(columns: &[Column], field: &Field) -> bool {
    columns.iter().any(|(_, other)| other.name == field.name)
}

impl Plan {
    /// # Errors
    /// A field is unknown or does not fit the others, or the selection is wrong.
    pub fn new(session: &Session, base: Scope) -> Result<Self> {
        let conf = &session.conf;
        let name = base.name();
        let list = |names: &str| -> Result<Vec<Column>> {
            let found = names.split(',').filter(|name| !name.is_empty()).map(|name| fields::find_many(base, name));
            Ok(found.collect::<Result<Vec<_>>>()?.concat())
        };
        let (cols, sort) = match session.command {
            "fullreport" => ("cols_full", "sort_full"),
            _ if session.options.has("verbose") => ("cols_verbose", "sort"),
            _ => ("cols", "sort"),
        };
        let setting = |what| conf.word_or_default("report", &format!("{name}s_{what}"));
        // lvm.conf may name fields that only LVM2 has. That must not stop a caller who chooses all columns.
        let mut columns = list(setting(cols));
        let mut compact = Vec::new();
        let mut sort = setting(sort);
        let mut select = "";
        let mut is_for_this_table = true;
        for (option, value) in session.options.given() {
            match (option, value.split_at_checked(1)) {
                ("configreport", _) if ["log", "vg", "pv", "lv", "pvseg", "seg"].contains(&value) => {
                    is_for_this_table = value == name;
                }
                ("configreport", _) => return Err(bad_value(option, value)),
                _ if !is_for_this_table => {}
                ("options", Some(("+", names))) => columns = Ok([columns?, list(names)?].concat()),
                ("options", Some(("-", names))) => {
                    let unwanted = list(names)?;
                    if let Ok(columns) = &mut columns {
                        columns.retain(|(_, field)| !has(&unwanted, field));
                    }
                }
                ("options", Some(("#", names))) => compact.extend(list(names)?),
                ("options", _) => columns = Ok(list(value)?),
                ("sort", _) => sort = value,
                ("select", _) => select = value,
                _ => {}
            }
        }

        let columns = columns?;
        if columns.is_empty() {
            return Err(Stop::failed("The report has no columns: name some with -o."));
        }
        if conf.flag("report", "compact_output", false) {
            compact.clone_from(&columns);
        } else if compact.is_empty() {
            let names = conf.text("report", "compact_output_cols").into_iter().flat_map(|names| names.split(','));
            compact.extend(names.filter_map(|name| fields::find(base, name)));
        }

        let keys = sort_keys(base, sort)?;
        let condition = Condition::parse(base, select)?;
        let used = columns.iter().chain(keys.iter().map(|key| &key.column)).map(|(scope, _)| *scope);
        let scope = base.with(&used.chain(condition.scopes.iter().copied()).collect::<Vec<_>>())?;
        Ok(Self { base, scope, columns, compact, keys, condition })
    }

    /// Divides objects into the rows of this table, and keeps those that match the selection.
    pub fn rows<'a>(&self, mut rows: Vec<Row<'a>>, hidden_too: bool) -> Vec<Row<'a>> {
        if self.scope != Scope::Lv || rows.iter().any(|row| row.lv.is_none()) {
            let objects = std::mem::take(&mut rows);
            for object in objects {
                object.divide(self.scope, hidden_too, &mut rows);
            }
        }
        let shows_all = self.columns.iter().any(|(_, field)| field.name == "selected");
        rows.retain_mut(|row| {
            row.is_selected = self.condition.holds(row);
            row.is_selected || shows_all
        });
        rows
    }

    /// The rows in their order. Each key is computed once, and equal rows keep their order.
    pub fn sorted<'r, 'a>(&self, rows: &'r [Row<'a>]) -> Vec<&'r Row<'a>> {
        let cells = |field: &Field| rows.iter().map(|row| field.cell(row)).collect::<Vec<Cell<'_>>>();
        let mut keys: Vec<_> = self
            .keys
            .iter()
            .map(|SortKey { column: (_, field), is_descending }| (cells(field), *is_descending))
            .collect();
        // Often all rows are of one group.
        keys.retain(|(cells, _)| cells.iter().any(|cell| *cell != cells[0]));
        let mut order: Vec<usize> = (0..rows.len()).collect();
        order.sort_by(|a, b| {
            let mut orders = keys.iter().map(|(cells, is_descending)| {
                let order = cells[*a].order(&cells[*b]);
                if *is_descending { order.reverse() } else { order }
            });
            orders.find(|order| order.is_ne()).unwrap_or(Ordering::Equal)
        });
        order.into_iter().map(|at| &rows[at]).collect()
    }

    /// The fields to print. With `rows`, compact columns that are empty in all of them are left out.
    pub fn fields(&self, rows: Option<&[Row<'_>]>) -> Vec<&'static Field> {
        let is_empty = |field: &Field| rows.is_some_and(|rows| rows.iter().all(|row| row.text(field.name).is_empty()));
        let fields = self.columns.iter().map(|(_, field)| *field);
        fields.filter(|field| !(has(&self.compact, field) && is_empty(field))).collect()
    }
}

fn sort_keys(base: Scope, names: &str) -> Result<Vec<SortKey>> {
    let key = |key: &str| {
        let name = key.trim_start_matches(['+', '-']);
        let column = fields::find(base, name).ok_or_else(|| fields::unknown("field", name))?;
        Ok(SortKey { column, is_descending: key.starts_with('-') })
    };
    names.split(',').filter(|key| !key.is_empty()).map(key).collect()
}
