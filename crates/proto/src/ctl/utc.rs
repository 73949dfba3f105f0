//! Formats a point in time for people.

/// Seconds since 1970 as `2026-11-22 17:20:01 UTC`.
#[must_use]
pub fn utc(seconds: u64) -> String {
    let (year, month, day) = date(seconds / 86_400);
    format!("{year:04}-{month:02}-{day:02} {} UTC", time_of_day(seconds))
}

/// Seconds since 1970 as ctime(3) writes them, in UTC: `Sun Nov 22 17:20:01 2026`.
#[must_use]
pub fn ctime(seconds: u64) -> String {
    let word = |words: &'static str, number: u64| words.split(' ').zip(0..).find(|(_, at)| *at == number).unzip().0;
    let (year, month, day) = date(seconds / 86_400);
    let weekday = word("Thu Fri Sat Sun Mon Tue Wed", seconds / 86_400 % 7).unwrap_or_default();
    let month = word("Jan Feb Mar Apr May Jun Jul Aug Sep Oct Nov Dec", month - 1).unwrap_or_default();
    format!("{weekday} {month} {day:2} {} {year}", time_of_day(seconds))
}

fn time_of_day(seconds: u64) -> String {
    format!("{:02}:{:02}:{:02}", seconds / 3600 % 24, seconds / 60 % 60, seconds % 60)
}

/// The year, month and day of the date `days` days after 1970-01-01.
fn date(days: u64) -> (u64, u64, u64) {
    // Each year begins in March here, so that a leap day is the last day of its year. The calendar repeats after
    // 146,097 days.
    let shifted = days + 719_468;
    let (era, day_of_era) = (shifted / 146_097, shifted % 146_097);
    let year_of_era = (day_of_era - day_of_era / 1460 + day_of_era / 36_524 - day_of_era / 146_096) / 365;
    let day_of_year = day_of_era - (365 * year_of_era + year_of_era / 4 - year_of_era / 100);
    let month_from_march = (5 * day_of_year + 2) / 153;
    let day = day_of_year - (153 * month_from_march + 2) / 5 + 1;
    let month = if month_from_march < 10 { month_from_march + 3 } else { month_from_march - 9 };
    let year = era * 400 + year_of_era + u64::from(month <= 2);
    (year, month, day)
}

#[cfg(test)]
mod tests {
    use super::{ctime, utc};

    #[test]
    fn days_and_leap_days_come_out_as_date_says() {
        for (seconds, wanted) in [
            (0, "1970-01-01 00:00:00 UTC"),
            (951_782_400, "2000-02-29 00:00:00 UTC"),
            (1_795_368_001, "2026-11-22 17:20:01 UTC"),
            (4_107_542_399, "2100-02-28 23:59:59 UTC"),
            (4_107_542_400, "2100-03-01 00:00:00 UTC"),
        ] {
            assert_eq!(utc(seconds), wanted);
        }
        assert_eq!(ctime(0), "Thu Jan  1 00:00:00 1970");
        assert_eq!(ctime(1_795_368_001), "Sun Nov 22 17:20:01 2026");
    }
}
