//! Reads sizes (`-L 10g`, `-l 50%FREE`) and formats them (`<9.77g`).

use std::fmt::Write;

use lvm2_edit::{Length, Run};
use lvm2_format::Vg;

use crate::args::options::bad_value;
use crate::args::say::Say;
use crate::args::stop::{Result, Stop};

/// Units of sizes, each 1024 times the one before.
const UNITS: [char; 6] = ['k', 'm', 'g', 't', 'p', 'e'];

/// Reads a size such as `10`, `1.5g` or `8S`, in MiB if it has no unit. Returns bytes.
///
/// # Errors
/// The text is not a size, or the size does not fit 64 bits.
pub fn parse(option: &str, text: &str) -> Result<u64> {
    parse_in(option, text, 'm')
}

/// As [`parse`], for an option whose default unit is `unit`.
///
/// # Errors
/// As [`parse`].
pub fn parse_in(option: &str, text: &str, unit: char) -> Result<u64> {
    parse_default(text, unit).ok_or_else(|| {
        let stop = bad_value(option, text);
        Stop { message: format!("Can't parse size argument.\n{}", stop.message), ..stop }
    })
}

/// As [`parse`], but a size without a unit has the unit `default`.
#[must_use]
pub fn parse_default(text: &str, default: char) -> Option<u64> {
    let (number, unit) = match text.char_indices().next_back()? {
        (at, unit) if unit.is_ascii_alphabetic() => (&text[..at], unit.to_ascii_lowercase()),
        _ => (text, default),
    };
    let unit = u128::from(bytes_in(unit)?);
    let (whole, fraction) = number.split_once('.').unwrap_or((number, ""));
    let digits = |text: &str| text.len() <= 18 && text.bytes().all(|byte| byte.is_ascii_digit());
    if (whole.is_empty() && fraction.is_empty()) || !digits(whole) || !digits(fraction) {
        return None;
    }
    let mut bytes = whole.parse::<u128>().unwrap_or_default() * unit;
    if !fraction.is_empty() {
        bytes += fraction.parse::<u128>().ok()? * unit / 10u128.pow(u32::try_from(fraction.len()).ok()?);
    }
    u64::try_from(bytes).ok()
}

/// The number of bytes in a unit. A capital letter means a power of 1000.
#[must_use]
pub fn bytes_in(unit: char) -> Option<u64> {
    let base: u64 = if unit.is_ascii_uppercase() { 1000 } else { 1024 };
    match unit.to_ascii_lowercase() {
        'b' => Some(1),
        's' => Some(512),
        unit => UNITS.into_iter().zip(1..).find(|(known, _)| *known == unit).map(|(_, power)| base.pow(power)),
    }
}

/// Reads `--extents`.
///
/// # Errors
/// The text is neither a number nor a percentage.
pub fn parse_extents(text: &str) -> Result<Length> {
    let wrong = || bad_value("extents", text);
    let (number, of) = match text.split_once('%') {
        Some((number, of)) => (number, Some(of.to_ascii_uppercase())),
        None => (text, None),
    };
    let number: u64 = number.parse().map_err(|_| wrong())?;
    Ok(match of.as_deref() {
        None => Length::Extents(number),
        Some("VG") => Length::OfGroup(number),
        Some("FREE") => Length::OfFree(number),
        Some("PVS") => Length::OfPvs(number),
        Some(_) => return Err(wrong()),
    })
}

/// Returns the length in extents of a volume that may use only the extents in `within`. Tells the user if the size had
/// to be rounded up.
#[must_use]
pub fn in_extents(say: Say, length: Length, vg: &Vg, within: &[Run]) -> u64 {
    let extents = length.in_extents(vg, within);
    if let Length::Bytes(bytes) = length
        && bytes % (vg.extent_size * 512) != 0
    {
        let rounded = in_words(extents.saturating_mul(vg.extent_size));
        say.result(format_args!("Rounding up size to full physical extent {rounded}"));
    }
    extents
}

/// How a report shows sizes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Shown {
    /// The letter from `--units`: `r`, `h`, `b`, `s`, or `k` to `e`. Upper case means powers of 1000. `U` stands for a
    /// multiple, such as `4m`.
    unit: char,
    /// The number of bytes in the unit. `None`: each size gets the unit that suits it.
    bytes: Option<u64>,
    suffix: bool,
}

impl Shown {
    /// Reads `--units`.
    ///
    /// # Errors
    /// The text is not a unit.
    pub fn parse(unit: &str, suffix: bool) -> Result<Self> {
        let read = || {
            let (at, letter) = unit.char_indices().next_back()?;
            let (unit, bytes) = match (&unit[..at], letter) {
                ("", 'r' | 'R' | 'h' | 'H') => (letter, None),
                ("", 'b' | 's') => (letter.to_ascii_uppercase(), bytes_in(letter)),
                ("", _) => (letter, Some(bytes_in(letter)?)),
                (count, 'A'..='Z') => ('U', Some(bytes_in(letter)?.checked_mul(count.parse().ok()?)?)),
                _ => ('U', Some(parse_default(unit, letter)?)),
            };
            // A unit that differs from size to size is always printed.
            (bytes != Some(0)).then_some(Self { unit, bytes, suffix: suffix || bytes.is_none() })
        };
        read().ok_or_else(|| Stop::usage("Invalid units specification"))
    }

