//! `--check` and `--notify`: one verdict on the cluster's health, for a monitoring system and for alert programs.
//!
//! The verdict is made of *findings*, which are problems, and *notices*, which are only worth knowing. Most submodules look
//! for the findings of one area, in functions named `of_AREA`.

mod alerts;
mod backups;
mod cause;
mod copies;
mod daemons;
mod disks;
mod findings;
mod guests;
mod notices;
mod notify;
mod proofs;
mod protection;
mod volumes;

use std::io::Write;
use std::path::Path;

use nines_cli::{Exit, clean};
use nines_proto::ctl::{Client, Note, NoteKind};
use nines_proto::records::{Failovers, Keyed, Level, Told};
use nix::errno::Errno;
use serde::Serialize;

use super::causes::{self, Length};
use super::survey::Survey;
pub use alerts::of_alerts;
pub use cause::Cause;
pub use copies::of_copies;
pub use daemons::of_daemons;
pub use disks::of_disks;
pub use findings::{Finding, Series, all, of_down, of_hangs, of_keys, overview};
pub use guests::of_guests;
pub use notices::notices;
pub use notify::{notify, own_record};
pub use proofs::of_proofs;
pub use protection::{of_protection, of_readiness};
pub use volumes::of_volumes;

/// How many findings the summary line spells out.
const SPELLED_OUT: usize = 3;
/// The exit status UNKNOWN of a Nagios plugin: the state could not be determined.
pub const UNKNOWN: u8 = 3;

#[derive(Clone, Copy, PartialEq)]
enum Purpose {
    Check,
    /// Leaves out the findings about the alerts.
    Alert,
}

#[derive(Debug, Default, Serialize)]
pub struct Verdict {
    cluster: String,
    node: String,
    level: Level,
    /// A one-line summary for people.
    summary: String,
    /// The findings, the most severe first.
    findings: Vec<Finding>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    notices: Vec<Finding>,
    /// The failovers among the notices.
    #[serde(skip)]
    failovers: Option<Failovers>,
    /// Each host sends its own alerts: see [`Survey::has_mixed_releases`].
    #[serde(skip)]
    is_mixed: bool,
    /// The findings by their causes, for an alert.
    #[serde(skip)]
    report: String,
    /// Nagios's performance data.
    #[serde(skip)]
    figures: String,
    /// The last notification that any host has sent for the cluster. `None`: this host cannot speak for the cluster.
    #[serde(skip)]
    told: Option<Keyed<Told>>,
}

impl Verdict {
    /// # Errors
    /// This user may not use the control socket. A daemon that does not answer is a finding, not an error.
    fn take(socket: Option<&Path>, purpose: Purpose) -> anyhow::Result<Self> {
        match read_survey(socket) {
            Ok(survey) if purpose == Purpose::Alert => Ok(Self::of(&Survey { alerts: Vec::new(), ..survey })),
            Ok(survey) => Ok(Self::of(&survey)),
            Err(error) if is_denied(&error) => Err(error),
            Err(error) => Ok(Self::without_daemon(&error)),
        }
    }

    fn without_daemon(error: &anyhow::Error) -> Self {
        let finding = Finding::critical(Cause::NoDaemon, Note::new(NoteKind::Other, format!("{error:#}"))).local();
        let node = nix::unistd::gethostname().unwrap_or_default().to_string_lossy().into_owned();
        Self { node, ..Self::default() }.with(vec![finding], "", &Survey::default())
    }

    fn of(survey: &Survey) -> Self {
        let status = &survey.status;
        let situation = &survey.situation;
        let up = situation.domains.keys().filter(|name| situation.standing(name).is_up()).count();
        let enrolled = situation.domains.len();
        let stale = survey.old_copies().count();
        let votes = status.votes;
        let expected = status.votes_expected;
        let verdict = Self {
            cluster: status.cluster.clone(),
            node: status.node.clone(),
            figures: format!(" | votes={votes};;;0;{expected} domains={up};;;0;{enrolled} stale_copies={stale};;;0"),
            told: if status.quorate && !survey.has_mixed_releases() { Some(survey.told.clone()) } else { None },
            notices: notices(survey),
            failovers: notices::failovers(survey),
            is_mixed: survey.has_mixed_releases(),
            ..Self::default()
        };
        verdict.with(all(survey), &format!("{votes} of {expected} votes, {up} of {enrolled} domains up"), survey)
    }

