//! Reads everything that this host knows of its cluster into one [`Survey`]. The overview, the health check, the HTML page
//! and the metrics are all computed from it.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use cluster_conf::fence::is_manual_agent;
use nines_proto::ctl::{AuditRecord, Client, Fences, MemberState, Note, NoteKind, Status};
use nines_proto::records::copies;
use nines_proto::records::copies::Copy;
use nines_proto::records::copies::State;
use nines_proto::records::history::Event;
use nines_proto::records::{self, Backup, Keyed, Repository, Told, keys, room};
use xen_host::presence::Daemon;
use xen_plan::{Off, Situation, Standing};

use super::check::{self, Cause, Finding};
use super::{screen, wrong_disks};

/// How many records of the audit log are shown.
const LOG_RECORDS_SHOWN: usize = 40;

/// How many of a domain's mirror copies are in sync. It is shown as `1/2`.
#[derive(Debug, Clone, Copy)]
pub struct CopyCount {
    pub in_sync: usize,
    /// How many copies there should be.
    pub all: usize,
}

impl fmt::Display for CopyCount {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}/{}", self.in_sync, self.all)
    }
}

#[derive(Debug, Default)]
pub struct Survey {
    /// When the survey was made, in seconds since 1970.
    pub now: u64,
    pub status: Status,
    pub fences: Fences,
    pub notes: Vec<Note>,
    pub situation: Situation,
    /// The mirror copies of each domain that has any, and those of each mirrored volume of no domain, as VG/LV.
    pub copies: BTreeMap<String, Vec<Copy>>,
    /// For each domain, the mirror members that were missing at its start: see
    /// [`nines_proto::records::copies::Record::absent`].
    pub absent: BTreeMap<String, BTreeMap<String, u32>>,
    /// Notes about AoE addresses that have the wrong disk.
    pub wrong_disks: Vec<Note>,
    /// Findings about bad sectors, and volumes that stand still.
    pub disks: Vec<Finding>,
    /// This host's xen-keeper has ended. A keeper that was killed could not report that, so only its own host knows.
    pub keeper_has_ended: bool,
    /// See [`room::needed`].
    pub needed_keys: Option<usize>,
    pub backups: BTreeMap<String, Backup>,
    pub repository: Repository,
    /// The record of the last alert that was sent for the cluster.
    pub told: Keyed<Told>,
    /// Findings about the alerts themselves.
    pub alerts: Vec<Finding>,
    /// Findings about fence devices without a trial.
    pub proofs: Vec<Finding>,
    /// The last records of the audit log, the newest first.
    pub log: Vec<AuditRecord>,
    /// What has happened to the guests, the oldest first.
    pub history: Vec<Event>,
}

impl Survey {
    /// Reads everything. This also works if the cluster has no majority.
    pub fn take(client: &mut Client, now: u64) -> anyhow::Result<Self> {
        let mut survey = Self::without_log(client, now)?;
        let mut after = 0;
        loop {
            let records = client.log(after, false, None)?;
            let Some(last) = records.last() else { break };
            after = last.number;
            survey.log.extend(records);
            let surplus = survey.log.len().saturating_sub(LOG_RECORDS_SHOWN);
            survey.log.drain(..surplus);
        }
        survey.log.reverse();
        survey.history = Event::all(client)?;
        Ok(survey)
    }

    /// Reads everything but the audit log and the history.
    pub fn without_log(client: &mut Client, now: u64) -> anyhow::Result<Self> {
        let mut survey = Self::of_domains(client, now)?;
        survey.fences = client.fences().unwrap_or_default();
        survey.situation.learn_fencing(&survey.fences, is_manual_agent);
        survey.notes = screen::notes(&survey.status, &survey.fences, now);
        survey.notes.extend(survey.notes_on_domains());
        Ok(survey)
    }

