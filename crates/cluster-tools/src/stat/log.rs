//! Prints the audit log: every decision, with who made it and why.

use std::io::Write;
use std::os::fd::AsFd;
use std::path::Path;
use std::time::{Duration, Instant};

use anyhow::{Context, bail};
use nines_cli::{Exit, record, wait_readable};
use nines_proto::ctl::{AuditRecord, Client, ClientError, ErrorKind, Request, Value, utc};

/// Says which records to print.
#[derive(Debug, Default)]
pub struct Filter {
    /// Only records since this time, in seconds since 1970.
    pub since: Option<u64>,
    pub kind: Option<String>,
    pub node: Option<String>,
}

impl Filter {
    fn matches(&self, record: &AuditRecord) -> bool {
        self.since.is_none_or(|since| record.time >= since)
            && self.kind.as_ref().is_none_or(|kind| record.kind == *kind)
            && self.node.as_ref().is_none_or(|node| record.subject == *node)
    }
}

/// The time between two attempts to reach a daemon that has ended.
const RECONNECT_DELAY: Duration = Duration::from_secs(1);

/// How far the log has been read: the highest number and the latest time of its records.
#[derive(Debug, Clone, Copy, Default)]
struct Progress {
    number: u64,
    time: u64,
}

/// Prints the audit log. With `follow`, keeps printing new records, and reconnects after a restart of the daemon.
pub fn run(socket: Option<&Path>, filter: &Filter, follow: bool, json: bool) -> anyhow::Result<Exit> {
    let mut client = Client::connect(socket)?;
    let mut out = nines_cli::stdout();
    let mut after = 0;
    let mut is_at_end = false;
    let mut read = Progress::default();
    // How far the log was read when the previous daemon ended, so that no record is printed twice.
    let mut printed = Progress::default();
    loop {
        let answer = if is_at_end { wait_for_records(&mut client, after)? } else { client.log(after, false, None) };
        let records = match answer {
            Err(error) if follow && has_daemon_ended(&error) => {
                nines_cli::log(format_args!("{error:#}; waiting for cluster-join"));
                // Disconnect: a new daemon may not start while clients of the previous daemon are connected.
                drop(client);
                client = reconnect(socket)?;
                // The whole log is read again, because a new cluster numbers its records from 1.
                after = 0;
                printed = read;
                continue;
            }
            answer => answer?,
        };

        let is_new = |record: &&AuditRecord| record.number > printed.number || record.time > printed.time;
        for record in records.iter().filter(is_new).filter(|record| filter.matches(record)) {
            if json {
                writeln!(out, "{}", serde_json::to_string(record)?)?;
            } else {
                writeln!(out, "{}", line(record))?;
            }
        }
        out.flush()?;

        for record in &records {
            read.number = read.number.max(record.number);
            read.time = read.time.max(record.time);
        }
        match records.iter().map(|record| record.number).max() {
            Some(last) if last > after => after = last,
            // All records have been printed.
            _ if follow => is_at_end = true,
            _ => return Ok(Exit::Ok),
        }
    }
}

fn reconnect(socket: Option<&Path>) -> anyhow::Result<Client> {
    loop {
        wait_readable(&[], Some(Instant::now() + RECONNECT_DELAY))?;
        if let Ok(client) = Client::connect(socket) {
            return Ok(client);
        }
    }
}

/// Waits for records after number `after`. The inner error is one of the connection, after which the caller may connect again.
fn wait_for_records(client: &mut Client, after: u64) -> anyhow::Result<Result<Vec<AuditRecord>, ClientError>> {
    let id = match client.ask(Request::Log { after, wait: true }) {
        Ok(id) => id,
        Err(error) => return Ok(Err(error)),
    };
    wait_readable(&[client.as_fd()], None)?;
    match client.wait_for(id, None) {
        Ok(Value::Log(records)) => Ok(Ok(records)),
        Ok(other) => bail!("unexpected answer of cluster-join: {other:?}"),
        Err(error) => Ok(Err(error)),
    }
}

