//! Runs xl and vg-tool, and repeats their stderr line by line under their name. To end a program, this module sends
//! SIGTERM first, so that the program can undo its work, and SIGKILL later. Processes that a program leaves behind keep
//! running: xl leaves one for each domain.

use std::ffi::OsString;
use std::io::{self, Read};
use std::os::fd::BorrowedFd;
use std::process::{Command, ExitStatus, Stdio};
use std::sync::mpsc::{self, Receiver};
use std::sync::{Mutex, PoisonError};
use std::thread;
use std::time::{Duration, Instant};

use anyhow::{Context, anyhow, bail};
use nines_cli::{each_line, log};
use nines_sys::child;
use nines_sys::group::{Group, Woken};
use nix::poll::{PollFd, PollFlags};

/// Longest output that is kept, in bytes.
const MAX_OUTPUT: u64 = 16 << 20;
/// Longest output of [`Program::ask`], in bytes.
const MAX_ANSWER: usize = 1 << 20;
/// Time between SIGTERM and SIGKILL.
const KILL_DELAY: Duration = Duration::from_secs(5);
/// How long to wait for the end of stderr after the program has ended. A daemon that the program left behind may keep
/// stderr open.
const OUTPUT_TIMEOUT: Duration = Duration::from_secs(1);
/// A warning is logged only once within this time.
const REPEAT_WINDOW: Duration = Duration::from_secs(60);
/// xl prints these errors whenever we cancel a migration. We hide them, because they wrongly blame the destination.
const MISLEADING_ERRORS: [&str; 2] = ["Target reports startup failure", "due to problems at target"];

/// A program, and its name in messages.
#[derive(Debug, Clone)]
pub struct Program {
    path: OsString,
    /// Arguments that come before those of each call.
    leading: Vec<OsString>,
    label: &'static str,
    /// Environment variables that are set for the program.
    variables: Vec<(&'static str, OsString)>,
}

impl Program {
    /// The program that `$variable` names, else `name` from the PATH.
    #[must_use]
    pub fn from_env(variable: &str, name: &'static str) -> Self {
        Self { path: std::env::var_os(variable).unwrap_or_else(|| name.into()), ..Self::named(name) }
    }

    /// The program `name` from the PATH.
    #[must_use]
    pub fn named(name: &'static str) -> Self {
        Self { path: name.into(), leading: Vec::new(), label: name, variables: Vec::new() }
    }

    /// The same program, started by a `runner` that takes `options` and a command, as env(1) does.
    #[must_use]
    pub fn run_by(&self, runner: &Self, options: &[&str]) -> Self {
        let leading = options.iter().map(OsString::from).chain([self.path.clone()]).chain(self.leading.clone());
        Self { path: runner.path.clone(), leading: leading.collect(), ..self.clone() }
    }

    /// The same program, with this variable in its environment.
    #[must_use]
    pub fn with_variable(mut self, name: &'static str, value: impl Into<OsString>) -> Self {
        self.variables.push((name, value.into()));
        self
    }

    #[must_use]
    pub fn command(&self, arguments: &[&str]) -> Command {
        let mut command = Command::new(&self.path);
        command.args(&self.leading).args(arguments).envs(self.variables.iter().cloned());
        command
    }

    /// Runs the program to its end and returns its stdout. `stop` becomes readable to end it early.
    ///
    /// # Errors
    /// The program cannot be started, has failed, or was ended because of `limit` or `stop`.
    pub fn run(&self, arguments: &[&str], limit: Duration, stop: Option<BorrowedFd<'_>>) -> anyhow::Result<Vec<u8>> {
        self.run_with(Stdio::null(), arguments, limit, stop)
    }

    /// As [`Self::run`], for a query that a daemon repeats often: stderr is discarded.
    pub fn ask(&self, arguments: &[&str], limit: Duration) -> anyhow::Result<String> {
        let what = || format!("{} {}", self.label, arguments.first().copied().unwrap_or_default());
        match child::output(self.command(arguments).stderr(Stdio::null()), MAX_ANSWER, limit).with_context(what)? {
            Some((status, output)) if status.success() => Ok(String::from_utf8_lossy(&output).into_owned()),
            Some((status, _)) => Err(anyhow!("{}: {status}", what())),
            None => Err(anyhow!("{}: {}", what(), CalledOff::TimedOut(limit))),
        }
    }