    /// Adds the findings, and sets the level and the summary. `otherwise` is the summary if there is no finding.
    fn with(self, findings: Vec<Finding>, otherwise: &str, survey: &Survey) -> Self {
        let mut parts: Vec<_> = findings.iter().take(SPELLED_OUT).map(|finding| finding.note.what.clone()).collect();
        if parts.is_empty() {
            parts.push(otherwise.into());
            // "OK" must not promise that a guest would survive its host.
            parts.extend(notices::of_one_host(survey).map(|notice| notice.note.what));
        }
        // A mail's subject has only the beginning of the summary.
        let failovers = causes::lines(&notices::of_failovers(survey), Length::Screen);
        parts.splice(1..1, failovers.into_iter().take(SPELLED_OUT).map(|line| line.note.what));
        if let Some(rest) = findings.get(SPELLED_OUT..) {
            parts.extend(see_also(rest));
        }
        let summary = clean(&parts.join("; ")).to_string();

        let account = causes::of(&findings, &self.notices, Length::Short);
        let problems = if findings.is_empty() { format!("{otherwise}\n") } else { causes::text(&account.problems) };
        let notices = causes::notices_text(&account.notices);
        let report = format!("{}{notices}(seen from {})", problems.trim_start(), clean(&self.node));
        Self { level: findings.first().map_or(Level::Ok, |worst| worst.level), summary, report, findings, ..self }
    }

    fn line(&self) -> String {
        // Nagios reads everything after a `|` as performance data, so the summary must not contain one.
        format!("CLUSTER {} - {}{}", self.level.word().to_uppercase(), self.summary.replace('|', "/"), self.figures)
    }
}

fn read_survey(socket: Option<&Path>) -> anyhow::Result<Survey> {
    let mut client = Client::connect(socket)?;
    Survey::without_log(&mut client, nines_cli::now())
}

/// Whether the permissions of the control socket keep this user out.
fn is_denied(error: &anyhow::Error) -> bool {
    let mut causes = error.chain().filter_map(|cause| cause.downcast_ref::<std::io::Error>());
    causes.any(|cause| cause.raw_os_error() == Some(Errno::EACCES as i32))
}

/// The end of a summary, which only names the findings. `None`: there are none.
fn see_also(findings: &[Finding]) -> Option<String> {
    let name =
        |finding: &Finding| if finding.series.is_some() { finding.subject.clone() } else { finding.cause.to_string() };
    let names: Vec<_> = findings.iter().map(name).collect();
    let names: Vec<_> = names.iter().map(String::as_str).collect();
    (!names.is_empty()).then(|| format!("see also {}", causes::listed(&names, causes::NAMES)))
}

/// Prints the verdict, and returns the exit status of a Nagios plugin.
pub fn check(socket: Option<&Path>, is_json: bool) -> anyhow::Result<Exit> {
    let (line, code) = match Verdict::take(socket, Purpose::Check) {
        Ok(verdict) if is_json => (serde_json::to_string(&verdict)?, verdict.level as u8),
        Ok(verdict) => (verdict.line(), verdict.level as u8),
        Err(error) => {
            let summary = format!("{error:#}; this needs root, or the group of cluster-join --group");
            let json = serde_json::json!({ "level": "unknown", "summary": summary, "findings": [] });
            (if is_json { json.to_string() } else { format!("CLUSTER UNKNOWN - {}", clean(&summary)) }, UNKNOWN)
        }
    };
    let mut out = nines_cli::stdout();
    writeln!(out, "{line}")?;
    out.flush()?;
    Ok(Exit::Code(code))
}

#[cfg(test)]
mod tests;
