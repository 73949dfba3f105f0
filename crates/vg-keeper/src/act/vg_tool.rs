//! Runs vg-tool.

use std::process::{Command, Stdio};

use nines_sys::proc::unblock_signals;
use replica::host_raid::parked;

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
        Err(error) => return (String::new(), Err(format!("cannot run vg-tool: {error}"))),
    };
    let text = String::from_utf8_lossy(&output.stderr).into_owned();
    // Drop vg-tool's warnings about a missing disk, because it repeats them at each call.
    let error = text.lines().filter(|line| !line.contains("WARNING: ")).map(str::trim).collect::<Vec<_>>().join(" ");
    (text, if output.status.success() { Ok(()) } else { Err(error) })
}
