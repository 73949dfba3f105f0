//! Gets the terminal back from restic. It lends the terminal to its ssh or rclone, which may ask questions, and then takes it
//! for its own process group (restic, `StartForeground`). That is not ours, so Ctrl-C and a pager would be cut off for good.

use std::fs::File;

use nix::sys::signal::{SigSet, SigmaskHow, Signal, killpg};
use nix::unistd::{Pid, tcgetpgrp, tcsetpgrp};

/// This process's terminal, and the process group that had it before restic started.
#[derive(Debug)]
pub(crate) struct Terminal(File, Pid);

impl Terminal {
    pub fn find() -> Option<Self> {
        let file = File::open("/dev/tty").ok()?;
        tcgetpgrp(&file).ok().map(|owner| Self(file, owner))
    }

    /// Returns the terminal to its former owner, if it now belongs to the process group `restic` or to a group that has ended.
    pub fn take_from(&self, restic: u32) {
        let is_lost = |group: Pid| group.as_raw() == restic.cast_signed() || killpg(group, None).is_err();
        if tcgetpgrp(&self.0).is_ok_and(is_lost)
            // A process in the background would be stopped for this.
            && let Ok(former) = SigSet::from(Signal::SIGTTOU).thread_swap_mask(SigmaskHow::SIG_BLOCK)
        {
            let _ = (tcsetpgrp(&self.0, self.1), former.thread_set_mask());
        }
    }
}
