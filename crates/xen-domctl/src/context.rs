//! What every command needs: the cluster, xl, vg-tool and the signals.

use std::os::fd::AsFd;
use std::path::PathBuf;

use nix::poll::{PollFd, PollFlags, PollTimeout, poll};
use nix::sys::signalfd::SignalFd;
use xen_host::notes::RunDir;
use xen_host::xl::Xl;

use crate::cluster::Cluster;
use crate::volume::VgTool;
use crate::whereabouts;

pub struct Context {
    pub socket: Option<PathBuf>,
    pub xl: Xl,
    pub vg_tool: VgTool,
    /// Readable when a signal asks this program to end.
    pub signals: SignalFd,
    /// Whether this start or migration was ordered by xen-keeper and not by a person.
    pub kept: bool,
    /// Whether the command's changes outlast the running domain, as those of `set` and `grow` do.
    pub is_lasting: bool,
}

impl Context {
    /// Says, for a message, where the domain is now and whether it runs.
    pub fn seen(&self, run: &RunDir, name: &str) -> String {
        whereabouts::now(&self.xl, self.socket.as_deref(), run, name)
    }

    /// Whether a signal has asked this program to end.
    pub fn is_interrupted(&self) -> bool {
        poll(&mut [PollFd::new(self.signals.as_fd(), PollFlags::POLLIN)], PollTimeout::ZERO) == Ok(1)
    }

    pub fn cluster(&self) -> Result<Cluster, nines_proto::ctl::ClientError> {
        Cluster::connect(self.socket.clone())
    }
}
