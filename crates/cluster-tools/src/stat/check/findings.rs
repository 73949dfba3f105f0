//! Collects the findings: all problems that an administrator should know about, each with its severity.

use std::mem::Discriminant;

use nines_proto::ctl::{Fill, Member, MemberState, Note, NoteKind};
use nines_proto::records::copies::Wording;
use nines_proto::records::groups::METADATA_WARNING;
use nines_proto::records::{Level, room};
use serde::Serialize;
use xen_plan::{Outlook, Situation, Standing};

use super::Cause;
use crate::stat::survey::Survey;

/// Warn if a volume group has fewer percent free than this. A backup's snapshot needs a tenth of its volume's size.
const MIN_FREE_PERCENT: u64 = 10;

/// One problem, or one notice.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct Finding {
    pub level: Level,
    pub cause: Cause,
    /// Only this host knows about the problem.
    #[serde(skip)]
    pub is_local: bool,
    /// The host whose absence is the problem, or its reason.
    #[serde(skip)]
    pub absent_host: Option<String>,
    /// Findings of the same series can be shown as one line. `None`: this one always has its own line.
    #[serde(skip)]
    pub series: Option<Series>,
    /// What distinguishes this finding from the others of its series or of its cause, such as a domain's name.
    #[serde(skip)]
    pub subject: String,
    /// The text has an age or another number that keeps changing. That is no change for `--watch`.
    #[serde(skip)]
    pub has_counts: bool,
    /// What people read, if that differs from the note's text.
    #[serde(skip)]
    pub what_for_people: Option<String>,
    /// The text and the command that helps, in the words for scripts.
    #[serde(flatten)]
    pub note: Note,
}

/// Findings of one series have one reason, and say the same about different guests or volumes.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Series {
    Down { why: String },
    Failover { from: String, to: String, host: Option<String> },
    StaleCopy { home: String, why: String, rebuild: Option<Discriminant<Outlook>> },
    NewCopy(Discriminant<Outlook>),
    Resync { home: String },
    Misplaced { host: String },
    BackupOverdue { has_backup: bool },
    ScrubOverdue,
    Unenrolled { host: String },
}

impl Finding {
    pub fn warning(cause: Cause, note: Note) -> Self {
        Self { level: Level::Warning, ..Self::notice(cause, note) }
    }

    /// Worth knowing, but no problem.
    pub fn notice(cause: Cause, note: Note) -> Self {
        Self {
            level: Level::Ok,
            cause,
            is_local: false,
            absent_host: None,
            series: None,
            subject: String::new(),
            has_counts: false,
            what_for_people: None,
            note,
        }
    }

    pub fn critical(cause: Cause, note: Note) -> Self {
        Self { level: Level::Critical, ..Self::warning(cause, note) }
    }

    pub fn local(self) -> Self {
        Self { is_local: true, ..self }
    }

    pub fn due_to(self, absent_host: Option<&str>) -> Self {
        Self { absent_host: absent_host.map(str::to_owned), ..self }
    }

    pub fn in_series(self, series: Series, subject: impl Into<String>) -> Self {
        Self { series: Some(series), subject: subject.into(), ..self }
    }

    pub fn with_counts(self) -> Self {
        Self { has_counts: true, ..self }
    }

    pub fn for_people(self, what: String) -> Self {
        Self { what_for_people: Some(what), ..self }
    }

    pub fn note_for_people(&self) -> Note {
        let what = self.what_for_people.as_ref().unwrap_or(&self.note.what);
        Note { what: what.clone(), ..self.note.clone() }
    }

    pub fn is_in_series_with(&self, other: &Self) -> bool {
        self.series.is_some() && self.series == other.series
    }
}

/// All findings, the worst first.
pub fn all(survey: &Survey) -> Vec<Finding> {
    let mut findings = of_hosts(survey);
    findings.extend(of_detours(survey));
    findings.extend(survey.findings_on_domains());
    findings.extend(of_running_domains(survey));
    findings.extend(of_groups(survey));
    if survey.has_mixed_releases() {
        findings = findings.into_iter().map(Finding::local).collect();
    }
    findings.sort_by_key(|finding| std::cmp::Reverse(finding.level));
    findings
}

