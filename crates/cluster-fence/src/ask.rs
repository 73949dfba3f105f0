//! `cluster-fence NODE`: asks the cluster to fence a node, and shows the progress. The prompt with which an
//! administrator confirms a dangerous command is here too.

use std::io::{self, BufRead, IsTerminal, Write};
use std::sync::mpsc;
use std::thread;
use std::time::{Duration, Instant};

use anyhow::{Context, bail};
use nines_cli::{Exit, No, log};
use nines_proto::ctl::{Client, FenceOperation, Request, Value};

use crate::{Args, fences, warnings};

/// The interval at which the progress of the fencing is polled.
const POLL_INTERVAL: Duration = Duration::from_secs(1);

/// Asks the cluster to fence the node, and waits until it is fenced. The progress and the reasons of failed
/// attempts go to stderr.
pub fn fence(args: &Args, node: &str, why: &str) -> anyhow::Result<Exit> {
    let mut client = Client::connect(args.socket.as_deref())?;
    // The first connection waits for the answer. This second one reads the progress meanwhile.
    let mut watcher = Client::connect(args.socket.as_deref())?;
    let warning = warnings::of_fencing(args.socket.as_deref(), &client.status()?, node);
    // A script that fences a host must not wait for a person.
    if warning.ends_majority && io::stdin().is_terminal() {
        confirm(args, node, &warning.lines.join("\n"))?;
    } else {
        for line in &warning.lines {
            log(format_args!("{line}"));
        }
    }

    let request = Request::Fence { node: node.into(), why: why.into() };
    let (sender, answered) = mpsc::channel();
    // The request is sent before the thread starts. So the cluster gets it even if the timeout is very short.
    let id = client.ask(request)?;
    thread::spawn(move || {
        // After a timeout the receiver is gone, so a failed send is ignored.
        let _ = sender.send(client.wait_for(id, None));
    });

    let until = args.timeout.map(|seconds| Instant::now() + Duration::from_secs(seconds));
    let mut known = String::new();
    loop {
        let left = match until {
            Some(until) => until.saturating_duration_since(Instant::now()).min(POLL_INTERVAL),
            None => POLL_INTERVAL,
        };
        match answered.recv_timeout(left) {
            Ok(answer) => return fenced(args, node, &answer?),
            Err(mpsc::RecvTimeoutError::Disconnected) => bail!("{node}: the wait for its fencing was interrupted"),
            Err(mpsc::RecvTimeoutError::Timeout) => {}
        }
        if until.is_some_and(|until| Instant::now() >= until) {
            let seconds = args.timeout.unwrap_or_default();
            return Err(No(format!("{node}: not fenced after {seconds} s; the cluster goes on trying")).into());
        }
        // If the progress cannot be read, the command only waits for the answer.
        if let Ok(fences) = fences(&mut watcher)
            && let Some(operation) = fences.pending.iter().find(|operation| operation.node == node)
        {
            let state = progress(operation);
            if state != known {
                log(format_args!("{node}: {state}"));
                known = state;
            }
        }
    }
}

fn progress(operation: &FenceOperation) -> String {
    let state = attempts_so_far(operation).map_or_else(|| " is under way".into(), |state| format!(": {state}"));
    format!("fencing {}{state}", operation.short_number())
}

/// What the cluster has tried so far, or what it waits for. `None` if there is nothing to say.
pub fn attempts_so_far(operation: &FenceOperation) -> Option<String> {
    match (operation.attempts, operation.state.as_str()) {
        (_, "") => None,
        (0, state) => Some(state.into()),
        (attempts, state) => Some(format!("attempt {attempts} failed: {state}")),
    }
}

fn fenced(args: &Args, node: &str, answer: &Value) -> anyhow::Result<Exit> {
    let Value::Fenced { operation } = answer else { bail!("unexpected answer of cluster-join: {answer:?}") };
    let line = if args.json { serde_json::to_string(answer)? } else { format!("{node}\tfenced\t{operation}") };
    writeln!(nines_cli::stdout(), "{line}").context("stdout")?;
    Ok(Exit::Ok)
}

/// Shows `what`, and asks the user to confirm by typing the node's name. Without a terminal, `--yes` is required.
pub fn confirm(args: &Args, node: &str, what: &str) -> anyhow::Result<()> {
    log(format_args!("{what}"));
    if args.yes {
        return Ok(());
    }
    if !io::stdin().is_terminal() {
        bail!("{node}: standard input is not a terminal, so nobody can confirm this: add --yes to confirm it");
    }
    write!(io::stderr(), "Type {node} to go on: ")?;
    let mut typed = String::new();
    io::stdin().lock().read_line(&mut typed).context("stdin")?;
    if typed.trim() == node { Ok(()) } else { Err(No(format!("{node}: not confirmed, nothing done")).into()) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn progress_has_the_number_and_the_last_event() {
        let after = |attempts: u32, state: &str| {
            let operation = serde_json::json!({
                "operation": 17, "node": "xen2", "incarnation": 4, "who": "xen1", "why": "silent", "asked": 1,
                "attempts": attempts, "state": state
            });
            progress(&serde_json::from_value(operation).unwrap())
        };
        assert_eq!(after(0, ""), "fencing 17 is under way");
        assert_eq!(after(0, "xen2 is fenced in 5 s"), "fencing 17: xen2 is fenced in 5 s");
        assert_eq!(after(1, "fence_x exited 1"), "fencing 17: attempt 1 failed: fence_x exited 1");
    }
}
