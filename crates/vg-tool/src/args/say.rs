//! Prints lines for people and for scripts, indented by two spaces as LVM2 does.

use std::fmt::Display;
use std::io::{self, IsTerminal, Write};
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::sync::mpsc;
use std::thread;
use std::time::Duration;

/// Whether a question of this command has got no answer in time. All later questions then count as answered with no.
static HAS_TIMED_OUT: AtomicBool = AtomicBool::new(false);

/// How much a command prints.
#[derive(Debug, Clone, Copy, Default)]
pub struct Say {
    /// How often `-v` was given.
    pub verbose: usize,
    /// Whether `-q` was given. Then results are not printed.
    pub quiet: bool,
}

impl Say {
    /// Prints a result on stdout.
    pub fn result(self, line: impl Display) {
        if !self.quiet {
            // Ignore the result: the write fails if the reader has closed the pipe, which is not an error.
            let _ = writeln!(io::stdout().lock(), "  {line}");
        }
    }

    /// Prints what the command does, on stderr and only with `-v`.
    pub fn detail(self, line: impl Display) {
        if self.verbose > 0 {
            error(line);
        }
    }

    pub fn warning(self, line: impl Display) {
        error(format_args!("WARNING: {line}"));
    }
}

/// A suggestion for a mistyped name. It is only for a user at a terminal; scripts get LVM2's exact message.
pub fn hint<'a>(prefix: &str, name: &str, known: impl IntoIterator<Item = &'a str>) -> String {
    if io::stderr().is_terminal() { nines_cli::did_you_mean(prefix, name, known) } else { String::new() }
}

/// Prints an error on stderr. Control characters, which may come from a disk, are escaped.
pub fn error(lines: impl Display) {
    let mut out = String::new();
    for line in lines.to_string().lines() {
        out.push_str("  ");
        for c in line.chars() {
            if c.is_control() && c != '\t' { out.extend(c.escape_default()) } else { out.push(c) }
        }
        out.push('\n');
    }
    let _ = io::stderr().lock().write_all(out.as_bytes());
}

/// Asks a yes-or-no question on stderr, and reads the answer from stdin. End of input counts as no.
#[must_use]
pub fn ask(question: impl Display) -> bool {
    if !is_stdin_free() {
        return false;
    }
    eprint!("{question} [y/n]: ");
    read_answer()
}

/// As [`ask`], for a command that must not keep its locks for long. No answer within `limit` counts as no.
#[must_use]
pub fn ask_within(question: impl Display, limit: Duration) -> bool {
    if !is_stdin_free() {
        return false;
    }
    eprint!("{question} [y/n]: ");
    let (sender, answer) = mpsc::channel();
    let reader = thread::spawn(move || sender.send(read_answer()));
    let Ok(is_yes) = answer.recv_timeout(limit) else {
        eprintln!("[n]");
        error(format_args!("No answer in {} seconds, and other hosts may need the group's lock.", limit.as_secs()));
        HAS_TIMED_OUT.store(true, Relaxed);
        return false;
    };
    // The thread must have ended before the command blocks signals, or it would still get them.
    let _ = reader.join();
    is_yes
}

/// After a question has timed out, its thread still waits at stdin, and would take the answer to the next one.
fn is_stdin_free() -> bool {
    !HAS_TIMED_OUT.load(Relaxed)
}

fn read_answer() -> bool {
    let mut answer = String::new();
    let read = io::stdin().read_line(&mut answer);
    if read.is_err() || answer.is_empty() {
        eprintln!("[n]");
        return false;
    }
    // Do not accept any word that begins with y: in a shell loop, stdin may be a list of volume names.
    matches!(answer.trim().to_ascii_lowercase().as_str(), "y" | "ye" | "yes")
}