    /// As [`Self::run`], with this standard input.
    pub fn run_with(
        &self,
        input: Stdio,
        arguments: &[&str],
        limit: Duration,
        stop: Option<BorrowedFd<'_>>,
    ) -> anyhow::Result<Vec<u8>> {
        let what = || format!("{} {}", self.label, arguments.first().copied().unwrap_or_default());
        let mut command = self.command(arguments);
        command.stdin(input).stdout(Stdio::piped()).stderr(Stdio::piped());
        let mut running = Process::start(command, self.label).with_context(what)?;
        let output = running.group.leader.stdout.take().map(collect);
        let status = running.finish(limit, stop).with_context(what)?;
        let output = match output.map(|output| output.recv_timeout(OUTPUT_TIMEOUT)) {
            Some(Ok(result)) => result.with_context(what)?,
            Some(Err(_)) if status.success() => bail!("{}: has exited, but its output never ended", what()),
            _ => Vec::new(),
        };
        if status.success() { Ok(output) } else { Err(anyhow!("{}: {status}", what())) }
    }
}

/// Why a program had to be ended before it was done.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum CalledOff {
    /// Somebody has interrupted `xen-domctl`.
    #[error("interrupted")]
    Interrupted,
    #[error("not done after {} s", .0.as_secs())]
    TimedOut(Duration),
}

/// A started program, such as xl. The program keeps running when this value is dropped.
#[derive(Debug)]
pub struct Process {
    /// The program has a process group of its own, so that Ctrl-C on the terminal reaches only `xen-domctl`.
    pub group: Group,
    /// Gets a message when the program's stderr has been logged to its end.
    relayed: Option<Receiver<()>>,
}

impl Process {
    /// Starts the program. Its stderr, if piped, is repeated under `label`.
    ///
    /// # Errors
    /// The program is not there or cannot be run.
    pub fn start(mut command: Command, label: &'static str) -> anyhow::Result<Self> {
        let program = command.get_program().to_string_lossy().into_owned();
        let mut group = Group::start(&mut command).with_context(|| program)?;
        let relayed = group.leader.stderr.take().map(|stderr| relay(stderr, label));
        Ok(Self { group, relayed })
    }

    /// Waits until the program has ended by itself.
    ///
    /// # Errors
    /// The kernel refuses to wait for it.
    pub fn wait(&mut self) -> io::Result<ExitStatus> {
        let status = self.group.leader.wait()?;
        if let Some(relayed) = self.relayed.take() {
            let _ = relayed.recv_timeout(OUTPUT_TIMEOUT);
        }
        Ok(status)
    }

    /// Waits until the program has ended. Ends it after `limit`, or when `stop` is readable.
    ///
    /// # Errors
    /// The program had to be ended.
    pub fn finish(&mut self, limit: Duration, stop: Option<BorrowedFd<'_>>) -> anyhow::Result<ExitStatus> {
        let refusal = match self.watch(stop, Some(Instant::now() + limit))? {
            Woken::Ended => return Ok(self.wait()?),
            Woken::Ready => CalledOff::Interrupted,
            Woken::TimedOut => CalledOff::TimedOut(limit),
        };
        self.end()?;
        Err(refusal.into())
    }

    /// Waits until the program exits. Once `hurry` is readable, the program is ended after at most `grace`.
    ///
    /// # Errors
    /// The program had to be ended.
    pub fn wait_unless(&mut self, hurry: BorrowedFd<'_>, grace: Duration) -> anyhow::Result<ExitStatus> {
        match self.watch(Some(hurry), None)? {
            Woken::Ended => Ok(self.wait()?),
            Woken::Ready | Woken::TimedOut => self.finish(grace, None),
        }
    }

    /// Ends its process group: SIGTERM first, SIGKILL after [`KILL_DELAY`].
    ///
    /// # Errors
    /// The kernel refuses to wait for it.
    pub fn end(&mut self) -> anyhow::Result<ExitStatus> {
        self.group.terminate(KILL_DELAY)?;
        Ok(self.wait()?)
    }

