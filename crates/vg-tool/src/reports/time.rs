//! Times in reports and selections, in the host's time zone.

use std::ops::RangeInclusive;

use jiff::civil::DateTime;
use jiff::fmt::strtime::{BrokenDownTime, Config, PosixCustom};
use jiff::tz::{Offset, TimeZone};
use jiff::{Span, Timestamp, Zoned};

use crate::args::stop::{Context, Result};

/// The units of time, in the order in which a date has them.
const UNITS: [&str; 6] = ["year", "month", "day", "hour", "minute", "second"];

fn strftime(format: &str, time: &Zoned) -> std::result::Result<String, jiff::Error> {
    BrokenDownTime::from(time).to_string_with_config(&Config::new().custom(PosixCustom::new()), format)
}

/// # Errors
/// `format` is not a format of strftime(3).
pub fn check_format(format: &str) -> Result<()> {
    strftime(format, &Timestamp::UNIX_EPOCH.to_zoned(TimeZone::UTC)).map(drop).at("Invalid report/time_format")
}

pub fn format(format: &str, seconds: u64) -> String {
    let time = i64::try_from(seconds).ok().and_then(|seconds| Timestamp::from_second(seconds).ok());
    strftime(format, &time.unwrap_or(Timestamp::MAX).to_zoned(TimeZone::system())).unwrap_or_default()
}

/// The seconds since 1970 that a text stands for: `2026-11` is a whole month. `None`: the text is no time.
pub fn period(text: &str, now: &Zoned) -> Option<RangeInclusive<i64>> {
    if let Some(seconds) = text.strip_prefix('@') {
        return seconds.parse().ok().map(|seconds| seconds..=seconds);
    }
    let text = text.to_ascii_lowercase();
    match text.split_whitespace().collect::<Vec<_>>()[..] {
        ["today"] => ago(now, 0, "day"),
        ["yesterday"] => ago(now, 1, "day"),
        [count, "week" | "weeks", "ago"] => ago(now, count.parse::<u32>().ok()?.checked_mul(7)?, "day"),
        [count, unit, "ago"] => ago(now, count.parse().ok()?, unit.trim_end_matches('s')),
        [date] => whole(&numbers(date, '-')?, now.time_zone()),
        [date, clock] => whole(&date_and_clock(date, clock)?, now.time_zone()),
        [date, clock, offset] => whole(&date_and_clock(date, clock)?, &zone(offset)?),
        _ => None,
    }
}

fn numbers(text: &str, between: char) -> Option<Vec<i16>> {
    text.splitn(3, between).map(|number| number.parse().ok()).collect()
}

fn date_and_clock(date: &str, clock: &str) -> Option<Vec<i16>> {
    let date = numbers(date, '-').filter(|date| date.len() == 3)?;
    let clock = numbers(clock, ':')?;
    Some([date, clock].concat())
}

/// Reads `+02`, `+0200` or `+02:00`.
fn zone(text: &str) -> Option<TimeZone> {
    let digits = text.strip_prefix(['+', '-'])?.replace(':', "");
    let number = i32::from(digits.parse::<u16>().ok()?);
    let minutes = if digits.len() > 2 { number / 100 * 60 + number % 100 } else { number * 60 };
    Offset::from_seconds(minutes * if text.starts_with('-') { -60 } else { 60 }).ok().map(TimeZone::fixed)
}

/// `count` times the unit with this index in [`UNITS`].
fn span(count: u32, unit: usize) -> Option<Span> {
    let setters =
        [Span::try_years, Span::try_months, Span::try_days, Span::try_hours, Span::try_minutes, Span::try_seconds];
    let set = setters.get(unit)?;
    set(Span::new(), i64::from(count)).ok()
}

/// The period that lies `count` units before `now`.
fn ago(now: &Zoned, count: u32, unit: &str) -> Option<RangeInclusive<i64>> {
    let unit = UNITS.iter().position(|known| *known == unit)?;
    let then = now.checked_sub(span(count, unit)?).ok()?;
    // As in LVM2, days and longer units lead to a whole day, and shorter ones count from this second.
    if unit <= 2 {
        return whole(&[then.year(), then.month().into(), then.day().into()], now.time_zone());
    }
    lasting(&then, unit)
}

/// The whole year, month, day and so on that the first `parts` of a date name.
fn whole(parts: &[i16], zone: &TimeZone) -> Option<RangeInclusive<i64>> {
    let part = |at: usize, least: i16| i8::try_from(*parts.get(at).unwrap_or(&least)).ok();
    let year = parts.first().filter(|year| **year >= 1970)?;
    let start = DateTime::new(*year, part(1, 1)?, part(2, 1)?, part(3, 0)?, part(4, 0)?, part(5, 0)?, 0).ok()?;
    lasting(&zone.to_zoned(start).ok()?, parts.len() - 1)
}

/// The seconds of the period that begins at `start` and lasts one unit. `unit` is an index in [`UNITS`].
fn lasting(start: &Zoned, unit: usize) -> Option<RangeInclusive<i64>> {
    let next = start.checked_add(span(1, unit)?).ok()?;
    Some(start.timestamp().as_second()..=next.timestamp().as_second() - 1)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_time_lasts_as_long_as_its_smallest_unit() {
        // 1970-01-10 12:30:00 in a zone that is one hour ahead of UTC.
        let now = Timestamp::from_second(819_000).unwrap().to_zoned(zone("+01").unwrap());
        for (text, start, length) in [
            ("1970-02", 2_674_800, 28 * 86_400),
            ("1970-01-02 03:04 -01:30", 102_840, 60),
            ("@7", 7, 1),
            ("Yesterday", 687_600, 86_400),
            ("2 hours ago", 811_800, 3600),
        ] {
            assert_eq!(period(text, &now), Some(start..=start + length - 1), "{text}");
        }
        for text in ["", "@", "12", "2026-13", "2026-02-30", "2026-01 10:00", "4000000000 years ago", "1 day"] {
            assert_eq!(period(text, &now), None, "{text}");
        }
    }
}
