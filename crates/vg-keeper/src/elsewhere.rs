//! Reloads the tables of volumes that are active here, when vg-tool has extended them on another host.

use std::io;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::thread;
use std::time::Duration;

use nines_cli::clean;
use nines_proto::ctl::{Client, ClientError, LockState};
use nines_proto::records::keys;
use nines_sys::proc::unblock_signals;
use replica::host_raid::parked;

use crate::trouble::Trouble;

/// Time between two tries while cluster-join does not answer, there is no majority, or vg-tool fails.
const AGAIN: Duration = Duration::from_secs(3);

/// Starts the thread. It ends with the process.
///
/// # Errors
/// The system allows no more threads.
pub fn watch(socket: Option<PathBuf>) -> io::Result<()> {
    let mut trouble = Trouble::default();
    keep_following("elsewhere", AGAIN, move || follow(socket.as_deref(), &mut trouble))
}

/// Starts a thread that calls `follow` again and again, with a pause in between.
///
/// # Errors
/// The system allows no more threads.
pub fn keep_following(
    name: &str,
    pause: Duration,
    mut follow: impl FnMut() -> Result<(), ClientError> + Send + 'static,
) -> io::Result<()> {
    let run = move || {
        loop {
            // Ignore the error: the main loop already logs when cluster-join does not answer.
            let _ = follow();
            thread::sleep(pause);
        }
    };
    thread::Builder::new().name(name.into()).spawn(run).map(drop)
}

/// Reloads each volume that a cluster key reports as extended, until an error occurs. `trouble` is the last one logged.
fn follow(socket: Option<&Path>, trouble: &mut Trouble) -> Result<(), ClientError> {
    let mut client = Client::connect(socket)?;
    let node = client.status()?.node;
    let prefix = keys::grown(&node);
    loop {
        let (revision, entries) = client.keys(&prefix, false)?;
        let mut failures = Vec::new();
        for entry in entries {
            let is_lock = |lock: &LockState| entry.key.strip_prefix(&prefix) == Some(&lock.resource);
            let mut holders = client.locks()?.into_iter().filter(is_lock).flat_map(|lock| lock.granted);
            // Only a volume that is active here needs a reload. Any other gets the new size when it is activated.
            if holders.any(|holder| holder.node == node)
                && let Err(why) = refresh(&[format!("/dev/{}", entry.value)], false).1
            {
                failures.push(format!("{}: has grown, and does not get its new table: {why}", clean(&entry.value)));
                continue;
            }
            client.replace(&entry.key, None, entry.revision)?;
        }
        trouble.report("", &failures.join("; "));
        if !failures.is_empty() {
            return Ok(());
        }
        client.watch(&prefix, revision, None)?;
    }
}

/// Runs `vg-tool lvchange --refresh`, which activates a parked volume only if it `unparks`.
/// Returns all that vg-tool has said, and its error.
pub fn refresh(paths: &[String], unparks: bool) -> (String, Result<(), String>) {
    run(Command::new("vg-tool")
        .args(["lvchange", "--refresh"])
        .args(paths)
        .envs((!unparks).then_some((parked::STAYS, "1"))))
}

/// Runs vg-tool.
///
/// # Errors
/// It has failed. The error is its message.
pub fn vg_tool(args: &[&str]) -> Result<(), String> {
    run(Command::new("vg-tool").args(args)).1
}

fn run(command: &mut Command) -> (String, Result<(), String>) {
    let output = match unblock_signals(command.stdin(Stdio::null())).output() {
        Ok(output) => output,
        Err(error) => return (String::new(), Err(format!("vg-tool: {error}"))),
    };
    let text = String::from_utf8_lossy(&output.stderr).into_owned();
    // Drop vg-tool's warnings about a missing disk, because it repeats them at each call.
    let error = text.lines().filter(|line| !line.contains("WARNING: ")).map(str::trim).collect::<Vec<_>>().join(" ");
    (text, if output.status.success() { Ok(()) } else { Err(error) })
}
