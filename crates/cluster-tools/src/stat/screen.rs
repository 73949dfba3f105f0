//! The overview that `cluster-stat` prints without arguments: the quorum, what is wrong, and a table of the nodes. It also
//! derives the *notes* about the nodes: each is a sentence about one problem, with the command that helps.

use std::fmt::Write;

use cluster_conf::fence::is_manual_agent;
use nines_cli::{age, clean};
use nines_proto::ctl::{
    FenceNode, FenceOperation, Fences, LinkState, Member, MemberState, Note, NoteKind, Role, Status, utc,
};

use super::causes::{self, Problem};
use super::repeats::QuorumReason;

/// A node that has been away for more seconds is not just rebooting.
const MAX_REBOOT_SECONDS: u64 = 900;

/// A note, and the advice that goes with it.
struct Advised<'a> {
    note: Note,
    /// The node that the note is about, if it has been away for so long that it may need a replacement.
    replace: Option<&'a Member>,
}

impl Advised<'_> {
    fn into_note(self) -> Note {
        let Some(Member { name, witness, .. }) = self.replace else { return self.note };
        let disk = if *witness { "" } else { ":/dev/NEW" };
        let what = format!("{}; if it is dead for good, give its place to a new machine", self.note.what);
        let command = format!("cluster-setup replace --write {name} NEW{disk}");
        Note { what, command: Some(command), ..self.note }
    }
}

/// The daemon's notes, and notes about further problems that the status shows.
pub fn notes(status: &Status, fences: &Fences, now: u64) -> Vec<Note> {
    let mut notes = status.notes.clone();
    for operation in fences.pending.iter().filter(|operation| !is_explained(status, &operation.node)) {
        notes.push(fencing_note(operation, fences, now));
    }

    let is_being_fenced = |member: &Member| fences.pending.iter().any(|operation| operation.node == member.name);
    let others = || status.members.iter().filter(|member| !is_being_fenced(member));
    for member in others().filter(|member| !has_note_of_daemon(status, member)) {
        notes.extend(absence_note(status, member));
        // If a node is not a member, its links are down too. They need no notes of their own.
        if member.state == MemberState::Member {
            notes.extend(member.links.iter().filter(|link| !link.up).map(|link| link_note(member, link, now)));
        }
    }

    let mut advised: Vec<_> = notes.into_iter().map(|note| Advised { note, replace: None }).collect();
    if status.quorate {
        for member in others() {
            advise_replacement(&mut advised, member, now);
        }
    }

    let mut notes: Vec<_> = advised.into_iter().map(Advised::into_note).collect();
    notes.extend(fences.nodes.iter().filter_map(failed_test_note));
    notes
}

/// Whether a note of the daemon says why the node is missing.
fn is_explained(status: &Status, name: &str) -> bool {
    status.notes.iter().any(|note| explains_absence(note, name))
}

fn has_note_of_daemon(status: &Status, member: &Member) -> bool {
    match member.state {
        // A note about the disk or the configuration of a host must not hide that it has died.
        MemberState::Lost | MemberState::Fenced | MemberState::Held => is_explained(status, &member.name),
        MemberState::Member | MemberState::Left | MemberState::Absent => {
            status.notes.iter().any(|note| note.node.as_ref() == Some(&member.name))
        }
    }
}

fn fencing_note(operation: &FenceOperation, fences: &Fences, now: u64) -> Note {
    let FenceOperation { node, state, attempts, .. } = operation;
    let state = if state.is_empty() { String::new() } else { format!(": {state}") };
    let what = format!(
        "{node} is being fenced for {} (operation {}, attempt {}){state}",
        age(now, operation.asked),
        operation.short_number(),
        u64::from(*attempts) + 1,
    );
    let has_watchdog = fences.nodes.iter().any(|it| it.node == *node && it.armed && it.bound.is_some());
    // The host may still write while its watchdog counts or the agents first run, and nobody needs to act.
    if *attempts == 0 || has_watchdog {
        return Note::new(NoteKind::Lost, what).about(node);
    }
    let what = format!("{what}; switch it off, and only when it is certainly off, confirm that:");
    Note::new(NoteKind::Lost, what).about(node).with(format!("cluster-fence --ack {node}"))
}