    /// Reads only the status and the domains. The other fields stay empty.
    pub fn of_domains(client: &mut Client, now: u64) -> anyhow::Result<Self> {
        let (status, entries, locks) = records::snapshot(client)?;
        let situation = Situation::read(&status, &entries, &locks);
        let (records, _) = copies::with_legs(&entries);
        let absent = records.iter().map(|entry| (entry.domain.clone(), entry.record.absent.clone())).collect();
        let copies = records.into_iter().filter(|entry| !entry.record.copies.is_empty());
        let copies = with_unused_copies(&situation, copies.map(|entry| (entry.domain, entry.record.copies)).collect());

        let disks = check::of_disks(&situation, &entries);
        let wrong_disks = wrong_disks::notes(&status, &entries);
        let backups = Backup::all(&entries);
        let told = entries.iter().find(|entry| entry.key == keys::TOLD).map_or_else(Keyed::default, |entry| Keyed {
            revision: entry.revision,
            value: serde_json::from_str(&entry.value).unwrap_or_default(),
        });
        let repository = entries.iter().find(|entry| entry.key == keys::REPOSITORY);
        let repository = repository.and_then(|entry| serde_json::from_str(&entry.value).ok()).unwrap_or_default();
        let needed_keys = room::needed(client, status.fill)?;
        let alerts = check::of_alerts([&told.value, &check::own_record(client.socket())]);
        let proofs = check::of_proofs(client);

        let survey = Self {
            alerts,
            proofs,
            repository,
            needed_keys,
            keeper_has_ended: Daemon::Keeper.has_ended(),
            ..Self::default()
        };
        Ok(Self { now, status, situation, copies, absent, wrong_disks, disks, backups, told, ..survey })
    }

    /// A member of another release knows other findings. It would answer each of our alerts for the cluster with one of its
    /// own, without end. So each host then sends its own alerts.
    pub fn has_mixed_releases(&self) -> bool {
        self.status.members.iter().any(|member| member.state == MemberState::Member && member.has_other_release())
    }

    /// The nodes that are not members.
    pub fn absent_hosts(&self) -> impl Iterator<Item = &str> {
        self.situation.nodes.keys().map(String::as_str).filter(|host| !self.situation.is_member(host))
    }

    /// All domains, enrolled or not.
    pub fn domains(&self) -> BTreeSet<&str> {
        let Situation { domains, held, .. } = &self.situation;
        domains.keys().chain(held.keys()).map(String::as_str).collect()
    }

    /// The backup records of all existing domains, except those that only say that the domain is skipped.
    pub fn backups(&self) -> impl Iterator<Item = (&str, &Backup)> {
        let records = self.domains().into_iter().filter_map(|domain| Some((domain, self.backups.get(domain)?)));
        records.filter(|(_, backup)| !backup.skipped || backup.time.is_some() || backup.expected.is_some())
    }

    /// `None`: the domain has no mirror.
    pub fn copy_count(&self, domain: &str) -> Option<CopyCount> {
        let copies = self.copies.get(domain)?;
        let absent: usize = self.absent.get(domain).into_iter().flatten().map(|(_, count)| *count as usize).sum();
        let in_sync = copies.iter().filter(|copy| copy.is_in_sync()).count();
        Some(CopyCount { in_sync, all: copies.len() + absent })
    }

    /// The copies of each existing domain, and of each volume of no domain. The record of a domain's copies outlives the
    /// domain until its name is used again, and such records are skipped.
    pub fn mirrors(&self) -> impl Iterator<Item = (&str, &[Copy])> {
        let domains = self.domains();
        let exists = move |owner: &str| domains.contains(owner) || self.situation.loose.contains_key(owner);
        self.copies.iter().map(|(owner, copies)| (&**owner, &copies[..])).filter(move |(owner, _)| exists(owner))
    }

    /// The stale mirror copies.
    pub fn old_copies(&self) -> impl Iterator<Item = &Copy> {
        self.mirrors().flat_map(|(_, copies)| copies).filter(|copy| !copy.is_in_sync())
    }

    pub fn notes_on_domains(&self) -> Vec<Note> {
        self.findings_on_domains().into_iter().map(|finding| finding.note).collect()
    }

