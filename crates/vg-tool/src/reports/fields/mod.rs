//! The table of all report fields, with LVM2's names, headings, widths and order. `-o help` and the list in
//! vg-tool-reports(7) come from it.
//!
//! The submodules list their fields as `field(name, heading, type, help, getter)`. Spaces at the end of a heading set
//! the column's minimum width. The getter computes the cell from a row. If it returns `None`, as through `?` on a row
//! without such an object, the cell is empty, zero or "no". With `or_undefined(word, ..)` the cell shows that word
//! instead.

mod cluster;
mod kernel;
mod lv;
mod pv;
mod segment;
mod vg;

use std::borrow::Cow;

use super::{Cell, Row};
use crate::args::stop::{Result, Stop};

/// The kind of object that a field describes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Scope {
    Lv,
    /// A physical volume, as far as its label tells.
    Label,
    Pv,
    Vg,
    Segment,
    /// A run of extents of a physical volume.
    Run,
    /// The row itself.
    Any,
}

impl Scope {
    /// LVM2's name for a report of such objects. It is also the prefix of their fields.
    pub fn name(self) -> &'static str {
        match self {
            Self::Lv => "lv",
            Self::Label | Self::Pv => "pv",
            Self::Vg => "vg",
            Self::Segment => "seg",
            Self::Run => "pvseg",
            Self::Any => "",
        }
    }

    /// What a row is in a report of these objects, if it has fields of the `others` too.
    ///
    /// # Errors
    /// No row has all these fields.
    pub fn with(self, others: &[Self]) -> Result<Self> {
        let has = |scope| self == scope || others.contains(&scope);
        let is_of_disks = matches!(self, Self::Label | Self::Pv | Self::Run);
        let has_volume_fields = has(Self::Lv) || has(Self::Segment);
        let has_disk_fields = has(Self::Label) || has(Self::Pv) || has(Self::Run);
        match (has_volume_fields, has_disk_fields) {
            (true, true) if is_of_disks => Ok(Self::Run),
            (true, true) => Err(Stop::failed(format_args!(
                "Can't report LV and PV fields at the same time in report type \"{}\".",
                self.name()
            ))),
            (false, true) if has(Self::Run) => Ok(Self::Run),
            (false, true) => Ok(if has(Self::Pv) || has(Self::Vg) { Self::Pv } else { Self::Label }),
            (true, false) => Ok(if has(Self::Segment) { Self::Segment } else { Self::Lv }),
            (false, false) => Ok(self),
        }
    }
}

/// The type of a field. It decides how the field is aligned, and what it can be compared with.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Kind {
    Text,
    List,
    Number,
    Size,
    Percent,
    Time,
    /// Yes or no. A selection takes any of these words for yes, and a report prints the first.
    Flag(&'static [&'static str]),
}

impl Kind {
    pub fn name(self) -> &'static str {
        match self {
            Self::Text => "string",
            Self::List => "list",
            Self::Number => "number",
            Self::Size => "size",
            Self::Percent => "percent",
            Self::Time => "time",
            Self::Flag(_) => "flag",
        }
    }
}

/// Computes a cell. `None` stands for the empty text, zero or no.
type Getter = for<'a> fn(&Row<'a>) -> Option<Cell<'a>>;

#[derive(Debug)]
pub struct Field {
    pub name: &'static str,
    pub heading: &'static str,
    /// The smallest width of the column.
    pub width: usize,
    pub kind: Kind,
    help: &'static str,
    get: Getter,
}

/// A field whose column is at least as wide as `heading`, which may end with spaces for that purpose.
const fn field(name: &'static str, heading: &'static str, kind: Kind, help: &'static str, get: Getter) -> Field {
    Field { name, heading: heading.trim_ascii_end(), width: heading.len(), kind, help, get }
}

const fn uuid(name: &'static str, heading: &'static str, help: &'static str, get: Getter) -> Field {
    Field { width: 38, ..field(name, heading, Kind::Text, help, get) }
}

impl Field {
    pub fn cell<'a>(&self, row: &Row<'a>) -> Cell<'a> {
        (self.get)(row).unwrap_or_else(|| match self.kind {
            Kind::Text => Cell::Text("".into()),
            Kind::List => Cell::List(Vec::new()),
            Kind::Number => Cell::Number(0),
            Kind::Size => Cell::Size(0),
            Kind::Flag(_) => Cell::Flag(false),
            Kind::Percent | Kind::Time => Cell::Undefined(""),
        })
    }
}

