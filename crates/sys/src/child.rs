//! Runs a program with a timeout and a limit on its output, and kills it together with all processes that it started.
//! This is for programs that may hang and must leave no process behind, such as fence agents. A program that must
//! outlive its caller, as xl must, uses [`Group`] alone.

use std::collections::VecDeque;
use std::fs;
use std::io::{self, Write};
use std::os::fd::{AsFd, OwnedFd};
use std::process::{ChildStdin, Command, ExitStatus, Stdio, id};
use std::sync::atomic::{AtomicU64, Ordering};
use std::thread;
use std::time::{Duration, Instant};

use nix::fcntl::{FcntlArg, OFlag, fcntl};
use nix::poll::{PollFd, PollFlags};
use nix::sys::signal::Signal;

use crate::group::{Group, Woken};
use crate::proc::{die_with_parent, environment, kill_process, open_process, schedule_ordinarily};

/// How many bytes are kept from the end of each output stream. A program usually prints its error message last.
const TAIL: usize = 4 << 10;
/// The length limit for the result of `last_line`, in characters.
const MAX_LINE: usize = 200;
/// How many bytes of each stream are read after the process has ended. It is limited, because a process
/// that the program started may go on writing.
const MAX_BYTES_AFTER_EXIT: usize = 1 << 20;
/// How long to wait for a killed process. If it has not exited by then, a background thread reaps it, so that the
/// caller does not block.
const REAP_TIMEOUT: Duration = Duration::from_secs(1);
/// This variable is in the environment of everything that the program starts. It shows which processes belong to the
/// program, even if they have left its process group.
const MARK: &str = "NINES_CALL";

/// A pipe to the program, and what is still to be written to it.
type Input = (ChildStdin, Vec<u8>);

/// Runs the command, and returns its exit status and the first `most` bytes of its standard output. `None`: the command
/// was still running after `limit`, and was killed.
///
/// # Errors
/// The command cannot be started, or waiting for it fails.
pub fn output(command: &mut Command, most: usize, limit: Duration) -> io::Result<Option<(ExitStatus, Vec<u8>)>> {
    let mut running = Running::start(command.stdin(Stdio::null()).stdout(Stdio::piped()), Vec::new(), most)?;
    let status = running.wait(Instant::now() + limit)?;
    let Some(status) = status else { return Ok(None) };
    let (output, _is_truncated) = running.into_output();
    Ok(Some((status, output)))
}

/// A running program. Dropping this value kills the program.
#[derive(Debug)]
pub struct Running {
    /// `None` after the process was reaped.
    group: Option<Group>,
    /// The value of [`MARK`] for this program.
    mark: String,
    /// `None` once all input is written, or if standard input is not a pipe.
    input: Option<Input>,
    /// Standard output and standard error.
    streams: [Stream; 2],
    /// What the program leaves in the background goes on if the program ends in time.
    pub may_leave_children: bool,
}

impl Running {
    /// Starts the command in a process group of its own. `input` is written to its standard input, if that is a
    /// pipe. Of its standard output, `most` bytes are kept.
    ///
    /// # Errors
    /// As fork(2) and execve(2).
    pub fn start(command: &mut Command, input: Vec<u8>, most: usize) -> io::Result<Self> {
        let mark = mark();
        schedule_ordinarily(command.env(MARK, &mark));
        // A child that outlives this process could do harm: a fence agent could switch a node off after its next boot.
        die_with_parent(command, Signal::SIGKILL);
        let mut group = Group::start(command)?;
        let stdin = group.leader.stdin.take();
        let stdout = group.leader.stdout.take();
        let stderr = group.leader.stderr.take();
        let streams = [Stream::new(stdout.map(OwnedFd::from), most), Stream::new(stderr.map(OwnedFd::from), 0)];
        let input = stdin.map(|stdin| (stdin, input));
        let running = Self { group: Some(group), mark, input, streams, may_leave_children: false };
        // If this fails, `running` is dropped, which kills the program.
        running.never_wait_for_pipes()?;
        Ok(running)
    }