    /// Findings about domains that should run and do not, domains that could not fail over, stale copies, wrong disks, and
    /// hosts that accept no domains.
    pub fn findings_on_domains(&self) -> Vec<Finding> {
        let situation = &self.situation;
        let mut findings = Vec::new();
        findings.extend(self.wrong_disks.iter().map(|note| Finding::warning(Cause::WrongDisk, note.clone())));
        findings.extend(situation.domains.keys().filter_map(|domain| self.finding_on_start(domain)));
        findings.extend(check::of_hangs(self));
        findings.extend(self.disks.iter().cloned());
        findings.extend(check::of_copies(self));
        findings.extend(situation.nodes.iter().filter_map(|(name, node)| self.finding_on_host(name, node)));
        findings.extend(check::of_daemons(situation));
        findings.extend(check::of_protection(self));
        findings.extend(check::of_guests(self));
        findings.extend(check::of_volumes(situation));
        findings.extend(check::of_keys(self));
        findings.extend(self.alerts.iter().cloned());
        findings.extend(self.proofs.iter().cloned());
        findings
    }

    /// A finding if the enrolled domain should run, and its start does not come or keeps failing.
    fn finding_on_start(&self, domain: &str) -> Option<Finding> {
        let explain = format!("xen-domctl explain {domain}");
        let note = |what: String| Note::new(NoteKind::Domain, format!("{domain} {what}"));
        let standing = self.situation.standing(domain);
        let detail = standing.detail();
        let note = match standing {
            Standing::Waits(_) => note(format!("does not run: {detail}")).with(explain),
            // The text already names the command.
            Standing::GivenUp(Off::Ended { .. }) => note(format!("does not run: {detail}")),
            // A try is no recovery.
            Standing::Starts { .. } | Standing::Up { .. } if self.situation.keeps_failing(domain) => {
                note(format!("has failed to run, and is being tried again {detail}")).with(explain)
            }
            _ => return None,
        };
        Some(check::of_down(&self.situation, domain, note))
    }

    /// A finding if the host takes no domains, or only as the last choice.
    fn finding_on_host(&self, name: &str, node: &xen_plan::Node) -> Option<Finding> {
        if node.is_in_maintenance() {
            let note = Note::new(NoteKind::Domain, format!("{name} is in maintenance, and takes no domains"));
            let note = note.about(name).with(format!("xen-domctl maintenance {name}"));
            return Some(Finding::warning(Cause::Maintenance { node: name.into() }, note));
        }
        if let Some(finding) = check::of_readiness(self, name) {
            return Some(finding);
        }
        let why = self.situation.fault(name)?;
        let note = Note::new(NoteKind::Domain, format!("{name} is the last choice for domains: {why}"));
        Some(Finding::warning(Cause::NoStarts { node: name.into() }, note.about(name)))
    }
}

/// Adds the legs of the volumes that no running domain has. Nobody writes to these, or to the halves of a stopped domain,
/// so their records stay as they are when a host dies. That host's copies are shown as stale all the same.
fn with_unused_copies(situation: &Situation, mut copies: BTreeMap<String, Vec<Copy>>) -> BTreeMap<String, Vec<Copy>> {
    for (volume, legs) in &situation.loose {
        let stopped = situation.domain_of(volume).filter(|domain| !situation.held.contains_key(*domain));
        let own = copies.entry(stopped.unwrap_or(volume).to_owned()).or_default();
        own.retain(|copy| legs.iter().all(|leg| leg.id != copy.id));
        own.extend(legs.iter().cloned());
    }

    let unused = copies.iter_mut().filter(|(owner, _)| !situation.held.contains_key(*owner)).flat_map(|(_, it)| it);
    for copy in unused.filter(|copy| situation.is_away(copy)) {
        let away = situation.nodes.get(&copy.home).and_then(|node| node.since).unwrap_or(copy.since);
        let failed = situation.failed_since(copy).map(|since| (since, "its disk failed"));
        let (since, why) = failed.unwrap_or((away, "its host is away"));
        copy.mark(State::Stale, since, why);
    }
    copies
}