/// A field, and what it describes.
pub type Column = (Scope, &'static Field);
/// Fields of one scope, after a title for the help.
type Section = (&'static str, Scope, &'static [Field]);

const SECTIONS: &[Section] = &[
    ("Volumes (lv_all)", Scope::Lv, lv::FIELDS),
    ("Volumes, as this host's kernel sees them (lv_all)", Scope::Lv, kernel::FIELDS),
    ("Labels of physical volumes (pv_all)", Scope::Label, pv::LABEL),
    ("Physical volumes (pv_all)", Scope::Pv, pv::FIELDS),
    ("Groups (vg_all)", Scope::Vg, vg::FIELDS),
    ("Segments of volumes (seg_all)", Scope::Segment, segment::FIELDS),
    ("Segments of physical volumes (pvseg_all)", Scope::Run, pv::RUN),
];
/// The fields that a report has only if they are asked for by name.
const EXTRA: &[Section] = &[
    ("Copies of mirrors (not in LVM2)", Scope::Lv, cluster::COPY),
    ("Obstacles to an activation (not in LVM2)", Scope::Lv, cluster::OBSTACLES),
    ("Disks in a cluster (not in LVM2)", Scope::Pv, cluster::DISK),
    ("Rows", Scope::Any, &[SELECTED]),
];
const SELECTED: Field = field("selected", "Selected", Kind::Number, "1 if it matches -S; all rows are shown", |row| {
    number(row.is_selected)
});

fn columns(sections: &'static [Section]) -> impl Iterator<Item = Column> {
    sections.iter().flat_map(|(_, scope, fields)| fields.iter().map(|field| (*scope, field)))
}

fn all() -> impl Iterator<Item = Column> {
    columns(SECTIONS).chain(columns(EXTRA))
}

/// The field with exactly this name.
pub fn named(name: &str) -> Option<&'static Field> {
    all().map(|(_, field)| field).find(|field| field.name == name)
}

/// The field that a user means in a report of `base`. Case and underscores do not count, and `name` is `lv_name` in lvs.
pub fn find(base: Scope, name: &str) -> Option<Column> {
    fn letters(text: &str) -> impl Iterator<Item = u8> {
        text.bytes().filter(|byte| *byte != b'_').map(|byte| byte.to_ascii_lowercase())
    }
    let prefixes: &[&str] = match base {
        Scope::Lv | Scope::Segment => &["", base.name(), "lv", "vg", "seg"],
        Scope::Label | Scope::Pv | Scope::Run => &["", base.name(), "pv", "vg"],
        Scope::Vg | Scope::Any => &["", "vg"],
    };
    let with = |prefix: &&str| all().find(|(_, field)| letters(field.name).eq(letters(prefix).chain(letters(name))));
    all().find(|(_, field)| field.name == name).or_else(|| prefixes.iter().find_map(with))
}

/// As [`find`], and `all` or a name such as `vg_all` stands for many fields.
///
/// # Errors
/// There is no such field.
pub fn find_many(base: Scope, name: &str) -> Result<Vec<Column>> {
    let is_meant = |(scope, _): &Column| match name.strip_suffix("all") {
        Some("") => scope.name() == base.name(),
        prefix => prefix.and_then(|prefix| prefix.strip_suffix('_')) == Some(scope.name()),
    };
    let found = find(base, name).map_or_else(|| columns(SECTIONS).filter(is_meant).collect(), |column| vec![column]);
    if found.is_empty() { Err(unknown("field", name)) } else { Ok(found) }
}

pub fn unknown(what: &str, name: &str) -> Stop {
    let hint = crate::args::say::hint("", name, all().map(|(_, field)| field.name));
    Stop::failed(format_args!("`lvs -o help' lists all fields.\nUnrecognised {what}: {name}{hint}"))
}

/// The list of all fields.
pub fn help() -> String {
    let line = |field: &Field| format!("  {:22} - {} [{}]\n", field.name, field.help, field.kind.name());
    let section = |(title, _, fields): &Section| format!("{title}\n{}", fields.iter().map(line).collect::<String>());
    SECTIONS.iter().chain(EXTRA).map(section).collect()
}

fn text<'a>(text: impl Into<Cow<'a, str>>) -> Option<Cell<'a>> {
    Some(Cell::Text(text.into()))
}

fn list<'a>(items: impl IntoIterator<Item = impl Into<Cow<'a, str>>>) -> Option<Cell<'a>> {
    Some(Cell::List(items.into_iter().map(Into::into).collect()))
}

fn tags(tags: &[String]) -> Option<Cell<'_>> {
    list(tags.iter().collect::<std::collections::BTreeSet<_>>())
}

fn number<'a>(number: impl TryInto<u64>) -> Option<Cell<'a>> {
    number.try_into().ok().map(Cell::Number)
}

fn size<'a>(sectors: u64) -> Option<Cell<'a>> {
    Some(Cell::Size(sectors))
}

fn extents<'a>(row: &Row<'_>, count: impl Into<u64>) -> Option<Cell<'a>> {
    size(count.into().saturating_mul(row.vg()?.extent_size))
}

fn flag<'a>(is_set: bool) -> Option<Cell<'a>> {
    Some(Cell::Flag(is_set))
}

/// The cell from `get`. If there is none, the value is undefined, and is printed as `word`.
fn or_undefined<'a>(word: &'static str, get: impl FnOnce() -> Option<Cell<'a>>) -> Option<Cell<'a>> {
    Some(get().unwrap_or(Cell::Undefined(word)))
}
