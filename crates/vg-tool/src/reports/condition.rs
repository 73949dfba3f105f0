//! Evaluates `--select`. `lvm2_format::selection` parses the syntax. This file looks up the field of each comparison,
//! converts the value to that field's type, and tests rows against the result.

use std::ops::RangeInclusive;

use lvm2_format::selection::{self, Comparison, Expression, Operand, Operator};
use regex_lite::{Regex, RegexBuilder};

use super::cell::PERCENT;
use super::fields::{self, Field, Kind};
use super::{Cell, Row, Scope, time};
use crate::args::options::{Opt, Options, opt};
use crate::args::say::error;
use crate::args::stop::{Result, Stop};

pub const SELECT: &[Opt] = &[opt(
    "select",
    Some('S'),
    Some("CONDITION"),
    "only what matches, such as 'lv_size>1g && lv_tags=web'; see -S help",
)];

const LANGUAGE: &str = "
A selection compares fields with values: lv_size > 1g && (lv_tags = web || lv_name =~ '^www')
  = !=                      any field
  < <= > >=                 numbers, sizes (in m without a unit), percentages and times
  since after until before  times: '2026-11-22 15:30', 2026-11, yesterday, '3 days ago', @SECONDS
  =~ !~                     a regular expression, for strings and lists
  {a,b}  {a||b}  [a,b]      a list has both; has one of them; has both and nothing else
  0 1 no yes  undefined     values of flags; the value of a number or flag that has none
  && ,  || #  !  ( )        and, or, not, grouping";

/// The most memory for one regular expression, in bytes.
const MAX_REGEX: usize = 64 << 10;

/// Other words for the values of some fields: the end of the field's name, the value, and the words.
const SYNONYMS: [(&str, &str, &[&str]); 8] = [
    ("_permissions", "writeable", &["rw", "read-write"]),
    ("_permissions", "read-only", &["r", "ro"]),
    ("lv_permissions", "read-only-override", &["R", "r-override", "ro-override"]),
    ("lv_when_full", "error", &["error when full", "error if no space"]),
    ("lv_when_full", "queue", &["queue when full", "queue if no space"]),
    ("lv_when_full", "", &["undefined"]),
    ("lv_read_ahead", "undefined", &["auto"]),
    ("vg_mda_copies", "undefined", &["unmanaged"]),
];

/// Answers `-o help`, `-O help` and `-S help`. Returns whether the command line has one of them.
pub fn help(options: &Options) -> bool {
    let asks = |option| options.values(option).any(|value| matches!(value, "help" | "+help" | "?"));
    let is_asked = ["options", "sort", "select"].into_iter().any(asks);
    if is_asked {
        error(fields::help() + if asks("select") { LANGUAGE } else { "" });
    }
    is_asked
}

/// The value that a field is compared with.
#[derive(Debug)]
enum Wanted {
    Text(String),
    Pattern(Regex),
    Items(Operand),
    /// Any of these numbers. Sizes are in bytes.
    Between(RangeInclusive<i128>),
    Undefined,
}

/// One comparison, such as `lv_size > 1g`.
#[derive(Debug)]
struct Test {
    field: &'static Field,
    operator: Operator,
    wanted: Wanted,
}

/// A selection that is ready to test rows.
#[derive(Debug)]
pub struct Condition {
    expression: Expression<Test>,
    /// The scopes of its fields.
    pub scopes: Vec<Scope>,
}

impl Condition {
    /// Reads a selection for a command that works on `base`. An empty one matches everything.
    ///
    /// # Errors
    /// The syntax is wrong, a field is unknown, or a value does not fit its field.
    pub fn parse(base: Scope, text: &str) -> Result<Self> {
        let mut scopes = Vec::new();
        if matches!(text.trim(), "" | "all") {
            return Ok(Self { expression: Expression::All(Vec::new()), scopes });
        }
        let mut bind = |it: &Comparison| {
            let (scope, field) =
                fields::find(base, &it.field).ok_or_else(|| fields::unknown("selection field", &it.field))?;
            scopes.push(scope);
            let wrong = |why| Stop::failed(format_args!("Selection syntax error at '{it}': {why}."));
            Ok(Test { field, operator: it.operator, wanted: wanted(field, it).map_err(wrong)? })
        };
        let bound = selection::parse(text).map_err(Stop::failed).and_then(|parsed| parsed.try_map(&mut bind));
        let expression = bound.map_err(|stop| stop.then("`-S help' explains selections."))?;
        Ok(Self { expression, scopes })
    }

    pub fn holds(&self, row: &Row<'_>) -> bool {
        self.expression.holds(&|test| test.holds(row))
    }

    /// Keeps the objects of which any part matches: `lv_name=web` matches the group that has such a volume.
    pub fn retain(&self, base: Scope, rows: &mut Vec<Row<'_>>) {
        let scope = base.with(&self.scopes);
        let mut parts = Vec::new();
        rows.retain(|row| {
            parts.clear();
            match &scope {
                Ok(scope) => row.divide(*scope, false, &mut parts),
                // As in LVM2, the command does not fail.
                Err(stop) => {
                    let kind = base.name().to_uppercase();
                    let name = row.text(&format!("{}_name", base.name()));
                    error(format_args!("{}\nSelection failed for {kind} {name}.", stop.message));
                }
            }
            parts.iter().any(|part| self.holds(part))
        });
    }
}