    /// Appends a size in sectors to a report.
    pub fn write(self, out: &mut String, sectors: u64) {
        let bytes = u128::from(sectors) * 512;
        let (unit, divisor) = self.bytes.map_or_else(|| self.suitable(bytes), |size| (self.unit, size.into()));
        if bytes == 0 || matches!(unit, 'B' | 'S') {
            _ = write!(out, "{}", bytes / divisor);
        } else {
            let down = bytes * 100 / divisor;
            let twice_rest = bytes * 100 % divisor * 2;
            // As in printf(3), a tie goes to the even number. LVM2 marks a number that was rounded up with `<`.
            let hundredths = down + u128::from(twice_rest + down % 2 > divisor);
            let mark = if matches!(self.unit, 'r' | 'R') && hundredths > down { "<" } else { "" };
            out.push_str(mark);
            _ = write!(out, "{}", hundredths / 100);
            let fraction = (hundredths % 100) as u8;
            out.extend([b'.', b'0' + fraction / 10, b'0' + fraction % 10].map(char::from));
        }
        if self.suffix {
            out.push(unit);
        }
    }

    fn show(self, sectors: u64) -> String {
        let mut text = String::new();
        self.write(&mut text, sectors);
        text
    }

    /// Formats a size in sectors with its unit written out: `4.00 MiB`.
    #[must_use]
    pub fn long(self, sectors: u64) -> String {
        let short = Self { suffix: true, ..self }.show(sectors);
        let Some((at, letter)) = short.char_indices().next_back() else { return short };
        let number = if sectors == 0 { "0" } else { &short[..at] };
        match letter {
            _ if !self.suffix => number.to_owned(),
            ' ' => "0   ".to_owned(),
            'B' => format!("{number} B "),
            'U' => format!("{number} Un"),
            'S' => format!("{number} Se"),
            'K' => format!("{number} kB"),
            letter if letter.is_ascii_uppercase() => format!("{number} {letter}B"),
            letter => format!("{number} {}iB", letter.to_ascii_uppercase()),
        }
    }

    /// The largest unit that fits into a size, and its number of bytes.
    fn suitable(self, bytes: u128) -> (char, u128) {
        let base: u128 = if self.unit.is_ascii_uppercase() { 1000 } else { 1024 };
        let mut at = 0;
        let mut divisor = base;
        while at + 1 < UNITS.len() && bytes >= divisor * base {
            at += 1;
            divisor *= base;
        }
        let unit = if base == 1000 { UNITS[at].to_ascii_uppercase() } else { UNITS[at] };
        (if bytes == 0 { ' ' } else { unit }, divisor)
    }
}

/// A size as messages show it: `4.00 MiB`.
#[must_use]
pub fn in_words(sectors: u64) -> String {
    Shown { unit: 'r', bytes: None, suffix: true }.long(sectors)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sizes_are_in_mebibytes_unless_they_say_otherwise() {
        for (text, bytes) in [
            ("4", 4 << 20),
            ("4m", 4 << 20),
            ("4M", 4 << 20),
            ("8s", 4096),
            ("1.5g", 3 << 29),
            ("512b", 512),
            (".5k", 512),
        ] {
            assert_eq!(parse_default(text, 'm'), Some(bytes), "{text}");
        }
        for text in ["", "m", "-4", "4x", "1e3", "4mm", "99999999999e", "0x10"] {
            assert_eq!(parse_default(text, 'm'), None, "{text}");
        }
    }

    #[test]
    fn extents_are_a_number_or_a_share() {
        assert_eq!(parse_extents("10"), Ok(Length::Extents(10)));
        assert_eq!(parse_extents("100%free"), Ok(Length::OfFree(100)));
        assert_eq!(parse_extents("50%PVS"), Ok(Length::OfPvs(50)));
        assert!(parse_extents("10%").is_err() && parse_extents("x").is_err());
    }

    #[test]
    fn sizes_are_shown_as_lvm2_shows_them() {
        let shown = |unit: &str, sectors| Shown::parse(unit, true).unwrap().show(sectors);
        assert_eq!(shown("r", 8192), "4.00m");
        assert_eq!(shown("h", 8192), "4.00m");
        assert_eq!(shown("b", 8192), "4194304B");
        assert_eq!(shown("s", 8192), "8192S");
        assert_eq!(shown("g", 8192), "0.00g");
        assert_eq!(shown("H", 8192), "4.19M");
        assert_eq!(shown("r", 0), "0 ");
        assert_eq!(shown("r", 4088), "<2.00m");
        assert_eq!(in_words(8192), "4.00 MiB");
    }
}
