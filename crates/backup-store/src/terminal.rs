//! Gives the terminal back to this program after restic has taken it.
//!
//! restic makes its ssh or rclone the terminal's foreground process group, because they may ask questions. Afterwards
//! it puts its own group in the foreground (`StartForeground` in restic). That is not this program's group, so Ctrl-C
//! and a pager would stop working.

use std::fs::File;

use nix::sys::signal::{SigSet, SigmaskHow, Signal, killpg};
use nix::unistd::{Pid, tcgetpgrp, tcsetpgrp};

/// This process's terminal.
#[derive(Debug)]
pub(crate) struct Terminal {
    file: File,
    /// The process group that had it before restic started.
    owner: Pid,
}

impl Terminal {
    pub fn find() -> Option<Self> {
        let file = File::open("/dev/tty").ok()?;
        let owner = tcgetpgrp(&file).ok()?;
        Some(Self { file, owner })
    }

    /// Returns the terminal to its former owner, if it now belongs to the process group `restic` or to a group that has ended.
    pub fn take_from(&self, restic: u32) {
        let is_lost = |group: Pid| group.as_raw() == restic.cast_signed() || killpg(group, None).is_err();
        if !tcgetpgrp(&self.file).is_ok_and(is_lost) {
            return;
        }
        // A process in the background would get SIGTTOU for this, and be stopped.
        let Ok(former_mask) = SigSet::from(Signal::SIGTTOU).thread_swap_mask(SigmaskHow::SIG_BLOCK) else { return };
        let _ = tcsetpgrp(&self.file, self.owner);
        let _ = former_mask.thread_set_mask();
    }
}
