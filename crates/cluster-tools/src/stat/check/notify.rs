//! Runs the alert programs in `notify.d` when the findings have changed, after a failover, and daily while a finding
//! lasts.
//!
//! Cluster-wide findings are reported by only one host: the first that changes the key [`TOLD`]. Each host reports its
//! local findings itself, such as a loss of quorum, and records that in a file. Both records are a [`Told`]: what the last
//! alert said, and which programs have not delivered it yet.

use std::collections::BTreeSet;
use std::fs;
use std::io::Write;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::thread;
use std::time::{Duration, Instant};

use anyhow::Context;
use nines_cli::{Exit, log, now};
use nines_proto::ctl::{Client, ClientError};
use nines_proto::records::keys::TOLD;
use nines_proto::records::{Level, Told};
use nines_sys::child::Running;
use nines_sys::file::replace;
use serde::Serialize;

use super::{Finding, Purpose, Verdict};

/// How long a change must last to be reported. This hides the intermediate steps of an election or a failover.
const SETTLE_TIME: Duration = Duration::from_secs(5);
/// Findings that keep changing are reported after this many times [`SETTLE_TIME`].
const MAX_SETTLE_WAITS: usize = 6;
/// The timeout for one alert program.
const PROGRAM_TIMEOUT: Duration = Duration::from_secs(30);
/// After this many seconds, the programs that have not succeeded are run again.
const RETRY_SECONDS: u64 = 300;
/// After this many seconds, findings that have lasted are reported again.
const REMINDER_SECONDS: u64 = 86_400;
/// The characters of an error that are recorded, because the size of a key is limited.
const MAX_ERROR_LENGTH: usize = 200;

/// Whether an alert is about the findings of the whole cluster, or about those that only this host knows.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "lowercase")]
pub(super) enum Scope {
    Cluster,
    Host,
}

/// The event that an alert program gets as JSON on its standard input.
#[derive(Serialize)]
struct Event<'a> {
    time: u64,
    scope: Scope,
    /// The level of the scope's previous event.
    before: Level,
    /// The findings as text for a person.
    report: &'a str,
    #[serde(flatten)]
    verdict: &'a Verdict,
}

/// Runs the alert programs if the findings have changed. Returns [`Exit::No`] if a program has failed.
pub fn notify(socket: Option<&Path>) -> anyhow::Result<Exit> {
    let folder = cluster_conf::file::notify_folder();
    let programs = programs(&folder).with_context(|| folder.display().to_string())?;
    if programs.is_empty() {
        return Ok(Exit::Ok);
    }
    let path = Client::path(socket);
    let for_cluster = |verdict: &Verdict| {
        let former = verdict.told.as_ref()?;
        next(verdict, Scope::Cluster, &former.value, &programs, now())
    };
    let for_host = |verdict: &Verdict| next(verdict, Scope::Host, &own_record(&path), &programs, now());

    let mut verdict = Verdict::take(socket, Purpose::Alert)?;
    for _ in 0..MAX_SETTLE_WAITS {
        if for_cluster(&verdict).is_none() && for_host(&verdict).is_none() {
            return Ok(Exit::Ok);
        }
        thread::sleep(SETTLE_TIME);
        let former = verdict;
        verdict = Verdict::take(socket, Purpose::Alert)?;
        if mark(former.findings.iter()) == mark(verdict.findings.iter()) && former.failovers == verdict.failovers {
            break;
        }
    }

    let shared = for_cluster(&verdict);
    let local = for_host(&verdict);
    let mut is_delivered = true;
    if let Some(told) = shared
        && let Some(former) = &verdict.told
    {
        let mut revision = former.revision;
        is_delivered &=
            send(&folder, &verdict, Scope::Cluster, told, |told| record_in_key(socket, told, &mut revision))?;
    }
    if let Some(told) = local {
        is_delivered &= send(&folder, &verdict, Scope::Host, told, |told| {
            record_in_file(&own_file(&path), told)?;
            Ok(true)
        })?;
    }
    Ok(if is_delivered { Exit::Ok } else { Exit::No })
}

/// Returns false if another host has changed the key first. That host then sends the notification.
fn record_in_key(socket: Option<&Path>, told: &Told, revision: &mut u64) -> anyhow::Result<bool> {
    let mut client = Client::connect(socket)?;
    match client.replace(TOLD, Some(serde_json::to_string(told)?), *revision) {
        Ok(next) => *revision = next,
        Err(ClientError::Refused(_)) => return Ok(false),
        Err(error) => return Err(error.into()),
    }
    Ok(true)
}

fn record_in_file(path: &Path, told: &Told) -> anyhow::Result<()> {
    if let Some(folder) = path.parent() {
        fs::create_dir_all(folder)?;
    }
    let text = serde_json::to_string(told)?;
    replace(path, 0o644, |file| file.write_all(text.as_bytes())).with_context(|| path.display().to_string())
}

