//! Prints text as LVM2 does: with indentation and comments in backup files, and without them in metadata areas.

use std::fmt::{Display, Write};

use super::Value;

/// Where a text is stored, which decides its formatting.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Style {
    /// For a metadata area: no indentation, no comments.
    Disk,
    /// For people, in a backup or archive file.
    File,
}

/// The column in which comments begin.
const COMMENT_COLUMN: usize = 40;
const TAB: usize = 8;
/// The largest indentation, in tabs. LVM2 indents deeper lines no further.
const MAX_INDENT: usize = TABS.len();
const TABS: &str = "\t\t\t\t\t";

/// A value that can append itself to a metadata text. In a large group, this takes a fraction of the time of `format!`.
pub(crate) trait Piece {
    fn write(&self, out: &mut String);
}

impl Piece for u64 {
    fn write(&self, out: &mut String) {
        let mut digits = [0; 20];
        let mut at = 20;
        let mut rest = *self;
        while rest > 0 || at == 20 {
            at -= 1;
            digits[at] = b'0' + (rest % 10) as u8;
            rest /= 10;
        }
        out.extend(digits[at..].iter().map(|digit| char::from(*digit)));
    }
}

/// A string in double quotes. Quotes and backslashes are escaped, which are the only escapes in LVM2.
impl Piece for str {
    fn write(&self, out: &mut String) {
        if self.bytes().any(|byte| matches!(byte, b'"' | b'\\')) {
            out.extend(["\"", &self.replace('\\', r"\\").replace('"', r#"\""#), "\""]);
        } else {
            out.push('"');
            out.push_str(self);
            out.push('"');
        }
    }
}

impl<T: AsRef<str>> Piece for [T] {
    fn write(&self, out: &mut String) {
        out.push('[');
        for (index, word) in self.iter().enumerate() {
            out.push_str(if index > 0 { ", " } else { "" });
            word.as_ref().write(out);
        }
        out.push(']');
    }
}

impl Piece for Value<'_> {
    fn write(&self, out: &mut String) {
        match self {
            Value::Int(number @ 0..) => number.unsigned_abs().write(out),
            Value::Text(text) => text.write(out),
            other => out.push_str(&shown(other)),
        }
    }
}

/// A text in LVM2's syntax that is being written, line by line.
#[derive(Debug)]
pub struct Sheet {
    out: String,
    /// Where the last pair begins, after its indentation.
    start: usize,
    /// How many sections and lists are open.
    depth: usize,
    style: Style,
}

impl Sheet {
    #[must_use]
    pub fn new(style: Style) -> Self {
        Self { out: String::new(), start: 0, depth: 0, style }
    }

    #[must_use]
    pub fn finish(self) -> String {
        self.out
    }

    pub fn blank(&mut self) {
        self.out.push('\n');
    }

    pub fn line(&mut self, text: impl Display) {
        self.indent();
        self.push(text);
        self.out.push('\n');
    }

    #[inline(always)]
    fn plain(&mut self, text: &str, end: &str) {
        self.indent();
        self.start = self.out.len();
        self.out.push_str(text);
        self.out.push_str(end);
    }

    /// Writes `key = value`.
    pub(crate) fn pair(&mut self, key: &str, value: &(impl Piece + ?Sized)) -> &mut Self {
        self.plain(key, " = ");
        value.write(&mut self.out);
        self.out.push('\n');
        self
    }

    pub(crate) fn number(&mut self, key: &str, number: impl Into<u64>) -> &mut Self {
        self.pair(key, &number.into())
    }

    /// With [`Style::File`], adds a comment to the pair that was just written.
    pub(crate) fn note<T: AsRef<str>>(&mut self, comment: impl FnOnce() -> T) {
        if self.style == Style::File {
            self.out.pop();
            let column = self.depth.min(MAX_INDENT) * TAB + (self.out.len() - self.start);
            let tabs = (COMMENT_COLUMN / TAB).saturating_sub(column / TAB).max(1);
            self.out.extend([&TABS[..tabs], "# ", comment().as_ref(), "\n"]);
        }
    }

    /// As [`Sheet::note`], with a size such as `4 Megabytes`.
    pub(crate) fn note_size(&mut self, sectors: u64) {
        self.note(|| size_in_words(sectors));
    }

    pub fn open(&mut self, name: &str) {
        self.plain(name, " {\n");
        self.depth += 1;
    }

    pub fn close(&mut self) {
        self.depth = self.depth.saturating_sub(1);
        self.plain("}", "\n");
    }

    /// Writes a list over several lines, with `per_line` members on each.
    pub fn table(&mut self, name: &str, cells: &[Value<'_>], per_line: usize) {
        self.plain(name, " = [\n");
        self.depth += 1;
        let rows = cells.chunks(per_line.max(1));
        let last = rows.len();
        for (index, row) in rows.enumerate() {
            self.indent();
            for (column, cell) in row.iter().enumerate() {
                self.out.push_str(if column > 0 { ", " } else { "" });
                cell.write(&mut self.out);
            }
            self.out.push_str(if index + 1 < last { ",\n" } else { "\n" });
        }
        self.depth -= 1;
        self.plain("]", "\n");
    }

    fn indent(&mut self) {
        if self.style == Style::File {
            self.out.push_str(&TABS[..self.depth.min(MAX_INDENT)]);
        }
    }

    fn push(&mut self, text: impl Display) {
        // Writing to a String cannot fail.
        let _ = write!(self.out, "{text}");
    }
}

/// Formats a value in LVM2's syntax.
#[must_use]
pub fn shown(value: &Value<'_>) -> String {
    match value {
        Value::Int(number) => number.to_string(),
        Value::Float(text) => text.to_string(),
        Value::Text(text) => quoted(text),
        Value::List(list) => format!("[{}]", list.iter().map(shown).collect::<Vec<_>>().join(", ")),
    }
}

/// Puts a string in double quotes.
#[must_use]
pub fn quoted(text: &str) -> String {
    let mut out = String::new();
    text.write(&mut out);
    out
}

fn size_in_words(sectors: u64) -> String {
    const UNITS: [&str; 6] = ["Kilobytes", "Megabytes", "Gigabytes", "Terabytes", "Petabytes", "Exabytes"];
    #[allow(clippy::cast_precision_loss)] // a comment for people, six digits
    let mut size = sectors as f64 / 2.0;
    let mut unit = 0;
    while size > 1024.0 && unit + 1 < UNITS.len() {
        size /= 1024.0;
        unit += 1;
    }
    // Most sizes are whole numbers, which are much faster to write.
    let shift = 1 + 10 * unit;
    if sectors.is_multiple_of(1 << shift) {
        return format!("{} {}", sectors >> shift, UNITS[unit]);
    }
    format!("{} {}", six_digits(size), UNITS[unit])
}

/// Six significant digits without trailing zeros, as C's `%g` shows such a number.
fn six_digits(number: f64) -> String {
    let whole = format!("{number:.0}").len();
    let text = format!("{number:.*}", 6usize.saturating_sub(whole));
    if text.contains('.') { text.trim_end_matches('0').trim_end_matches('.').to_owned() } else { text }
}

/// Formats seconds since 1970 as `Sun Nov 22 15:50:09 2026`, or with `iso` as `2026-11-22 15:50:09 +0000`. The time is
/// always UTC, because no program reads the comments in which it appears.
#[must_use]
pub fn timestamp(seconds: u64, iso: bool) -> String {
    // This ends with the year 9999. A later time can only come from damaged metadata.
    let time = jiff::civil::date(1970, 1, 1).at(0, 0, 0, 0).saturating_add(std::time::Duration::from_secs(seconds));
    time.strftime(if iso { "%F %T +0000" } else { "%a %b %e %T %Y" }).to_string()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn times_read_as_ctime_writes_them() {
        assert_eq!(timestamp(1_795_362_609, false), "Sun Nov 22 15:50:09 2026");
        assert_eq!(timestamp(1_795_362_609, true), "2026-11-22 15:50:09 +0000");
        assert_eq!(timestamp(951_782_400, true), "2000-02-29 00:00:00 +0000");
        assert_eq!(timestamp(0, false), "Thu Jan  1 00:00:00 1970");
    }

    #[test]
    fn sizes_are_noted_in_the_largest_unit_that_keeps_them_above_one() {
        assert_eq!(size_in_words(8192), "4 Megabytes");
        assert_eq!(size_in_words(128), "64 Kilobytes");
        assert_eq!(size_in_words(2048), "1024 Kilobytes");
        assert_eq!(size_in_words(0), "0 Kilobytes");
        assert_eq!(size_in_words(20_971_520 + 8192), "10.0039 Gigabytes");
    }
}