    fn never_wait_for_pipes(&self) -> io::Result<()> {
        let input = self.input.iter().map(|(stdin, _)| stdin.as_fd());
        let streams = self.streams.iter().filter_map(|stream| stream.fd.as_ref()).map(AsFd::as_fd);
        for pipe in input.chain(streams) {
            fcntl(pipe, FcntlArg::F_SETFL(OFlag::O_NONBLOCK))?;
        }
        Ok(())
    }

    /// Writes the input and reads the output until the process has ended. At `until` the process is killed,
    /// and the result is `None`.
    ///
    /// # Errors
    /// As poll(2) and wait(2).
    pub fn wait(&mut self, until: Instant) -> io::Result<Option<ExitStatus>> {
        loop {
            // This process may have been held up while the child ended in time. So a last poll follows the deadline.
            let is_late = Instant::now() >= until;
            if self.poll(until)? {
                for stream in &mut self.streams {
                    stream.read(MAX_BYTES_AFTER_EXIT);
                }
                return self.reap().map(Some);
            }
            for stream in &mut self.streams {
                stream.read(64 << 10);
            }
            if is_late {
                self.kill();
                return Ok(None);
            }
            self.write_input();
        }
    }

    /// Waits for the process to end or a pipe to be ready, at most until `until`. Returns whether the process ended.
    fn poll(&self, until: Instant) -> io::Result<bool> {
        let group = self.group.as_ref().ok_or_else(reaped)?;
        let outputs = self.streams.iter().filter_map(|stream| stream.fd.as_ref());
        let readable = outputs.map(|fd| PollFd::new(fd.as_fd(), PollFlags::POLLIN));
        let writable = self.input.iter().map(|(stdin, _)| PollFd::new(stdin.as_fd(), PollFlags::POLLOUT));
        Ok(group.wait_until(readable.chain(writable), Some(until))? == Woken::Ended)
    }

    /// Writes as much of the input as the pipe accepts. The program need not read it.
    fn write_input(&mut self) {
        let Some((stdin, rest)) = &mut self.input else { return };
        match stdin.write(rest) {
            Ok(written) => drop(rest.drain(..written)),
            Err(error) if error.kind() == io::ErrorKind::WouldBlock => {}
            Err(_) => rest.clear(),
        }
        if rest.is_empty() {
            self.input = None;
        }
    }

    /// Kills the processes that the program left in its process group, and then fetches its exit status. The order
    /// matters: once the status is fetched, the kernel may reuse the group's id.
    fn reap(&mut self) -> io::Result<ExitStatus> {
        let mut group = self.group.take().ok_or_else(reaped)?;
        if !self.may_leave_children {
            group.signal(Signal::SIGKILL);
        }
        group.leader.wait()
    }

    /// Kills the program and everything it started.
    fn kill(&mut self) {
        let Some(mut group) = self.group.take() else { return };
        group.signal(Signal::SIGKILL);
        kill_marked(&self.mark);
        if matches!(group.ends_within(REAP_TIMEOUT), Ok(true)) {
            let _ = group.leader.wait();
        } else {
            thread::spawn(move || group.leader.wait());
        }
        for stream in &mut self.streams {
            stream.read(MAX_BYTES_AFTER_EXIT);
        }
    }

    /// The last line that the program wrote to standard error, or else to standard output, made printable.
    #[must_use]
    pub fn last_line(&self) -> String {
        let [output, errors] = &self.streams;
        errors.last_line().or_else(|| output.last_line()).unwrap_or_default()
    }

    /// Returns the kept part of the standard output, and whether the output was truncated.
    #[must_use]
    pub fn into_output(mut self) -> (Vec<u8>, bool) {
        let output = &mut self.streams[0];
        (std::mem::take(&mut output.head), output.length > output.head_limit)
    }
}

impl Drop for Running {
    fn drop(&mut self) {
        self.kill();
    }
}

fn reaped() -> io::Error {
    io::Error::other("it was reaped before")
}

/// A value for the variable `MARK` that is unique on this host: the process id and a counter.
fn mark() -> String {
    static CALLS: AtomicU64 = AtomicU64::new(0);
    format!("{}.{}", id(), CALLS.fetch_add(1, Ordering::Relaxed))
}