/// The findings for a terminal and the page, which say "healthy" only if `--check` says OK. Dangers and a lost quorum
/// are left out, because both show these in their first lines.
pub fn overview(survey: &Survey) -> Vec<Finding> {
    let mut findings = all(survey);
    findings.retain(|finding| !matches!(finding.cause, Cause::Danger | Cause::NoQuorum));
    findings
}

fn of_hosts(survey: &Survey) -> Vec<Finding> {
    let status = &survey.status;
    let mut findings: Vec<_> =
        status.danger.iter().map(|it| Finding::critical(Cause::Danger, it.clone()).local()).collect();
    if !status.quorate {
        let what = format!("not quorate: {}", status.reason.as_deref().unwrap_or("no reason given"));
        findings.push(Finding::critical(Cause::NoQuorum, Note::new(NoteKind::Lost, what)).local());
    }
    let is_away = |name: &str| status.members.iter().any(|it| it.name == name && it.state != MemberState::Member);
    for note in crate::stat::screen::notes(status, &survey.fences, survey.now) {
        let node = note.node.clone().unwrap_or_default();
        let cause = Cause::Note { kind: note.kind, node: note.node.clone() };
        findings.push(match note.kind {
            NoteKind::Reset => Finding::critical(cause, note).local(),
            NoteKind::Devices => Finding::warning(cause, note),
            // Hosts know different details about a missing node. All use this `cause`, so it is reported only once.
            _ if is_away(&node) => Finding::warning(Cause::Away { node: node.to_string() }, note).due_to(Some(&node)),
            _ => Finding::warning(cause, note).local(),
        });
    }
    findings
}

/// A finding for each witness (a node that only votes) that this host would lose together with its storage address.
fn of_detours(survey: &Survey) -> impl Iterator<Item = Finding> {
    let host = &survey.status.node;
    let keep = if survey.fences.nodes.iter().any(|node| node.bound.is_some()) { "" } else { " --no-watchdog" };
    let is_exposed = |member: &&Member| member.detour && member.links.iter().any(|link| link.up);
    survey.status.members.iter().filter(is_exposed).map(move |Member { name, .. }| {
        let what = format!("the vote of {name} depends on the storage address of {host}, which may go with its link");
        let command = format!("cluster-setup add --write{keep} --witness {name}");
        Finding::warning(
            Cause::Detour { node: name.to_string() },
            Note::new(NoteKind::Network, what).about(name).with(command),
        )
        .local()
    })
}

/// Findings about lost domains and running resyncs. A pipe's overview has these only in its tables.
fn of_running_domains(survey: &Survey) -> Vec<Finding> {
    let mut findings = Vec::new();
    for domain in survey.domains() {
        if let lost @ Standing::Lost { .. } = survey.situation.standing(domain) {
            let note = Note::new(NoteKind::Domain, format!("{domain} is lost {}", lost.detail()));
            findings.push(of_down(&survey.situation, domain, note));
        }
        let situation = &survey.situation;
        if situation.wants_twin(domain) && !situation.twins.contains_key(domain) {
            let why = situation.why_twinless(domain);
            let note = Note::new(NoteKind::Domain, format!("{domain} has no twin, so a failover would boot it: {why}"));
            findings.push(Finding::warning(Cause::NoTwin { domain: domain.to_string() }, note));
        }
        let copies = survey.copies.get(domain).into_iter().flatten();
        for copy in copies.filter(|copy| copy.state.is_settling()) {
            let what = |wording| {
                let progress = copy.progress_for(wording).map(|progress| format!(": {progress}")).unwrap_or_default();
                format!("{domain} is degraded until the resync of {}{progress}", copy.volume)
            };
            let note = Note::new(NoteKind::Domain, what(Wording::Scripts));
            let finding = Finding::warning(Cause::Degraded, note).for_people(what(Wording::People));
            let series = Series::Resync { home: copy.home.clone() };
            findings.push(finding.in_series(series, format!("{domain} ({})", copy.volume)));
        }
    }
    findings
}

