//! The value of a field in one row. It is sorted and selected as a value, and becomes text only when it is printed.

use std::borrow::Cow;
use std::cmp::Ordering;
use std::fmt::Write;

use super::fields::{Field, Kind};
use super::time;
use crate::args::size::Shown;
use crate::args::stop::Result;
use crate::changes::session::Session;

/// One percent in [`Cell::Percent`].
pub const PERCENT: u64 = 1_000_000;

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Cell<'a> {
    Text(Cow<'a, str>),
    /// The name of a hidden volume. It is printed in brackets.
    Hidden(&'a str),
    List(Vec<Cow<'a, str>>),
    Number(u64),
    /// A size in sectors.
    Size(u64),
    /// In millionths of a percent, see [`PERCENT`].
    Percent(u64),
    /// Seconds since 1970.
    Time(u64),
    Flag(bool),
    /// There is no value, and this word is printed instead.
    Undefined(&'static str),
}

impl Cell<'_> {
    pub fn as_text(&self) -> &str {
        match self {
            Self::Text(text) => text,
            Self::Hidden(text) | Self::Undefined(text) => text,
            _ => "",
        }
    }

    pub fn as_number(&self) -> Option<u64> {
        match self {
            Self::Number(number) | Self::Size(number) | Self::Percent(number) | Self::Time(number) => Some(*number),
            Self::Flag(is_set) => Some((*is_set).into()),
            _ => None,
        }
    }

    /// Compares two cells of one field. An undefined number comes last.
    #[inline]
    pub fn order(&self, other: &Self) -> Ordering {
        match (self, other) {
            (Self::Text(own), Self::Text(other)) => own.cmp(other),
            (Self::List(own), Self::List(other)) => own.cmp(other),
            (Self::Text(_) | Self::Hidden(_), _) => self.as_text().cmp(other.as_text()),
            _ => self.as_number().unwrap_or(u64::MAX).cmp(&other.as_number().unwrap_or(u64::MAX)),
        }
    }
}

/// How values are written.
#[derive(Debug, Clone, Copy)]
pub struct Style<'a> {
    /// The unit and the suffix of sizes.
    pub shown: Shown,
    /// Whether flags are 0 and 1 instead of words.
    binary: bool,
    /// Whether the names of hidden volumes get brackets.
    pub marks_hidden: bool,
    /// The name of a disk that is missing.
    pub unknown_device: &'static str,
    list_separator: &'a str,
    time_format: &'a str,
}

impl<'a> Style<'a> {
    /// # Errors
    /// The unit or the format of times is not valid.
    pub fn of(session: &'a Session) -> Result<Self> {
        let options = &session.options;
        let conf = &session.conf;
        let units = options.value("units").or(conf.text("global", "units")).unwrap_or("r");
        let shown = Shown::parse(units, !options.has("nosuffix") && conf.flag("global", "suffix", true))
            .map_err(|stop| crate::args::stop::wrong_usage(session.command, stop.message))?;
        if let Some(format) = conf.word("report", "time_format") {
            time::check_format(format)?;
        }
        let two_words = conf.flag("report", "two_word_unknown_device", false);
        Ok(Self {
            shown,
            binary: options.has("binary") || conf.flag("report", "binary_values_as_numeric", false),
            marks_hidden: conf.flag("report", "mark_hidden_devices", true),
            unknown_device: if two_words { "unknown device" } else { "[unknown]" },
            list_separator: conf.word_or_default("report", "list_item_separator"),
            time_format: conf.word_or_default("report", "time_format"),
        })
    }

    /// Appends the text of a cell to `out`.
    pub fn write(&self, out: &mut String, field: &Field, cell: &Cell<'_>) {
        match (cell, field.kind) {
            (Cell::Undefined(_), Kind::Flag(_)) if self.binary => out.push_str("-1"),
            (Cell::Flag(is_set), Kind::Flag(words)) if !self.binary => {
                out.push_str(if *is_set { words[0] } else { "" });
            }
            (Cell::Flag(is_set), _) => out.push(if *is_set { '1' } else { '0' }),
            (Cell::Hidden(name), _) if self.marks_hidden => out.extend(["[", name, "]"]),
            (Cell::Text(_) | Cell::Hidden(_) | Cell::Undefined(_), _) => out.push_str(cell.as_text()),
            // These ranges are meant to be arguments of another command.
            (Cell::List(items), _) if field.name == "seg_pe_ranges" => out.push_str(&items.join(" ")),
            (Cell::List(items), _) => out.push_str(&items.join(self.list_separator)),
            (Cell::Number(number), _) => _ = write!(out, "{number}"),
            (Cell::Size(sectors), _) => self.shown.write(out, *sectors),
            (Cell::Percent(share), _) => _ = write!(out, "{:.2}", percent(*share)),
            (Cell::Time(seconds), _) => out.push_str(&time::format(self.time_format, *seconds)),
        }
    }
}

/// A percentage for two decimals. As with LVM2, 0.00 means completely empty, and 100.00 means completely full.
pub fn percent(share: u64) -> f64 {
    let exact = share as f64 / PERCENT as f64;
    if share == 0 || share >= 100 * PERCENT { exact } else { exact.clamp(0.01, 99.99) }
}