/// Kills every process with this mark in its environment. Repeats that until it finds none, because a process
/// may start another one in the meantime.
fn kill_marked(mark: &str) {
    let wanted = format!("{MARK}={mark}");
    let marked = |pid: u32| {
        let environment = environment(pid.cast_signed()).unwrap_or_default();
        environment.split(|byte| *byte == 0).any(|variable| variable == wanted.as_bytes())
    };
    for _ in 0..10 {
        let processes = fs::read_dir("/proc").into_iter().flatten().flatten();
        let mut found = false;
        for pid in processes.filter_map(|entry| entry.file_name().to_str()?.parse::<u32>().ok()) {
            // Open a pidfd before reading the environment, so that the kill cannot hit a new process with this pid.
            if let Ok(process) = open_process(pid)
                && marked(pid)
            {
                found |= kill_process(process.as_fd()).is_ok();
            }
        }
        if !found {
            return;
        }
    }
}

/// The standard output or the standard error of the program.
#[derive(Debug)]
struct Stream {
    /// The read end of the pipe. `None` after end of file, or if the stream is not a pipe.
    fd: Option<OwnedFd>,
    /// The first bytes of the stream, `head_limit` at most.
    head: Vec<u8>,
    head_limit: usize,
    /// The last bytes of the stream, [`TAIL`] at most.
    tail: VecDeque<u8>,
    length: usize,
}

impl Stream {
    fn new(fd: Option<OwnedFd>, head_limit: usize) -> Self {
        Self { fd, head: Vec::new(), head_limit, tail: VecDeque::new(), length: 0 }
    }

    /// Reads from the pipe without blocking, up to about `most` bytes.
    fn read(&mut self, most: usize) {
        let mut buffer = [0; 4096];
        let mut read = 0;
        while read < most
            && let Some(fd) = &self.fd
        {
            match nix::unistd::read(fd, &mut buffer) {
                Ok(0) => self.fd = None,
                Ok(count) => {
                    read += count;
                    self.store(&buffer[..count]);
                }
                Err(nix::errno::Errno::EINTR) => {}
                Err(nix::errno::Errno::EAGAIN) => return,
                Err(_) => self.fd = None,
            }
        }
    }

    fn store(&mut self, bytes: &[u8]) {
        self.length = self.length.saturating_add(bytes.len());
        let room = self.head_limit - self.head.len();
        self.head.extend_from_slice(&bytes[..room.min(bytes.len())]);
        self.tail.extend(bytes);
        self.tail.drain(..self.tail.len().saturating_sub(TAIL));
    }

    fn last_line(&self) -> Option<String> {
        let (front, back) = self.tail.as_slices();
        let bytes = [front, back].concat();
        let text = String::from_utf8_lossy(&bytes);
        let line = text.lines().map(str::trim).rfind(|line| !line.is_empty())?;
        let printable = line.chars().map(|c| if c.is_control() { ' ' } else { c });
        Some(printable.take(MAX_LINE).collect())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const LONG: Duration = Duration::from_secs(60);

    fn run(script: &str, limit: Duration) -> Option<(Option<i32>, String)> {
        let ended = output(Command::new("sh").args(["-c", script]), 10, limit).unwrap();
        ended.map(|(status, text)| (status.code(), String::from_utf8(text).unwrap()))
    }

    #[test]
    fn a_program_that_writes_too_much_ends_by_itself_and_its_first_bytes_are_kept() {
        assert_eq!(run("seq 100000; exit 1", LONG), Some((Some(1), "1\n2\n3\n4\n5\n".into())));
    }

    #[test]
    fn a_program_that_closes_its_output_and_goes_on_is_killed_in_time() {
        let started = Instant::now();
        assert_eq!(run("exec >&-; sleep 60", Duration::from_millis(50)), None);
        assert!(started.elapsed() < LONG);
    }

    #[test]
    fn what_a_program_leaves_in_the_background_is_not_waited_for() {
        let started = Instant::now();
        assert_eq!(run("sleep 60 & echo yes", LONG), Some((Some(0), "yes\n".into())));
        assert!(started.elapsed() < LONG);
    }
}