fn own_file(socket: &Path) -> PathBuf {
    socket.with_extension("told")
}

/// The last alert about this host's local findings.
pub fn own_record(socket: &Path) -> Told {
    fs::read(own_file(socket)).ok().and_then(|bytes| serde_json::from_slice(&bytes).ok()).unwrap_or_default()
}

/// The names of the programs in the folder. As in run-parts(8), names with a dot or a tilde are skipped.
pub fn programs(folder: &Path) -> std::io::Result<BTreeSet<String>> {
    let is_program =
        |path: &PathBuf| fs::metadata(path).is_ok_and(|it| it.is_file() && it.permissions().mode() & 0o111 != 0);
    let paths = fs::read_dir(folder)?.flatten().map(|entry| entry.path()).filter(is_program);
    let names = paths.filter_map(|path| path.file_name()?.to_str().map(str::to_owned));
    Ok(names.filter(|name| name.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"_-".contains(&byte))).collect())
}

/// A checksum of the findings' causes. Their texts do not count, because they contain times and percentages.
fn mark<'a>(findings: impl Iterator<Item = &'a Finding>) -> u32 {
    // A host's second failing disk is news, and the end of one resync among many is not.
    let (single, related): (Vec<_>, Vec<_>) = findings.partition(|it| it.series.is_none() && it.absent_host.is_none());
    let related: BTreeSet<_> = related.into_iter().map(|finding| finding.cause.to_string()).collect();
    let mut causes: Vec<_> = single.into_iter().map(|finding| finding.cause.to_string()).chain(related).collect();
    causes.sort_unstable();
    crc32fast::hash(causes.into_iter().map(|cause| cause + "\n").collect::<String>().as_bytes())
}

/// Returns the record for the next notification, if there is news, or a reminder or a retry is due.
pub(super) fn next(
    verdict: &Verdict,
    scope: Scope,
    former: &Told,
    programs: &BTreeSet<String>,
    now: u64,
) -> Option<Told> {
    let findings = || verdict.findings.iter().filter(|finding| finding.is_local == (scope == Scope::Host));
    let mark = mark(findings());
    let level = findings().map(|finding| finding.level).max().unwrap_or_default();
    // Failovers belong to the cluster's alert, unless each host sends its own.
    let tells_failovers = verdict.is_mixed == (scope == Scope::Host);
    let failovers = if tells_failovers { verdict.failovers.max(former.failovers) } else { former.failovers };

    let is_news = mark != former.mark || level != former.level || failovers != former.failovers;
    let has_lasted = level != Level::Ok && now.abs_diff(former.first.unwrap_or(former.time)) >= REMINDER_SECONDS;
    let former = former.clone();
    if is_news || has_lasted {
        let pending = programs.clone();
        return Some(Told {
            mark,
            level,
            before: former.level,
            time: now,
            first: Some(now),
            failovers,
            pending,
            ..former
        });
    }

    let is_late = now.abs_diff(former.time) >= RETRY_SECONDS && !former.pending.is_disjoint(programs);
    if !is_late {
        return None;
    }
    let first = former.first.or(Some(former.time));
    Some(Told { time: now, first, pending: &former.pending & programs, ..former })
}

/// Runs the pending programs, unless `record` returns false. The event is first recorded with all programs pending, so
/// that another host runs them if this host dies. Returns whether no program has failed.
fn send(
    folder: &Path,
    verdict: &Verdict,
    scope: Scope,
    mut told: Told,
    mut record: impl FnMut(&Told) -> anyhow::Result<bool>,
) -> anyhow::Result<bool> {
    let is_ours_to_send = record(&told)?;
    if !is_ours_to_send {
        return Ok(true);
    }

    let event = Event { time: told.time, scope, before: told.before, report: &verdict.report, verdict };
    let event = serde_json::to_string(&event)? + "\n";
    told.failed.clear();
    for name in &told.pending {
        if let Err(why) = run(&folder.join(name), &event) {
            log(format_args!("{}: {why:#}; it is tried again", folder.join(name).display()));
            // The error is shown on the status page, and another program might print its secret.
            let why =
                if ["mail", "webhook"].contains(&name.as_str()) { format!("{why:#}") } else { "see the log".into() };
            told.failed.insert(name.clone(), why.chars().take(MAX_ERROR_LENGTH).collect());
        }
    }

    told.pending.retain(|name| told.failed.contains_key(name));
    record(&told)?;
    Ok(told.pending.is_empty())
}

fn run(program: &Path, event: &str) -> anyhow::Result<()> {
    let mut command = Command::new(program);
    command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped());
    let mut running = Running::start(&mut command, event.into(), 0)?;
    // Exim delivers a mail from a child, after mail(1) has ended.
    running.may_leave_children = true;
    let status = running.wait(Instant::now() + PROGRAM_TIMEOUT)?.context("took too long")?;
    anyhow::ensure!(status.success(), "{status}: {}", running.last_line());
    Ok(())
}
