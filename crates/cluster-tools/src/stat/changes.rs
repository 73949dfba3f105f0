//! Finds and prints the changes between two states of the cluster, for `--watch`.
//!
//! A state is a set of *facts*, which are compared as text. Some facts contain a number that grows all the time, such as an
//! age. Such a fact also has a *gist*, its meaning without that number, and counts as changed only if its gist has changed.

use std::collections::BTreeMap;
use std::io::{self, Write};

use nines_cli::clean;
use nines_proto::ctl::{FenceOperation, Fences, Note, NoteKind, Status, utc};

use super::check::{Cause, Finding, Series};
use super::picture::Picture;
use super::screen::{self, role, state};

/// The state of the cluster as a map from a subject, such as `node xen1`, to the state of that subject.
pub type Facts = BTreeMap<String, String>;

/// The gist of each fact whose text has a growing count, by the subject of that fact.
pub type Gists = BTreeMap<String, Gist>;

/// What a fact says apart from its counts, such as an age, the attempts of a fencing, or the seconds until a watchdog
/// resets a host. The fact has changed only when this has.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Gist {
    /// The quorum of a pair, which tells how the fencing of the other node goes.
    NoQuorum {
        fencings: Vec<Fencing>,
        commands: Vec<String>,
    },
    /// A row of the view `fences`.
    Pending(Fencing),
    /// A note about a node that waits to be fenced.
    Unfenced {
        fencing: Fencing,
        command: Option<String>,
    },
    LinkDown {
        node: String,
        address: String,
    },
    /// The note about the room that is left on this host's system disk.
    SystemDisk {
        command: Option<String>,
    },
    Finding {
        cause: Cause,
        series: Option<Series>,
        subject: String,
        command: Option<String>,
    },
}

/// How far a fencing has come.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Fencing {
    node: String,
    operation: u64,
    has_failed: bool,
}

impl Fencing {
    fn of(pending: &FenceOperation) -> Self {
        Self { node: pending.node.clone(), operation: pending.operation, has_failed: pending.attempts > 0 }
    }
}

fn subject_of(note: &Note) -> String {
    format!("note {}", note.what)
}

/// Extracts the facts from a status. Numbers that grow all the time, such as the last log index, are left out.
pub fn of_status(status: &Status, notes: &[Note]) -> Facts {
    let mut facts = Facts::new();
    let mut add = |about: String, what: String| facts.insert(about, what);
    let quorate =
        if status.quorate { "yes".into() } else { format!("no: {}", status.reason.as_deref().unwrap_or("-")) };
    add("quorate".into(), quorate);
    add("votes".into(), format!("{} of {}", status.votes, status.votes_expected));
    add("leader".into(), status.leader.clone().unwrap_or_else(|| "-".into()));
    add("config".into(), status.config_version.to_string());
    for member in &status.members {
        let what = format!("{} {} run {}", state(member.state), role(member.role), member.incarnation);
        add(format!("node {}", member.name), what);
        for link in &member.links {
            add(format!("link {} {}", member.name, link.address), if link.up { "up" } else { "down" }.into());
        }
    }
    for note in &status.danger {
        add(format!("DANGER {}", note.what), note.command.clone().unwrap_or_else(|| "-".into()));
    }
    for note in notes {
        add(subject_of(note), note.command.clone().unwrap_or_else(|| "-".into()));
    }
    facts
}

/// The gists for the facts of [`of_status`], with the notes of [`screen::notes`] and of the findings.
pub fn gists(status: &Status, fences: &Fences, findings: &[Finding], now: u64) -> Gists {
    let mut gists = Gists::new();
    if status.pair && !status.quorate && !fences.pending.is_empty() {
        let fencings = fences.pending.iter().map(Fencing::of).collect();
        let commands = status.notes.iter().filter_map(|note| note.command.clone()).collect();
        gists.insert("quorate".into(), Gist::NoQuorum { fencings, commands });
    }
    for note in screen::notes(status, fences, now) {
        let command = note.command.clone();
        let pending = fences.pending.iter().find(|pending| note.node.as_ref() == Some(&pending.node));
        let gist = match (note.kind, pending) {
            (NoteKind::Lost, Some(pending)) => Gist::Unfenced { fencing: Fencing::of(pending), command },
            (NoteKind::Disk, _) if note.node.is_none() => Gist::SystemDisk { command },
            _ => continue,
        };
        gists.insert(subject_of(&note), gist);
    }
    for member in &status.members {
        for link in member.links.iter().filter(|link| !link.up) {
            let gist = Gist::LinkDown { node: member.name.clone(), address: link.address.clone() };
            gists.insert(subject_of(&screen::link_note(member, link, now)), gist);
        }
    }
    for finding in findings.iter().filter(|finding| finding.has_counts) {
        let Finding { cause, series, subject, note, .. } = finding.clone();
        gists.insert(subject_of(&note), Gist::Finding { cause, series, subject, command: note.command });
    }
    gists
}