/// Says why a node is not a member. `None`: it is one, or nothing needs to be said.
fn absence_note(status: &Status, member: &Member) -> Option<Note> {
    let name = &member.name;
    let is_heard = member.links.iter().any(|link| link.up);
    let what = match member.state {
        MemberState::Member | MemberState::Left => return None,
        MemberState::Lost if status.quorate => {
            format!("{name} is lost: it has died or is cut off; it is fenced if it held a lock or a key")
        }
        MemberState::Absent if *name == status.node && !status.quorate => return None,
        MemberState::Lost | MemberState::Absent if is_heard => {
            format!("{name} is connected, and joins when there is a majority")
        }
        MemberState::Lost => format!("{name} is lost"),
        MemberState::Absent => format!("{name} has not joined: is cluster-join running there?"),
        MemberState::Fenced if is_heard => format!("{name} was fenced, and is heard again: it joins after a reboot"),
        MemberState::Fenced => {
            format!("{name} has died or is cut off; it was fenced and has not come back: switch it on, or reboot it")
        }
        MemberState::Held => {
            let note = Note::new(NoteKind::Held, format!("{name} is kept out")).about(name);
            return Some(note.with(format!("cluster-fence unfence {name}")));
        }
    };
    Some(Note::new(NoteKind::Lost, what).about(name))
}

/// If the node has been away for long, marks the note about its absence, unless that has a command already.
fn advise_replacement<'a>(notes: &mut [Advised<'a>], member: &'a Member, now: u64) {
    let is_away = matches!(member.state, MemberState::Lost | MemberState::Fenced);
    let is_long = member.since.is_some_and(|since| now.saturating_sub(since) >= MAX_REBOOT_SECONDS);
    if !is_away || !is_long {
        return;
    }
    let absence = notes.iter_mut().find(|it| explains_absence(&it.note, &member.name) && it.note.command.is_none());
    if let Some(absence) = absence {
        absence.replace = Some(member);
    }
}

fn failed_test_note(node: &FenceNode) -> Option<Note> {
    let test = node.tested.as_ref()?;
    if test.good || node.is_manual_only(is_manual_agent) {
        return None;
    }
    let what = format!("the last test of {}'s fence devices failed: {}", node.node, test.what);
    Some(Note::new(NoteKind::Devices, what).about(&node.node).with(format!("cluster-fence test {}", node.node)))
}

/// The note about a link that is down.
pub fn link_note(member: &Member, LinkState { address, since, .. }: &LinkState, now: u64) -> Note {
    let since = since.map_or_else(|| "was never up".into(), |since| format!("is down for {}", age(now, since)));
    Note::new(NoteKind::Network, format!("the link to {} at {address} {since}", member.name)).about(&member.name)
}

/// Whether the note says why the node `name`, which is not a member, is missing. The daemon has no notes about the single
/// links of such a node, only about what keeps it from joining.
pub fn explains_absence(note: &Note, name: &str) -> bool {
    note.node.as_deref() == Some(name) && matches!(note.kind, NoteKind::Lost | NoteKind::Held | NoteKind::Network)
}

