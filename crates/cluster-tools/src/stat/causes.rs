//! Puts the findings together for a person: each cause once, and below it what follows from it. The terminal, the page and
//! the alerts show this. Pipes, JSON and the Nagios line have each finding by itself.

use std::fmt::Write;

use nines_cli::{clean, trade_words};
use nines_proto::ctl::Note;

use super::check::Finding;
use super::survey::Survey;

/// This many findings or guests of one kind are always shown each on its own.
pub const FEW: usize = 2;

#[derive(Debug, Clone)]
pub struct Cause {
    pub note: Note,
    pub effects: Vec<Note>,
}

/// `findings` have the worst first, and so have the causes. With `is_short`, one line stands for many findings of a kind.
pub fn of(survey: &Survey, findings: &[Finding], is_short: bool) -> Vec<Cause> {
    let absences = Vec::from_iter(findings.iter().filter_map(|it| Some((it.cause.strip_prefix("away ")?, it))));
    let mut groups: Vec<(Option<&Finding>, Vec<&Finding>)> = Vec::new();
    for finding in findings {
        let absence = absences.iter().find(|(host, _)| is_due_to(survey, finding, host)).map(|(_, it)| *it);
        let is_its = |(other, members): &&mut (_, Vec<&Finding>)| {
            *other == absence && (absence.is_some() || kind(survey, members[0]) == kind(survey, finding))
        };
        match groups.iter_mut().find(is_its) {
            Some((_, members)) => members.push(finding),
            None => groups.push((absence, vec![finding])),
        }
    }
    let causes = |(absence, mut members): (Option<&Finding>, Vec<&Finding>)| {
        members.retain(|member| Some(*member) != absence);
        let notes =
            if is_short { shortened(survey, &members) } else { members.iter().map(|it| it.note.clone()).collect() };
        let Some(Finding { note, .. }) = absence else {
            return notes.into_iter().map(|note| Cause { note, effects: Vec::new() }).collect();
        };
        let history = || Some(format!("cluster-stat log --node {} --since 1d", note.node.as_ref()?));
        vec![Cause { note: Note { command: note.command.clone().or_else(history), ..note.clone() }, effects: notes }]
    };
    groups.into_iter().flat_map(causes).collect()
}

/// Whether the finding is about the absence of `host`, or is expected to end with its return.
fn is_due_to(survey: &Survey, finding: &Finding, host: &str) -> bool {
    let situation = &survey.situation;
    let ran_guests = !situation.witnesses.contains(host);
    match finding.cause.split_once(' ').unwrap_or((&finding.cause, "")) {
        ("away", subject) => subject == host,
        ("no-majority", _) => situation.voters.contains(host),
        ("no-room" | "disk-away", _) => ran_guests,
        ("down", domain) => match situation.standing(domain).0 {
            "lost" => situation.is_on(domain, host),
            "waits" => {
                situation.ledgers.get(domain).and_then(|it| it.value.place.as_ref()).is_some_and(|it| it.host == host)
            }
            _ => false,
        },
        _ => finding.absent_host.as_deref() == Some(host),
    }
}

fn kind<'a>(survey: &Survey, finding: &'a Finding) -> (&'a str, Option<&'static str>) {
    let (word, subject) = finding.cause.split_once(' ').unwrap_or((&finding.cause, ""));
    (word, (word == "down").then(|| survey.situation.standing(subject).0))
}

fn shortened(survey: &Survey, findings: &[&Finding]) -> Vec<Note> {
    let mut kinds: Vec<(_, Vec<Note>)> = Vec::new();
    for finding in findings {
        let own = kind(survey, finding);
        match kinds.iter_mut().find(|(other, _)| *other == own) {
            Some((_, alike)) => alike.push(finding.note.clone()),
            None => kinds.push((own, vec![finding.note.clone()])),
        }
    }
    let shorten = |(_, mut alike): (_, Vec<Note>)| {
        if alike.len() > FEW {
            alike[0].what = format!("{}. There are {} more like this", alike[0].what, alike.len() - 1);
            alike.truncate(1);
        }
        alike
    };
    kinds.into_iter().flat_map(shorten).collect()
}

/// The causes as lines. A command is shown only once.
pub fn text(causes: &[Cause]) -> String {
    let (mut out, mut commands) = (String::new(), Vec::new());
    for Cause { note, effects } in causes {
        for (start, note) in [("  ", note)].into_iter().chain(effects.iter().map(|it| ("    - ", it))) {
            let what = note.command.as_ref().and_then(|command| note.what.strip_suffix(command)).unwrap_or(&note.what);
            // Writing to a string does not fail.
            let _ = writeln!(out, "{start}{}", trade_words(&clean(what.trim_end())));
            if let Some(command) = note.command.as_ref().filter(|command| !commands.contains(command)) {
                let _ = writeln!(out, "{:indent$}# {}", "", clean(command), indent = start.len() + 4);
                commands.push(command);
            }
        }
    }
    out
}
