//! Asks the user for confirmation before a command takes a guest's data or settings away. `--yes` skips the question.

use std::io::{IsTerminal, Write, stderr, stdin};
use std::os::fd::AsFd;

use anyhow::{Context as _, ensure};
use nines_cli::{No, clean, log};
use nix::poll::{PollFd, PollFlags, PollTimeout, poll};

use crate::context::Context;

/// What a command is about to take away from a domain.
pub struct Loss<'a> {
    pub domain: &'a str,
    /// The beginning of a sentence that `items` complete, such as "this erases".
    pub action: &'a str,
    pub items: &'a [String],
}

impl Loss<'_> {
    /// For a loss that is the very purpose of the command. A script that has this command means it, so it is not asked.
    pub fn confirm_intended(&self, context: &Context) -> anyhow::Result<()> {
        if self.items.is_empty() {
            return Ok(());
        }
        self.tell();
        if context.is_confirmed || !is_interactive() { Ok(()) } else { self.ask(context) }
    }

    /// For a loss that the command line does not show. Without a terminal, the command is refused with this `advice`.
    pub fn confirm_incidental(&self, context: &Context, advice: &str) -> anyhow::Result<()> {
        if self.items.is_empty() {
            return Ok(());
        }
        self.tell();
        if context.is_confirmed {
            return Ok(());
        }
        let domain = self.domain;
        ensure!(is_interactive(), No(format!("{domain}: not changed: add --yes to confirm that{advice}")));
        self.ask(context)
    }

    fn tell(&self) {
        log(format_args!("{}: {} {}", self.domain, self.action, clean(&self.items.join("; "))));
    }

    fn ask(&self, context: &Context) -> anyhow::Result<()> {
        write!(stderr(), "Go on with {}? [y/N] ", self.domain)?;
        // The signals are blocked, so Ctrl-C would not end a read.
        let input = stdin();
        let mut events = [input.as_fd(), context.signals.as_fd()].map(|fd| PollFd::new(fd, PollFlags::POLLIN));
        poll(&mut events, PollTimeout::NONE).context("standard input")?;
        let mut answer = String::new();
        if !context.is_interrupted() {
            input.read_line(&mut answer).context("standard input")?;
        }
        let is_yes = matches!(answer.trim().to_ascii_lowercase().as_str(), "y" | "yes");
        ensure!(is_yes, No(format!("{}: not confirmed, so nothing is changed", self.domain)));
        Ok(())
    }
}

/// Whether somebody would see a question, and could answer it.
fn is_interactive() -> bool {
    stdin().is_terminal() && stderr().is_terminal()
}
