//! Finds out what a SIGHUP means: the terminal is gone, or somebody asks for a reload. It is for a daemon that
//! receives the signal through [`signal_fd`](super::signal_fd).

use std::fs;

use nix::sys::signalfd::siginfo;
use nix::unistd::{getppid, getsid};

use super::Process;

/// The terminal that this process was started from.
#[derive(Debug, Clone)]
pub struct Terminal {
    /// The session's leader and the parent process. One of them may be a shell, which sends SIGHUP to its jobs when
    /// the terminal is gone.
    shells: [i32; 2],
    /// The process had a controlling terminal when it started.
    had_terminal: bool,
    /// The process was started with nohup(1), so it goes on without its terminal.
    ignored: bool,
}

/// What a SIGHUP means.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Hangup {
    /// Somebody asks for a reload.
    Reload,
    /// Either a request to reload, or the shell is exiting. If it exits, [`Terminal::is_gone`] soon becomes true.
    ReloadOrShellExit,
    /// The terminal is gone.
    Gone,
}

impl Terminal {
    /// Records the terminal. Call it at the start, because parent and terminal can change later.
    #[must_use]
    pub fn at_start() -> Self {
        let leader = getsid(None).map_or(0, nix::unistd::Pid::as_raw);
        Self { shells: [leader, getppid().as_raw()], had_terminal: has_terminal(), ignored: ignores_hangups() }
    }

    /// Whether the terminal is gone, and the process should end with it.
    #[must_use]
    pub fn is_gone(&self) -> bool {
        self.had_terminal && !self.ignored && !has_terminal()
    }

    /// What this SIGHUP means. The kernel itself sends SIGHUP only when a terminal is gone. It first detaches the
    /// terminal from all processes of the session. Then it signals the shell, and the shell signals its jobs.
    #[must_use]
    pub fn classify(&self, signal: &siginfo) -> Hangup {
        let by_kernel = signal.ssi_code == libc::SI_KERNEL;
        // The sender's pid is 0 if it is in another pid namespace. That must not match a 0 in `shells`.
        let by_shell = signal.ssi_pid != 0 && self.shells.map(i32::cast_unsigned).contains(&signal.ssi_pid);
        match (by_kernel, by_shell) {
            _ if self.ignored => Hangup::Reload,
            (true, _) => Hangup::Gone,
            (false, true) if self.is_gone() => Hangup::Gone,
            (false, true) if self.had_terminal => Hangup::ReloadOrShellExit,
            _ => Hangup::Reload,
        }
    }
}

/// Whether this process has a controlling terminal. True if /proc cannot be read, so that the process keeps running.
fn has_terminal() -> bool {
    Process::this().is_none_or(|process| process.terminal != 0)
}

/// Whether this process was started with SIGHUP ignored, as by nohup(1). [`signal_fd`](super::signal_fd) receives the
/// signal nevertheless, because the kernel does not drop an ignored signal while it is blocked.
#[must_use]
pub fn ignores_hangups() -> bool {
    let status = fs::read_to_string("/proc/self/status").unwrap_or_default();
    let mask = status.lines().find_map(|line| line.strip_prefix("SigIgn:"));
    mask.and_then(|mask| u64::from_str_radix(mask.trim(), 16).ok()).is_some_and(|mask| mask & 1 != 0)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn sent(code: i32, pid: u32) -> siginfo {
        // SAFETY: a signalfd_siginfo is integers, for which zero is a value.
        let mut signal: siginfo = unsafe { std::mem::zeroed() };
        signal.ssi_code = code;
        signal.ssi_pid = pid;
        signal
    }

    #[test]
    fn only_a_sighup_of_the_kernel_or_the_shell_means_that_the_terminal_is_gone() {
        let started = |had_terminal, ignored| Terminal { shells: [70, 71], had_terminal, ignored };
        let user = libc::SI_USER;
        assert_eq!(started(true, false).classify(&sent(libc::SI_KERNEL, 0)), Hangup::Gone);
        assert_eq!(started(true, false).classify(&sent(user, 72)), Hangup::Reload);
        assert_eq!(started(true, false).classify(&sent(user, 0)), Hangup::Reload);
        // 71 is init(8) here, the parent of a daemon.
        assert_eq!(started(false, false).classify(&sent(user, 71)), Hangup::Reload);
        assert_eq!(started(true, true).classify(&sent(libc::SI_KERNEL, 0)), Hangup::Reload);
        // The result depends on whether the test itself has a terminal.
        let wanted = if has_terminal() { Hangup::ReloadOrShellExit } else { Hangup::Gone };
        assert_eq!(started(true, false).classify(&sent(user, 70)), wanted);
    }
}
