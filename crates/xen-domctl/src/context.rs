//! The [`Context`] that is passed to every command. It gives access to the cluster, to the programs xl and vg-tool, and
//! to the signals, and it carries the options that several commands share.

use std::os::fd::AsFd;
use std::path::PathBuf;
use std::time::Duration;

use anyhow::Context as _;
use nines_cli::log;
use nines_sys::proc::hangup::ignores_hangups;
use nix::poll::{PollFd, PollFlags, PollTimeout, poll};
use nix::sys::signal::Signal;
use nix::sys::signalfd::SignalFd;
use xen_host::arrivals::{self, ONE_AT_A_TIME};
use xen_host::memory::Memory;
use xen_host::notes::RunDir;
use xen_host::xl::Xl;

use crate::cluster::Cluster;
use crate::volume::VgTool;
use crate::whereabouts;

const POLL_INTERVAL: Duration = Duration::from_secs(1);

/// The tools and the common options of the running command.
pub struct Context {
    /// The control socket of cluster-join. `None`: the default path.
    pub socket: Option<PathBuf>,
    pub xl: Xl,
    pub vg_tool: VgTool,
    /// Readable when a signal asks this program to end.
    pub signals: SignalFd,
    /// Whether this start or migration was ordered by xen-keeper and not by a person.
    pub is_for_keeper: bool,
    /// Whether the command's changes outlast the running domain, as those of `set` and `grow` do.
    pub is_lasting: bool,
    /// `--yes` has answered the question of [`crate::question`].
    pub is_confirmed: bool,
    /// `--best-effort` lets a domain that is not enrolled take the memory for a failover.
    pub is_best_effort: bool,
}

impl Context {
    /// The context of a command that a person has typed. The signals `stoppable` are blocked, and arrive at
    /// [`Self::signals`] instead.
    pub fn new(socket: Option<PathBuf>, stoppable: &[Signal]) -> anyhow::Result<Self> {
        let signals = nines_sys::proc::signal_fd(stoppable)?;
        Ok(Self {
            socket,
            xl: Xl::from_env(),
            vg_tool: VgTool::from_env(),
            signals,
            is_for_keeper: false,
            is_lasting: false,
            is_confirmed: false,
            is_best_effort: false,
        })
    }

    /// Says, for a message, where the domain is now and whether it runs.
    pub fn describe_state(&self, run: &RunDir, name: &str) -> String {
        whereabouts::describe(&self.xl, self.socket.as_deref(), run, name)
    }

    /// Whether a signal has asked this program to end.
    pub fn is_interrupted(&self) -> bool {
        poll(&mut [PollFd::new(self.signals.as_fd(), PollFlags::POLLIN)], PollTimeout::ZERO) == Ok(1)
    }

    /// Refuses to give the domain `name` `memory` more MiB if they are reserved for a domain that migrates to this
    /// host. Where xl would wait for that migration, a person's command waits too, and a keeper's is refused.
    pub fn check_room(&self, run: &RunDir, name: &str, memory: u64) -> anyhow::Result<()> {
        if !self.is_for_keeper
            && let Some(arrival) = arrivals::under_way(run)?.first()
            && Memory::of_host()?.balloons
        {
            log(format_args!("{name}: waiting until {} has arrived; {ONE_AT_A_TIME}", arrival.domain));
            while !self.is_interrupted() && !arrivals::under_way(run)?.is_empty() {
                std::thread::sleep(POLL_INTERVAL);
            }
        }
        arrivals::check_room(run, memory).with_context(|| name.to_owned())
    }

    pub fn cluster(&self) -> Result<Cluster, nines_proto::ctl::ClientError> {
        Cluster::connect(self.socket.clone())
    }
}

/// The signals that ask a command to end. Under nohup(1) a command has to outlive its terminal. Then SIGHUP is left out,
/// because a signalfd would report it although it is ignored.
pub fn ending_signals() -> &'static [Signal] {
    if ignores_hangups() {
        &[Signal::SIGTERM, Signal::SIGINT]
    } else {
        &[Signal::SIGTERM, Signal::SIGINT, Signal::SIGHUP]
    }
}
