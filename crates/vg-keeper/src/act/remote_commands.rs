//! Runs the vg-tool commands that were typed on other hosts, for volumes that are active here.
//!
//! The other host writes the command into a cluster key, an [`Order`], and holds a lock of the same name while it
//! waits. The command's status and output go back into that key.

use std::io;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::Duration;

use nines_cli::{clean, log};
use nines_proto::ctl::{Client, ClientError, KeyEntry};
use nines_proto::records::{Answer, Order, keys};
use nines_sys::proc::unblock_signals;

use crate::cluster::keep_following;

/// Retry delay while cluster-join does not answer, and polling interval while any command's key is left in the cluster.
const RETRY_DELAY: Duration = Duration::from_secs(3);
/// At most this many characters of stdout and of stderr are sent back, because the size of a key is limited.
const MAX_OUTPUT: usize = 1000;
/// vg-tool's status for a command that has failed.
const FAILED: u8 = 5;

/// Starts the thread. It ends with the process.
///
/// # Errors
/// The system allows no more threads.
pub fn start(socket: Option<PathBuf>) -> io::Result<()> {
    keep_following("orders", RETRY_DELAY, move || follow(socket.as_deref()))
}

fn follow(socket: Option<&Path>) -> Result<(), ClientError> {
    let mut client = Client::connect(socket)?;
    let prefix = keys::orders(&client.status()?.node);
    loop {
        let (revision, entries) = client.current_keys(&prefix)?;
        entries.iter().try_for_each(|entry| serve(&mut client, entry))?;
        let timeout = if entries.is_empty() { None } else { Some(RETRY_DELAY) };
        match client.watch(&prefix, revision, timeout) {
            Ok(_) | Err(ClientError::Slow { .. }) => {}
            Err(error) => return Err(error),
        }
    }
}

/// Runs the command in one key, and writes the answer back. Deletes the key if nobody waits for the answer any more.
fn serve(client: &mut Client, entry: &KeyEntry) -> Result<(), ClientError> {
    let is_awaited = client.locks()?.iter().any(|lock| lock.resource == entry.key && !lock.granted.is_empty());
    if !is_awaited {
        return client.replace(&entry.key, None, entry.revision).map(drop);
    }
    let Ok(order) = serde_json::from_str::<Order>(&entry.value) else { return Ok(()) };
    // A command is never run twice: `--mirrors +1` would add two legs.
    if order.taken {
        return Ok(());
    }
    let mut order = Order { taken: true, ..order };
    let revision = client.replace(&entry.key, serde_json::to_string(&order).ok(), entry.revision)?;
    log(format_args!("running for another host: vg-tool {}", clean(&order.args.join(" "))));
    order.answer = Some(run(&order.args));
    client.replace(&entry.key, serde_json::to_string(&order).ok(), revision).map(drop)
}

fn run(args: &[String]) -> Answer {
    let failed = |why: String| Answer { status: FAILED, stdout: String::new(), stderr: format!("  {why}") };
    if !args.first().is_some_and(|command| command == "lvconvert" || command == "lvchange") {
        return failed("vg-keeper runs only lvconvert and lvchange.".into());
    }
    match unblock_signals(Command::new("vg-tool").args(args).stdin(Stdio::null())).output() {
        Ok(output) => Answer {
            status: output.status.code().and_then(|code| code.try_into().ok()).unwrap_or(FAILED),
            stdout: end_of(&output.stdout),
            stderr: end_of(&output.stderr),
        },
        Err(error) => failed(format!("vg-tool: {error}")),
    }
}

/// Keeps the end of a long output, because the cause of a failure is in the last lines.
fn end_of(output: &[u8]) -> String {
    let letters: Vec<_> = String::from_utf8_lossy(output).chars().collect();
    letters[letters.len().saturating_sub(MAX_OUTPUT)..].iter().collect()
}