/// Converts the value of a comparison to the type of its field. The error says why it does not fit.
fn wanted(field: &Field, comparison: &Comparison) -> std::result::Result<Wanted, String> {
    let operator = comparison.operator;
    let is_text = matches!(field.kind, Kind::Text | Kind::List);
    let misfit = |what| format!("{} is a {}, and this {what} does not fit", field.name, field.kind.name());
    if !matches!(operator, Operator::Equal | Operator::Unequal) && operator.takes_regex() != is_text {
        return Err(misfit("operator"));
    }
    let word = match (&comparison.operand, field.kind) {
        (Operand::Word(regex), _) if operator.takes_regex() => {
            let regex = RegexBuilder::new(regex).size_limit(MAX_REGEX).build();
            return regex.map(Wanted::Pattern).map_err(|error| error.to_string());
        }
        (items, Kind::List) => return Ok(Wanted::Items(items.clone())),
        // `pv_name=[unknown]` only looks like a list.
        (Operand::Exactly(items), Kind::Text) if items.len() == 1 => {
            return Ok(Wanted::Text(format!("[{}]", items[0])));
        }
        (Operand::Word(word), _) => word.as_str(),
        _ => return Err(misfit("list")),
    };
    let synonym = SYNONYMS.iter().find(|(name, _, words)| field.name.ends_with(name) && words.contains(&word));
    value(field.kind, synonym.map_or(word, |(_, value, _)| value)).ok_or_else(|| misfit("value"))
}

fn value(kind: Kind, word: &str) -> Option<Wanted> {
    let number = match (kind, word) {
        (Kind::Text | Kind::List, _) => return Some(Wanted::Text(word.to_owned())),
        (_, "-1" | "unknown" | "undefined" | "undef") => return Some(Wanted::Undefined),
        (Kind::Time, _) => {
            let (first, last) = time::period(word, &jiff::Zoned::now())?.into_inner();
            return Some(Wanted::Between(first.into()..=last.into()));
        }
        (Kind::Flag(words), _) if word == "yes" || words.contains(&word) => 1,
        (Kind::Flag(_), "no" | "") => 0,
        (Kind::Flag(_) | Kind::Number, _) => word.parse::<u64>().ok()?.into(),
        (Kind::Percent, _) => times(word.strip_suffix('%').unwrap_or(word), PERCENT)?,
        (Kind::Size, _) => match word.char_indices().next_back()? {
            (at, unit) if unit.is_alphabetic() => times(&word[..at], crate::args::size::bytes_in(unit)?)?,
            _ => times(word, 1 << 20)?,
        },
    };
    Some(Wanted::Between(number..=number))
}

/// Multiplies a number such as `1.5` by `unit`.
fn times(number: &str, unit: u64) -> Option<i128> {
    let (whole, fraction) = number.split_once('.').unwrap_or((number, ""));
    let digits = i128::from(format!("{whole}{fraction}").parse::<u64>().ok()?);
    Some(digits.checked_mul(unit.into())? / 10i128.checked_pow(fraction.len().try_into().ok()?)?)
}

impl Test {
    fn holds(&self, row: &Row<'_>) -> bool {
        let cell = self.field.cell(row);
        let is_equal = match (&self.wanted, &cell) {
            (Wanted::Text(text), _) => cell.as_text() == text,
            (Wanted::Pattern(regex), Cell::List(_)) => regex.is_match(&row.text(self.field.name)),
            (Wanted::Pattern(regex), _) => regex.is_match(cell.as_text()),
            (Wanted::Items(wanted), Cell::List(items)) => {
                let has =
                    |word: &String| items.iter().any(|item| item == word) || (word.is_empty() && items.is_empty());
                match wanted {
                    Operand::Word(word) => has(word),
                    Operand::AnyOf(words) => words.iter().any(has),
                    Operand::AllOf(words) => words.iter().all(has),
                    Operand::Exactly(words) => {
                        words.iter().all(has) && items.iter().all(|item| words.iter().any(|word| word == item))
                    }
                }
            }
            (Wanted::Undefined, Cell::Undefined(_)) => true,
            (Wanted::Items(_) | Wanted::Undefined, _) | (Wanted::Between(_), Cell::Undefined(_)) => false,
            (Wanted::Between(range), _) => {
                let unit = if self.field.kind == Kind::Size { 512 } else { 1 };
                let number = i128::from(cell.as_number().unwrap_or_default()) * unit;
                match self.operator {
                    Operator::AtLeast => return number >= *range.start(),
                    Operator::Above => return number > *range.end(),
                    Operator::AtMost => return number <= *range.end(),
                    Operator::Below => return number < *range.start(),
                    _ => range.contains(&number),
                }
            }
        };
        match self.operator {
            Operator::Equal | Operator::Matches => is_equal,
            Operator::Unequal | Operator::MatchesNot => !is_equal,
            // What is undefined is neither larger nor smaller than anything.
            Operator::AtLeast | Operator::Above | Operator::AtMost | Operator::Below => false,
        }
    }
}
