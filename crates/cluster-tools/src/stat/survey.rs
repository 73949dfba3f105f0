//! Reads everything that a host knows of its cluster, for the page, the metrics and the lists of domains.

use std::collections::{BTreeMap, BTreeSet};

use nines_cli::age;
use nines_proto::ctl::{AuditRecord, Client, Fences, MemberState, Note, NoteKind, Status};
use nines_proto::records::copies;
use nines_proto::records::copies::Copy;
use nines_proto::records::copies::State;
use nines_proto::records::groups::Group;
use nines_proto::records::{Keyed, Told, Wanted, keys};
use xen_plan::{Node, Situation};

use super::check::Finding;
use super::{cman, screen, wrong_disks};

/// How many records of the audit log are shown.
const LOG: usize = 40;

#[derive(Debug, Default)]
pub struct Survey {
    /// When the survey was made, in seconds since 1970.
    pub now: u64,
    pub status: Status,
    pub fences: Fences,
    pub notes: Vec<Note>,
    pub situation: Situation,
    /// For each domain that has copies, the list of them.
    pub copies: BTreeMap<String, Vec<Copy>>,
    /// For each domain, the mirror members that were missing at its start: see
    /// [`nines_proto::records::copies::Record::absent`].
    pub absent: BTreeMap<String, BTreeMap<String, u32>>,
    /// Notes about addresses that have the wrong disk.
    pub wrong_disks: Vec<Note>,
    /// The clustered volume groups, as of their last change.
    pub groups: Vec<Group>,
    /// Whether cluster.conf has `two_node`.
    pub is_pair: bool,
    pub told: Keyed<Told>,
    /// The last records of the audit log, the newest first.
    pub log: Vec<AuditRecord>,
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
            let surplus = survey.log.len().saturating_sub(LOG);
            survey.log.drain(..surplus);
        }
        survey.log.reverse();
        Ok(survey)
    }

    /// Reads everything but the audit log.
    pub fn without_log(client: &mut Client, now: u64) -> anyhow::Result<Self> {
        let mut survey = Self::of_domains(client, now)?;
        survey.fences = client.fences().unwrap_or_default();
        survey.notes = screen::notes(&survey.status, &survey.fences, now);
        survey.notes.extend(survey.notes_on_domains());
        let (_, groups) = client.keys(keys::GROUPS, true)?;
        survey.groups = groups.iter().filter_map(|entry| serde_json::from_str(&entry.value).ok()).collect();
        survey.is_pair = cman::conf(client).is_some_and(|conf| conf.two_node);
        Ok(survey)
    }

    /// Reads only the status and the domains. The other fields stay empty.
    pub fn of_domains(client: &mut Client, now: u64) -> anyhow::Result<Self> {
        let (status, entries, locks) = client.snapshot(keys::XEN)?;
        let situation = Situation::read(&status, &entries, &locks);
        let (records, _) = copies::with_legs(&entries);
        let absent = records.iter().map(|entry| (entry.domain.clone(), entry.record.absent.clone())).collect();
        let copies = records.into_iter().filter(|entry| !entry.record.copies.is_empty());
        let copies = copies.map(|entry| (entry.domain, entry.record.copies)).collect();
        let wrong_disks = wrong_disks::notes(&status, &entries);
        let told = entries.iter().find(|entry| entry.key == keys::TOLD).map_or_else(Keyed::default, |entry| Keyed {
            revision: entry.revision,
            value: serde_json::from_str(&entry.value).unwrap_or_default(),
        });
        Ok(Self { now, status, situation, copies, absent, wrong_disks, told, ..Self::default() })
    }

    /// All domains, enrolled or not.
    pub fn domains(&self) -> BTreeSet<&str> {
        let Situation { domains, held, .. } = &self.situation;
        domains.keys().chain(held.keys()).map(String::as_str).collect()
    }

    /// How many mirror copies of the domain are in sync, and how many there should be.
    pub fn current(&self, domain: &str) -> Option<(usize, usize)> {
        let copies = self.copies.get(domain)?;
        let absent: usize = self.absent.get(domain).into_iter().flatten().map(|(_, count)| *count as usize).sum();
        Some((copies.iter().filter(|copy| copy.current).count(), copies.len() + absent))
    }

    /// The stale mirror copies of all existing domains.
    pub fn old_copies(&self) -> impl Iterator<Item = &Copy> {
        self.domains().into_iter().filter_map(|domain| self.copies.get(domain)).flatten().filter(|copy| !copy.current)
    }

    pub fn notes_on_domains(&self) -> Vec<Note> {
        self.findings_on_domains().into_iter().map(|finding| finding.note).collect()
    }

    /// Findings about domains that should run and do not, domains that could not fail over, stale copies, wrong disks, and
    /// hosts that accept no domains.
    pub fn findings_on_domains(&self) -> Vec<Finding> {
        let situation = &self.situation;
        let mut notes: Vec<_> = self.wrong_disks.iter().map(|it| Finding::warning("wrong-disk", it.clone())).collect();
        for (domain, enrolled) in situation.domains.iter().filter(|(domain, _)| !situation.held.contains_key(*domain)) {
            let command = match enrolled.value.state {
                Wanted::Up if !situation.plan.value.starts.contains_key(domain) => {
                    Some(format!("xen-domctl explain {domain}"))
                }
                // For these domains, the text of the note already names the command.
                Wanted::GivenUp => None,
                _ => continue,
            };
            let note = Note::new(NoteKind::Domain, format!("{domain} does not run: {}", situation.standing(domain).1));
            notes.push(Finding::critical(format!("down {domain}"), Note { command, ..note }));
        }
        // The record of a domain's copies outlives the domain until its name is used again. Such records are skipped.
        for (domain, copies) in self.copies.iter().filter(|(domain, _)| self.domains().contains(domain.as_str())) {
            for copy in copies.iter().filter(|copy| copy.state() == State::Stale) {
                let why = if copy.why.is_empty() { String::new() } else { format!(": {}", copy.why) };
                let what = format!("{domain} has an old copy, {}, for {}{why}", copy.volume, age(self.now, copy.since));
                notes.push(Finding::warning("degraded", Note::new(NoteKind::Domain, what)));
            }
            for copy in copies.iter().filter(|copy| copy.blank) {
                let what = format!("{domain} could not start again: {} has no md superblock any more", copy.volume);
                notes.push(Finding::warning(format!("cannot-start {domain}"), Note::new(NoteKind::Domain, what)));
            }
        }
        for (domain, absent) in self.absent.iter().filter(|(domain, _)| self.domains().contains(domain.as_str())) {
            for (volume, count) in absent {
                let what = format!("{domain} has a degraded mirror on {volume}: its disks lack {count} of the members");
                notes.push(Finding::warning("degraded", Note::new(NoteKind::Domain, what)));
            }
        }
        for (name, node) in &situation.nodes {
            let no_starts = node.report.as_ref().map(|report| &report.value.no_starts).filter(|why| !why.is_empty());
            if node.is_in_maintenance() {
                let note = Note::new(NoteKind::Domain, format!("{name} is in maintenance, and takes no domains"));
                let note = note.about(name).with(format!("xen-domctl maintenance {name}"));
                notes.push(Finding::warning(format!("maintenance {name}"), note));
            } else if let Some(why) = no_starts {
                let note = Note::new(NoteKind::Domain, format!("{name} starts no domains: {why}")).about(name);
                notes.push(Finding::warning(format!("no-starts {name}"), note));
            }
        }
        notes.extend(self.notes_on_failovers().into_iter().map(|note| Finding::warning("no-room", note)));
        notes
    }

    /// A note for each host whose domains could not all fail over to other hosts (N+1).
    fn notes_on_failovers(&self) -> Vec<Note> {
        let situation = &self.situation;
        let is_missed = |node: &Node| !matches!(node.state, MemberState::Member | MemberState::Left);
        // No notes without quorum or while a host is missing. The note about the missing host says more.
        if !situation.quorate || situation.nodes.values().any(is_missed) {
            return Vec::new();
        }
        let mut hosts: BTreeMap<String, Vec<String>> = BTreeMap::new();
        for (host, domain) in situation.clone().homeless().into_iter().filter_map(|one| Some((one.lost?, one.domain))) {
            hosts.entry(host).or_default().push(domain);
        }
        let note = |(host, domains): (&String, &Vec<String>)| {
            let (first, others) = domains.split_first()?;
            let more = if others.is_empty() { String::new() } else { format!(" and {} more", others.len()) };
            let what = format!("if {host} fails, no other host can take {first}{more}");
            Some(Note::new(NoteKind::Domain, what).with(format!("xen-domctl explain {first}")))
        };
        hosts.iter().filter_map(note).collect()
    }
}
