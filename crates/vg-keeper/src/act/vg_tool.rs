//! Runs vg-tool as a child process, and turns its output into results and error messages for vg-keeper's log.

use std::process::{Command, Output, Stdio};

use nines_sys::proc::unblock_signals;
use replica::host_raid::{parked, waiting};

/// What becomes of a parked volume in a refresh.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Parked {
    Stays,
    BecomesActive,
}

/// The result of a refresh.
#[derive(Debug, Default)]
pub struct Refreshed {
    /// The paths of the volumes with a leg that was left out, because its resync has to wait for its turn.
    pub waiting: Vec<String>,
    /// vg-tool's message, if it has failed.
    pub error: Option<String>,
}

/// Runs `vg-tool lvchange --refresh`.
pub fn refresh(paths: &[String], parked: Parked) -> Refreshed {
    let mut command = Command::new("vg-tool");
    command.args(["lvchange", "--refresh"]).args(paths).env(waiting::TELL, "1");
    if parked == Parked::Stays {
        command.env(parked::STAYS, "1");
    }
    match run(&mut command) {
        Ok(output) => {
            Refreshed { waiting: waiting::read(&String::from_utf8_lossy(&output.stdout)), error: error_of(&output) }
        }
        Err(error) => Refreshed { waiting: Vec::new(), error: Some(error) },
    }
}

/// Runs vg-tool.
///
/// # Errors
/// It has failed. The error is its message.
pub fn vg_tool(args: &[&str]) -> Result<(), String> {
    let output = run(Command::new("vg-tool").args(args))?;
    error_of(&output).map_or(Ok(()), Err)
}

fn run(command: &mut Command) -> Result<Output, String> {
    unblock_signals(command.stdin(Stdio::null())).output().map_err(|error| format!("cannot run vg-tool: {error}"))
}

/// The message of a run that has failed.
fn error_of(output: &Output) -> Option<String> {
    if output.status.success() {
        return None;
    }
    let text = String::from_utf8_lossy(&output.stderr);
    // Drop vg-tool's warnings about a missing disk, because it repeats them at each call.
    Some(text.lines().filter(|line| !line.contains("WARNING: ")).map(str::trim).collect::<Vec<_>>().join(" "))
}
