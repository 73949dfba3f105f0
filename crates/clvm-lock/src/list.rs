//! The command `list`: prints the holders of locks and the clients that wait for them, with a line for each.

use std::io::Write;

use nines_cli::{Exit, age, aligned, log};
use nines_proto::ctl::{Client, LockHolder, LockState};
use serde_json::json;

use crate::args::List;

/// A line of the list: a holder of a lock, or a client that waits for it.
struct Line<'a> {
    resource: &'a str,
    state: Queue,
    holder: &'a LockHolder,
}

/// Which of a resource's queues the owner is in.
#[derive(Debug, Clone, Copy)]
enum Queue {
    Granted,
    Converting,
    Waiting,
}

impl Queue {
    fn word(self) -> &'static str {
        match self {
            Self::Granted => "granted",
            Self::Converting => "converting",
            Self::Waiting => "waiting",
        }
    }
}

pub fn list(args: &List) -> anyhow::Result<Exit> {
    let mut client = Client::connect(args.at.socket.as_deref())?;
    let status = client.status()?;
    let mut locks = client.locks()?;
    if let Some(resource) = &args.resource {
        locks.retain(|lock| lock.resource == *resource);
    }
    if let Some(reason) = &status.reason {
        log(format_args!(
            "this list may be out of date, because {} is not in contact with a majority: {reason}",
            status.node
        ));
    }

    let now = nines_cli::now();
    let lines: Vec<Line<'_>> = locks.iter().flat_map(lines).collect();
    let mut out = nines_cli::stdout();
    if args.json {
        for line in &lines {
            writeln!(out, "{}", object(line, now))?;
        }
    } else {
        out.write_all(table(&lines, now).as_bytes())?;
    }
    out.flush()?;
    Ok(if args.resource.is_some() && lines.is_empty() { Exit::No } else { Exit::Ok })
}

fn lines(lock: &LockState) -> impl Iterator<Item = Line<'_>> {
    let resource = lock.resource.as_str();
    let granted = lock.granted.iter().map(move |holder| Line { resource, state: Queue::Granted, holder });
    // A waiting owner may already hold the lock and want another mode. Its line then says `converting`.
    let waiting = lock.waiting.iter().map(move |holder| {
        let converts = lock.granted.iter().any(|granted| is_same_owner(granted, holder));
        Line { resource, state: if converts { Queue::Converting } else { Queue::Waiting }, holder }
    });
    granted.chain(waiting)
}

fn is_same_owner(one: &LockHolder, other: &LockHolder) -> bool {
    one.node == other.node && one.sticky == other.sticky && one.session == other.session && one.note == other.note
}

fn owner(holder: &LockHolder) -> String {
    match &holder.session {
        Some(name) => format!("session {name}"),
        None if holder.sticky => "host".to_owned(),
        None => "program".to_owned(),
    }
}

fn object(line: &Line<'_>, now: u64) -> serde_json::Value {
    let Line { resource, state, holder } = line;
    json!({
        "resource": resource, "state": state.word(), "node": holder.node, "mode": holder.mode,
        "generation": holder.generation, "since": holder.since, "seconds": now.saturating_sub(holder.since),
        "sticky": holder.sticky, "session": holder.session, "offered_to": holder.offered_to, "note": holder.note,
    })
}

/// Formats the list as a table. The result is empty if there are no lines.
fn table(lines: &[Line<'_>], now: u64) -> String {
    if lines.is_empty() {
        return String::new();
    }
    let head = ["RESOURCE", "STATE", "MODE", "NODE", "FOR", "OWNER", "NOTE"].map(str::to_owned).to_vec();
    let row = |Line { resource, state, holder }: &Line<'_>| {
        let mode = holder.mode.to_string();
        let time = age(now, holder.since);
        vec![
            (*resource).into(),
            state.word().into(),
            mode,
            holder.node.clone(),
            time,
            owner(holder),
            holder.note.clone(),
        ]
    };
    let rows: Vec<Vec<String>> = std::iter::once(head).chain(lines.iter().map(row)).collect();
    aligned(&rows, &[0, 1, 2, 3, 4, 5, 6])
}

#[cfg(test)]
mod tests {
    use super::*;
    use nines_proto::ctl::Mode;

    fn holder(node: &str, mode: Mode, note: &str) -> LockHolder {
        LockHolder {
            node: node.into(),
            mode,
            generation: 0,
            since: 100,
            sticky: false,
            session: None,
            offered_to: None,
            note: note.into(),
        }
    }

    #[test]
    fn holders_come_before_those_who_wait_and_columns_line_up() {
        let lock = LockState {
            resource: "V_vg".into(),
            granted: vec![holder("n1", Mode::Pr, "pid 7"), holder("node10", Mode::Pr, "")],
            waiting: vec![holder("n1", Mode::Ex, "pid 7"), holder("n2", Mode::Ex, "\x1b[2J")],
        };
        let text = table(&lines(&lock).collect::<Vec<_>>(), 190);
        let wanted = "RESOURCE  STATE       MODE  NODE    FOR    OWNER    NOTE
V_vg      granted     PR    n1      1m30s  program  pid 7
V_vg      granted     PR    node10  1m30s  program
V_vg      converting  EX    n1      1m30s  program  pid 7
V_vg      waiting     EX    n2      1m30s  program  \\u{1b}[2J
";
        assert_eq!(text, wanted);
    }
}