/// The gists for the rows of the view `fences`.
pub fn gists_of_fences(fences: &Fences) -> Gists {
    let gist = |it: &FenceOperation| (format!("pending {}", it.operation), Gist::Pending(Fencing::of(it)));
    fences.pending.iter().map(gist).collect()
}

/// Hides changes of counts: a fact in `after` that has the gist of an earlier one gets the earlier text.
pub fn ignore_counts(before: &Picture, after: &mut Picture) {
    for (subject, gist) in after.gists.clone() {
        // The subject of a note is its text, so the earlier note may have another one.
        let earlier = before.facts.iter().find(|(old, _)| {
            // An earlier subject that the new picture also has belongs to that other fact.
            let is_free = **old == subject || !after.facts.contains_key(*old);
            is_free && before.gists.get(*old) == Some(&gist)
        });
        let Some((old_subject, old_state)) = earlier else { continue };
        if *old_subject != subject && before.facts.contains_key(&subject) {
            continue;
        }
        if after.facts.remove(&subject).is_some() {
            after.gists.remove(&subject);
            after.facts.insert(old_subject.clone(), old_state.clone());
            after.gists.insert(old_subject.clone(), gist);
        }
    }
}

/// Prints a line for each change: the time, the subject, its old state and its new one, or `-` for none.
pub fn write(out: &mut impl Write, now: u64, before: &Facts, after: &Facts) -> io::Result<()> {
    let abouts: std::collections::BTreeSet<&String> = before.keys().chain(after.keys()).collect();
    for about in abouts {
        let old = before.get(about);
        let new = after.get(about);
        if old != new {
            let show = |fact: Option<&String>| fact.map_or_else(|| "-".into(), |fact| clean(fact).into_owned());
            writeln!(out, "{}\t{}\t{}\t{}", utc(now), clean(about), show(old), show(new))?;
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use nines_proto::ctl::{LinkState, MemberState};

    use super::*;
    use crate::stat::tests::{NOW, pending, status};

    fn picture(status: &Status, fences: &Fences, findings: &[Finding], now: u64) -> Picture {
        let mut notes = screen::notes(status, fences, now);
        notes.extend(findings.iter().map(|finding| finding.note.clone()));
        Picture { facts: of_status(status, &notes), gists: gists(status, fences, findings, now), ..Picture::default() }
    }

    /// The subjects that `--watch` prints for the last picture.
    fn changes(pictures: impl IntoIterator<Item = Picture>) -> Vec<String> {
        let mut before = Picture::default();
        let mut out = Vec::new();
        for mut after in pictures {
            ignore_counts(&before, &mut after);
            out.clear();
            write(&mut out, 0, &before.facts, &after.facts).unwrap();
            before = after;
        }
        String::from_utf8(out).unwrap().lines().map(|line| line.split('\t').nth(1).unwrap().to_owned()).collect()
    }

    #[test]
    fn the_attempts_of_a_fencing_are_no_change_but_its_first_failure_is() {
        let attempt = |attempts: u32| {
            let mut status = status([MemberState::Member, MemberState::Lost], false);
            status.pair = true;
            status.reason = Some(format!("xen3.san is not fenced after attempt {attempts}"));
            let mut fences = pending();
            fences.pending[0].attempts = attempts;
            picture(&status, &fences, &[], NOW + u64::from(attempts))
        };
        assert_eq!(changes([2, 13, 14].map(attempt)), [""; 0]);
        let failure = changes([0, 1].map(attempt));
        assert_eq!(failure.len(), 3, "the old note, the new one, and the quorum: {failure:?}");
    }

    #[test]
    fn of_two_links_that_are_down_only_the_one_that_returns_is_a_change() {
        let at = |now: u64, first_is_up: bool| {
            let mut status = status([MemberState::Member; 2], true);
            let link = |address: &str, up| LinkState { address: address.into(), up, since: Some(NOW) };
            status.members[1].links = vec![link("a", first_is_up), link("b", false)];
            picture(&status, &Fences::default(), &[], now)
        };
        assert_eq!(changes([at(NOW + 59, false), at(NOW + 3700, false)]), [""; 0]);
        assert_eq!(
            changes([at(NOW + 1, false), at(NOW + 2, false), at(NOW + 3, true)]),
            ["link xen2.san a", "note the link to xen2.san at a is down for 1s"]
        );
    }

    #[test]
    fn a_name_that_looks_like_a_count_is_none() {
        let crash = |domain: &str, age: &str| {
            let note = Note::new(NoteKind::Domain, format!("{domain} crashed {age} ago"));
            let finding = Finding::warning(Cause::Crashed { domain: domain.into() }, note).with_counts();
            picture(&status([MemberState::Member; 2], true), &Fences::default(), &[finding], NOW)
        };
        assert_eq!(changes([crash("101", "59s"), crash("101", "1m02s")]), [""; 0]);
        assert_eq!(
            changes([crash("101", "59s"), crash("102", "1s")]),
            ["note 101 crashed 59s ago", "note 102 crashed 1s ago"]
        );
    }
}