/// Whether the error means that the daemon has ended or is stopping.
fn has_daemon_ended(error: &ClientError) -> bool {
    matches!(error, ClientError::Broken { .. })
        || error.refusal().is_some_and(|refusal| refusal.kind == ErrorKind::Stopping)
}

/// A record as a line: time, number, kind, subject, who, why, separated by tabs.
pub fn line(of: &AuditRecord) -> String {
    let AuditRecord { number, time, kind, subject, who, why } = of;
    record([&utc(*time), &number.to_string(), kind, subject, who, why])
}

/// Parses a point in time: an age such as `90s`, `15m`, `2h` or `3d` before `now`, or a date in UTC with an
/// optional time.
pub fn since(when: &str, now: u64) -> anyhow::Result<u64> {
    let wrong = || format!("--since {when}: 90s, 15m, 2h, 3d, or a date such as 2026-11-22 14:00 (UTC)");
    for (unit, seconds) in [('s', 1), ('m', 60), ('h', 3600), ('d', 86_400)] {
        if let Some(count) = when.strip_suffix(unit) {
            let count: u64 = count.parse().with_context(wrong)?;
            return Ok(now.saturating_sub(count.saturating_mul(seconds)));
        }
    }

    let (date, time) = when.trim().split_once([' ', 'T']).unwrap_or((when.trim(), ""));
    let numbers = |text: &str, by: char| -> Option<Vec<u64>> {
        text.split(by).map(|part| if part.len() <= 4 { part.parse().ok() } else { None }).collect()
    };
    let date = numbers(date, '-').with_context(wrong)?;
    let mut time = if time.is_empty() { Vec::new() } else { numbers(time, ':').with_context(wrong)? };
    time.resize(time.len().max(3), 0);
    match (&date[..], &time[..]) {
        ([year @ 1970..=9999, month @ 1..=12, day @ 1..=31], [hour @ 0..=23, minute @ 0..=59, second @ 0..=60]) => {
            Ok(days(*year, *month, *day) * 86_400 + hour * 3600 + minute * 60 + second)
        }
        _ => bail!(wrong()),
    }
}

/// Days from 1970 to a date of the Gregorian calendar. Years start in March here, so that the leap day is the
/// last one of a year.
fn days(year: u64, month: u64, day: u64) -> u64 {
    let (year, month) = if month > 2 { (year, month - 3) } else { (year - 1, month + 9) };
    let of_years = 365 * year + year / 4 - year / 100 + year / 400;
    (of_years + (153 * month + 2) / 5 + day).saturating_sub(719_469)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ages_and_dates_are_parsed() {
        let now = 1_795_368_001;
        assert_eq!(since("90s", now).unwrap(), now - 90);
        assert_eq!(since("2h", now).unwrap(), now - 7200);
        assert_eq!(since("99999999999999999d", now).unwrap(), 0);
        assert_eq!(since("2026-11-22 17:20:01", now).unwrap(), now);
        assert_eq!(since("2026-11-22T17:20", now).unwrap(), now - 1);
        for seconds in [0, 951_782_400, 1_709_164_800, 1_795_305_600, 4_107_542_400] {
            assert_eq!(since(&utc(seconds)[..10], now).unwrap(), seconds);
        }
        for wrong in ["", "x", "2026", "2026-13-01", "2026-01-01 25:00", "-1h", "2026-01-01 10:00:00:00", "1969-01-01"]
        {
            assert!(since(wrong, now).is_err(), "{wrong}");
        }
    }

    #[test]
    fn a_filter_selects_records_that_match_all_conditions() {
        let record = AuditRecord {
            number: 7,
            time: 0,
            kind: "lost".into(),
            subject: "n2".into(),
            who: "leader n1".into(),
            why: "silent\nfor 1 s\x1b[2J".into(),
        };
        assert_eq!(line(&record), "1970-01-01 00:00:00 UTC\t7\tlost\tn2\tleader n1\tsilent\\nfor 1 s\\u{1b}[2J");
        assert!(Filter::default().matches(&record));
        assert!(!Filter { since: Some(1), ..Filter::default() }.matches(&record));
        assert!(!Filter { node: Some("n1".into()), kind: Some("lost".into()), since: None }.matches(&record));
    }
}
