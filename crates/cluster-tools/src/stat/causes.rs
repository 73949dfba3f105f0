//! Groups the findings of the health check for a person. A dead host causes dozens of findings, so each cause is shown once,
//! with its effects below it. Findings that say the same about many guests, a *series*, can share one line.
//!
//! The terminal, the HTML page and the alerts show these groups. Pipes, JSON and the Nagios line have each finding by itself.

use std::fmt::Write;

use nines_cli::clean;
use nines_proto::ctl::Note;

use super::check::{Cause, Finding};
use super::repeats::NoteLines;
use super::screen::explains_absence;

/// This many findings or guests of one kind are always shown each on its own.
pub const FEW: usize = 2;
/// How many names a list has where there is only one screen or one line.
pub const NAMES: usize = 8;

/// One thing to look at.
#[derive(Debug, Clone)]
pub struct Problem {
    cause: Cause,
    pub note: Note,
    /// What follows from it.
    pub effects: Vec<Note>,
}

impl Problem {
    fn of(finding: &Finding) -> Self {
        Self { cause: finding.cause.clone(), note: finding.note_for_people(), effects: Vec::new() }
    }

    /// One problem for a whole series. It tells of the `first` finding, and names the subjects of the `others`.
    fn of_series(first: &Finding, others: &str) -> Self {
        let note = first.note_for_people();
        let what = format!("{}. Likewise {others}", note.what);
        Self { cause: first.cause.clone(), note: Note { what, ..note }, effects: Vec::new() }
    }

    /// Gives the problem the command of its cause, unless it has one of its own.
    pub fn ensure_command(&mut self) {
        self.note.command.get_or_insert_with(|| self.cause.command());
    }
}

/// What becomes of a long [`Series`](super::check::Series).
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Length {
    /// Each finding has its own line.
    Whole,
    /// The first finding stands for all, and names the others.
    Short,
    /// The same, with at most [`NAMES`] names.
    Screen,
}

/// The findings and the notices, grouped for a person.
#[derive(Debug, Clone, Default)]
pub struct Account {
    /// The worst comes first.
    pub problems: Vec<Problem>,
    /// The notices that follow from none of the problems.
    pub notices: Vec<Note>,
}

/// The findings that follow from the absence of one host, or else those of one series.
struct Group<'a> {
    /// The finding about the absent host itself.
    absence: Option<&'a Finding>,
    members: Vec<&'a Finding>,
}

/// Groups the findings, which have the worst first.
pub fn of(findings: &[Finding], notices: &[Finding], length: Length) -> Account {
    let absence_of = |finding: &Finding| absence(findings, finding.absent_host.as_deref()?);
    let mut groups: Vec<Group<'_>> = Vec::new();
    for finding in findings {
        let absence = absence_of(finding);
        let fitting = groups.iter_mut().find(|group| {
            group.absence == absence && (absence.is_some() || group.members[0].is_in_series_with(finding))
        });
        match fitting {
            Some(group) => group.members.push(finding),
            None => groups.push(Group { absence, members: vec![finding] }),
        }
    }

    let notes = |lines: Vec<Problem>| lines.into_iter().map(|line| line.note).collect();
    let mut problems = Vec::new();
    for Group { absence, members } in groups {
        let Some(mut problem) = absence.map(Problem::of) else {
            problems.extend(lines(members, length));
            continue;
        };
        // Where the guests run now comes first, because a chat cuts a long alert.
        let failovers = notices.iter().filter(|notice| absence_of(notice) == absence);
        let others = members.into_iter().filter(|member| Some(*member) != absence);
        problem.effects = notes(lines(failovers.chain(others), length));
        problem.ensure_command();
        problems.push(problem);
    }
    // Notices come with a healthy cluster, whose findings need no shortening.
    let length = if length == Length::Whole { Length::Screen } else { length };
    let unrelated = notices.iter().filter(|notice| absence_of(notice).is_none());
    Account { problems, notices: notes(lines(unrelated, length)) }
}

/// The finding that tells of the absence of `host` itself.
fn absence<'a>(findings: &'a [Finding], host: &str) -> Option<&'a Finding> {
    let mut of_host = findings.iter().filter(|it| it.absent_host.as_deref() == Some(host));
    let explanation = of_host.clone().find(|it| explains_absence(&it.note, host));
    explanation.or_else(|| of_host.find(|it| it.note.node.as_deref() == Some(host)))
}

/// A line for each finding, but only one for each long series.
pub fn lines<'a>(findings: impl IntoIterator<Item = &'a Finding>, length: Length) -> Vec<Problem> {
    let mut all: Vec<Vec<&Finding>> = Vec::new();
    for finding in findings {
        match all.iter_mut().find(|series| series[0].is_in_series_with(finding)) {
            Some(series) => series.push(finding),
            None => all.push(vec![finding]),
        }
    }
    let mut lines = Vec::new();
    for series in all {
        if length == Length::Whole || series.len() <= FEW {
            lines.extend(series.into_iter().map(Problem::of));
            continue;
        }
        let others: Vec<_> = series[1..].iter().map(|finding| finding.subject.as_str()).collect();
        let others = listed(&others, if length == Length::Screen { NAMES } else { usize::MAX });
        lines.push(Problem::of_series(series[0], &others));
    }
    lines
}

/// At most `most` of the names, and the number of the others: "a, b and 3 more".
pub fn listed(names: &[&str], most: usize) -> String {
    match names.split_at_checked(most) {
        Some((named, others)) if !others.is_empty() => format!("{} and {} more", named.join(", "), others.len()),
        _ => names.join(", "),
    }
}

/// The notices as lines under a heading. It is empty if there are none.
pub fn notices_text(notices: &[Note]) -> String {
    if notices.is_empty() {
        return String::new();
    }
    format!("\nnotices\n{}", indented(notices.iter().map(|note| ("  ", note))))
}

/// The problems as lines, each with its effects below it.
pub fn text(problems: &[Problem]) -> String {
    indented(problems.iter().flat_map(|problem| {
        let effects = problem.effects.iter().map(|effect| ("    - ", effect));
        std::iter::once(("  ", &problem.note)).chain(effects)
    }))
}

/// Each note comes with the start of its line. A command is shown only once, also if the note's text ends with it.
fn indented<'a>(notes: impl Iterator<Item = (&'a str, &'a Note)>) -> String {
    let mut out = String::new();
    let mut commands = Vec::new();
    for (start, note) in notes {
        let NoteLines { text, command } = NoteLines::parse(note);
        // Writing to a string does not fail.
        let _ = writeln!(out, "{start}{}", clean(text));
        if let Some(command) = command
            && !commands.contains(&command)
        {
            let _ = writeln!(out, "{:indent$}# {}", "", clean(command), indent = start.len() + 4);
            commands.push(command);
        }
    }
    out
}
