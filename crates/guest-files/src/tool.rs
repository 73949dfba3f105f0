//! Runs the programs that read a guest's file systems, such as debugfs and xfs_db, and checks whether they have worked.

use std::io::{self, Read, Write};
use std::process::{Command, Output, Stdio};

use anyhow::{Context, bail, ensure};

/// A forged file system can keep a tool busy for ever.
const TIMEOUT_SECONDS: &str = "600";
/// The exit status of timeout(1) for a program that is not installed.
pub const NOT_INSTALLED: i32 = 127;

/// A command that is killed if it takes too long.
pub fn limited(program: &str) -> Command {
    let mut command = Command::new("timeout");
    command.args(["-s", "KILL", TIMEOUT_SECONDS, program]).stdin(Stdio::null());
    command
}

/// Runs a command, and gives it `script` as its input.
pub fn run_script(command: &mut Command, script: &str) -> io::Result<Output> {
    let mut child = command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped()).spawn()?;
    let input = child.stdin.take();
    std::thread::scope(|scope| {
        // A tool that ends early says why.
        scope.spawn(|| input.map(|mut input| input.write_all(script.as_bytes())));
        child.wait_with_output()
    })
}

/// Runs a command for as long as it takes, and gives its output to `read`. That must read to the end, or fail.
pub fn stream<T>(
    command: &mut Command,
    read: impl FnOnce(&mut dyn Read) -> io::Result<T>,
) -> anyhow::Result<(T, Output)> {
    let mut child = command.stdin(Stdio::null()).stdout(Stdio::piped()).stderr(Stdio::piped()).spawn()?;
    let mut data = child.stdout.take().context("no pipe")?;
    std::thread::scope(|scope| {
        let waiter = scope.spawn(|| child.wait_with_output());
        let result = read(&mut data);
        drop(data);
        let Ok(output) = waiter.join() else { bail!("cannot wait for a tool") };
        Ok((result?, output?))
    })
}

/// The output of a tool that has succeeded without a complaint. debugfs and xfs_db exit with 0 after most errors.
pub fn checked(output: Output) -> anyhow::Result<Vec<u8>> {
    if let Some(complaint) = complaint(&output) {
        bail!("{complaint}");
    }
    ensure!(output.status.success(), "its reader has failed: {}", output.status);
    Ok(output.stdout)
}

/// The last message of a tool. debugfs always prints its version, and before 1.47 also a note on its option `-c`.
pub fn complaint(output: &Output) -> Option<String> {
    let is_routine = |line: &str| line.starts_with("debugfs 1.") || line.contains("catastrophic mode");
    let messages = String::from_utf8_lossy(&output.stderr);
    messages.lines().map(str::trim).rfind(|line| !line.is_empty() && !is_routine(line)).map(str::to_owned)
}