/// The finding about an enrolled domain that does not run: it is lost with its host, waits for one, or was given up.
pub fn of_down(situation: &Situation, domain: &str, note: Note) -> Finding {
    let last_place = || Some(&situation.ledgers.get(domain)?.value.place.as_ref()?.host);
    let host = match situation.held.get(domain) {
        Some(holder) => Some(&holder.node),
        None if situation.wanted(domain).is_some() => last_place(),
        None => None,
    };
    let absent_host = host.map(String::as_str).filter(|host| !situation.is_member(host));
    let series = Series::Down { why: situation.standing(domain).detail() };
    Finding::critical(Cause::Down { domain: domain.to_string() }, note).due_to(absent_host).in_series(series, domain)
}

pub fn of_hangs(survey: &Survey) -> Vec<Finding> {
    let situation = &survey.situation;
    let mut findings = Vec::new();
    for (host, node) in situation.nodes.iter().filter(|(host, _)| situation.is_member(host)) {
        if node.report.as_ref().is_some_and(|report| report.value.xl_fails) {
            let what = format!(
                "xl does not answer on {host}, so no domain can start or move there; if xenstored is dead, only a \
                 reboot helps, which ends the host's guests"
            );
            let note = Note::new(NoteKind::Domain, what).about(host).with(format!("ssh {host} pgrep -a xenstored"));
            findings.push(Finding::critical(Cause::NoXl { node: host.to_string() }, note));
        }
    }
    for (domain, holder) in &situation.held {
        if let Some((how, command)) = situation.hang(domain) {
            let verb = if situation.is_paused(domain) { "is paused" } else { "hangs" };
            let note = Note::new(NoteKind::Domain, format!("{domain} {verb} {how}")).with(command);
            let finding = Finding::critical(Cause::Down { domain: domain.to_string() }, note);
            // Guests hang each for a reason of its own, unless their host has a fault.
            let is_of_host = situation.report(&holder.node).is_some_and(|it| it.xl_fails || !it.unplugged.is_empty());
            findings.push(if is_of_host { finding.in_series(Series::Down { why: how }, domain) } else { finding });
        }
    }
    findings
}

pub fn of_keys(survey: &Survey) -> Option<Finding> {
    let stored = survey.status.fill.map_or(0, Fill::percent);
    if stored >= room::DANGER {
        let what = format!("the cluster's keys are {stored} % full, so a failover may not be recorded");
        let note = Note::new(NoteKind::Domain, what).with("systemctl status xen-keeper");
        return Some(Finding::critical(Cause::KeysFull, note).with_counts());
    }
    let needed = survey.needed_keys?;
    let most = room::NO_NEW_GUESTS;
    let what = format!("{needed} % of the cluster's keys are needed, and from {most} % on no guest is enrolled");
    let note = Note::new(NoteKind::Domain, what).with("xen-domctl remove --volumes UNUSED-GUEST");
    Some(Finding::warning(Cause::KeysFull, note).with_counts())
}

fn of_groups(survey: &Survey) -> Vec<Finding> {
    let mut findings = Vec::new();
    for group in survey.situation.groups.values() {
        let name = &group.name;
        if !group.behind.is_empty() {
            let what = format!("{name} was changed without its PV {}", group.behind.join(", "));
            let note = Note::new(NoteKind::Disk, what).with(format!("vg-tool vgck {name}"));
            let absent_host = survey.absent_hosts().find(|host| group.hosts.contains_key(*host));
            findings.push(Finding::warning(Cause::DiskAway { group: name.to_string() }, note).due_to(absent_host));
        }
        if let Some(free) = group.free.saturating_mul(100).checked_div(group.size)
            && free < MIN_FREE_PERCENT
        {
            let note = Note::new(NoteKind::Disk, format!("{name} has {free} % free")).with("vg-tool pvs");
            findings.push(Finding::warning(Cause::GroupFull { group: name.clone() }, note).with_counts());
        }
        if group.metadata >= METADATA_WARNING {
            let what = format!("the metadata of {name} takes {} % of its smallest area", group.metadata);
            let note = Note::new(NoteKind::Disk, what).with("vg-tool pvs -o +pv_mda_size");
            findings.push(Finding::warning(Cause::MetadataFull { group: name.clone() }, note).with_counts());
        }
    }
    findings
}