    fn watch(&self, stop: Option<BorrowedFd<'_>>, until: Option<Instant>) -> io::Result<Woken> {
        self.group.wait_until(stop.map(|stop| PollFd::new(stop, PollFlags::POLLIN)), until)
    }
}

/// Reads `stdout` to its end in a thread.
fn collect(stdout: impl Read + Send + 'static) -> Receiver<io::Result<Vec<u8>>> {
    let (sender, receiver) = mpsc::channel();
    thread::spawn(move || {
        let mut bytes = Vec::new();
        let result = stdout.take(MAX_OUTPUT).read_to_end(&mut bytes);
        // The receiver is gone if the program was ended early.
        let _ = sender.send(result.map(|_| bytes));
    });
    receiver
}

/// Whether the same warning was logged in the last minute. Otherwise a missing disk is logged at each run of vg-tool.
fn is_repeated(text: &str) -> bool {
    static RECENT: Mutex<Vec<(String, Instant)>> = Mutex::new(Vec::new());
    let mut recent = RECENT.lock().unwrap_or_else(PoisonError::into_inner);
    recent.retain(|(_, at)| at.elapsed() < REPEAT_WINDOW);
    let is_known = recent.iter().any(|(known, _)| known == text);
    if !is_known && text.starts_with("  WARNING: ") && recent.len() < 64 {
        recent.push((text.to_owned(), Instant::now()));
    }
    is_known
}

/// Logs `stderr` line by line in a thread. The result gets a message at its end.
fn relay(stderr: impl Read + Send + 'static, label: &'static str) -> Receiver<()> {
    let (sender, receiver) = mpsc::channel();
    thread::spawn(move || {
        each_line(stderr, |line| {
            // libxl overwrites its progress line with carriage returns; only the last text counts.
            let text = line.rsplit('\r').next().unwrap_or_default();
            let is_hidden = text.is_empty() || MISLEADING_ERRORS.iter().any(|echo| text.contains(echo));
            if !is_hidden && !is_repeated(text) {
                log(format_args!("{label}: {text}"));
            }
        });
        let _ = sender.send(());
    });
    receiver
}

#[cfg(test)]
mod tests {
    use std::os::fd::AsFd;

    use super::*;

    fn sh() -> Program {
        Program::named("sh")
    }

    const LONG: Duration = Duration::from_secs(30);

    #[test]
    fn output_and_failure_come_back() {
        assert_eq!(sh().run(&["-c", "echo yes"], LONG, None).unwrap(), b"yes\n");
        let error = sh().run(&["-c", "exit 3"], LONG, None).unwrap_err();
        assert_eq!(format!("{error:#}"), "sh -c: exit status: 3");
    }

    #[test]
    fn a_program_that_takes_too_long_is_ended() {
        let started = Instant::now();
        let error = sh().run(&["-c", "exec sleep 60"], Duration::from_millis(50), None).unwrap_err();
        assert_eq!(format!("{error:#}"), "sh -c: not done after 0 s");
        assert!(started.elapsed() < LONG);
    }

    #[test]
    fn a_readable_descriptor_calls_it_off() {
        let (reader, writer) = io::pipe().unwrap();
        drop(writer);
        let error = sh().run(&["-c", "exec sleep 60"], LONG, Some(reader.as_fd())).unwrap_err();
        assert_eq!(format!("{error:#}"), "sh -c: interrupted");
    }

    #[test]
    fn a_missing_program_is_named() {
        let missing = Program { path: "/nonexistent/xl".into(), ..Program::named("xl") };
        let error = missing.run(&["list"], LONG, None).unwrap_err();
        assert_eq!(format!("{error:#}"), "xl list: /nonexistent/xl: No such file or directory (os error 2)");
    }

    #[test]
    fn a_daemon_left_behind_does_not_hold_us_up() {
        let started = Instant::now();
        // The daemon keeps only stderr open, as xl's does until it has opened its log.
        sh().run(&["-c", "sleep 20 >/dev/null & exit 0"], LONG, None).unwrap();
        assert!(started.elapsed() < Duration::from_secs(15));
    }
}