/// What is wrong, in the form for the one who reads the overview.
#[derive(Clone, Copy)]
pub enum Problems<'a> {
    Pipe(&'a [Note]),
    /// A terminal also gets a table without dates.
    Terminal(&'a [Problem]),
}

/// The cluster on one screen.
pub fn text(status: &Status, fences: &Fences, problems: Problems<'_>, now: u64) -> String {
    let mut out = String::new();
    // Writing to a string does not fail.
    let _ = write_head(&mut out, status, problems);
    let _ = write_nodes(&mut out, status, fences, now, matches!(problems, Problems::Terminal(_)));
    out
}

fn write_head(out: &mut String, status: &Status, problems: Problems<'_>) -> std::fmt::Result {
    for note in &status.danger {
        writeln!(out, "DANGER   {}", clean(&note.what))?;
        if let Some(command) = &note.command {
            writeln!(out, "      # {}", clean(command))?;
        }
    }
    let cluster = clean(&status.cluster);
    let node = clean(&status.node);
    writeln!(out, "cluster  {cluster} (config {}), seen from {node}", status.config_version)?;

    let (label, count, without_quorum) = match problems {
        Problems::Pipe(notes) => ("well", notes.len(), "nothing is granted"),
        Problems::Terminal(problems) => ("healthy", problems.len(), "without quorum, no guest can start or move"),
    };
    match (status.quorate, count) {
        (true, 0) if !status.danger.is_empty() => writeln!(out, "{label:9}no: data is in danger")?,
        (true, 0) => writeln!(out, "{label:9}yes")?,
        (true, 1) => writeln!(out, "{label:9}no: 1 thing to look at")?,
        (true, count) => writeln!(out, "{label:9}no: {count} things to look at")?,
        (false, _) => writeln!(out, "{label:9}no: {without_quorum}")?,
    }
    // A script gets the whole reason.
    let shown_below: Vec<&Note> = match problems {
        Problems::Pipe(_) => Vec::new(),
        Problems::Terminal(problems) => problems.iter().map(|problem| &problem.note).collect(),
    };
    match &status.reason {
        Some(reason) => {
            let reason = QuorumReason::parse(reason, &shown_below);
            writeln!(out, "quorate  no: {}", clean(&reason.to_string()))?;
        }
        None if status.quorate => writeln!(out, "quorate  yes")?,
        None => writeln!(out, "quorate  no: no reason given")?,
    }
    writeln!(out, "votes    {} of {}, {} needed", status.votes, status.votes_expected, status.votes_needed)?;
    let leader = status.leader.as_deref().unwrap_or("-");
    writeln!(out, "leader   {} (term {}, entry {})", clean(leader), status.term, status.applied)?;

    if count > 0 {
        writeln!(out, "\nto look at")?;
    }
    match problems {
        Problems::Terminal(problems) => out.push_str(&causes::text(problems)),
        Problems::Pipe(notes) => {
            for note in notes {
                writeln!(out, "  {}", clean(&note.what))?;
                if let Some(command) = &note.command {
                    writeln!(out, "      # {}", clean(command))?;
                }
            }
        }
    }
    writeln!(out)
}

fn write_nodes(out: &mut String, status: &Status, fences: &Fences, now: u64, is_narrow: bool) -> std::fmt::Result {
    let width = status.members.iter().map(|member| clean(&member.name).chars().count()).max().unwrap_or(0).max(4);
    writeln!(out, "  id  {:width$}  state   role     votes  run  links  fencing      since", "node")?;
    for member in &status.members {
        let told = |since| if is_narrow { age(now, since) } else { format!("{}  {}", utc(since), age(now, since)) };
        let since = member.since.map_or_else(|| "-".into(), told);
        writeln!(
            out,
            "{:4}  {:width$}  {:6}  {:7}  {:5}  {:3}  {:>5}  {:11}  {since}",
            member.id,
            clean(&member.name),
            state(member.state),
            role(member.role),
            member.votes,
            member.incarnation,
            links(member),
            fencing(member, fences),
        )?;
    }
    Ok(())
}

/// The name of a state. It is the same as in JSON.
pub fn state(state: MemberState) -> &'static str {
    match state {
        MemberState::Member => "member",
        MemberState::Lost => "lost",
        MemberState::Absent => "absent",
        MemberState::Left => "left",
        MemberState::Fenced => "fenced",
        MemberState::Held => "held",
    }
}

pub fn role(role: Role) -> &'static str {
    match role {
        Role::Voter => "voter",
        Role::Learner => "learner",
        Role::None => "-",
    }
}

/// How many links are up, and how many there are: `1/2`.
fn links(member: &Member) -> String {
    match member.links.len() {
        0 => "-".into(),
        all => format!("{}/{all}", member.links.iter().filter(|link| link.up).count()),
    }
}

/// The most important fact about a node's fencing.
fn fencing(member: &Member, fences: &Fences) -> String {
    if let Some(operation) = fences.pending.iter().find(|operation| operation.node == member.name) {
        return format!("asked #{}", operation.short_number());
    }
    match fences.nodes.iter().find(|node| node.node == member.name) {
        Some(node) if node.held => "held".into(),
        Some(node) if node.armed => "armed".into(),
        Some(node) if node.is_manual_only(is_manual_agent) && node.bound.is_none() => "by hand".into(),
        Some(node) => match &node.tested {
            Some(test) if test.good => "tested".into(),
            Some(_) => "test failed".into(),
            None => "untested".into(),
        },
        None => "-".into(),
    }
}
