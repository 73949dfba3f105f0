//! Runs the `xl migrate-receive` that holds a twin's memory. To xl, the checkpoints look like one migration that has
//! not ended. At a failover this file ends the stream, and tells xl to start the domain.

use std::io::{Read, Write};
use std::os::fd::AsFd;
use std::process::{ChildStdin, ChildStdout, Stdio};
use std::time::Duration;

use anyhow::{Context, ensure};
use nix::fcntl::{FcntlArg, fcntl};
use nix::poll::{PollFd, PollFlags, PollTimeout, poll};
use xen_host::handshake::{self, BANNER, GO, READY};
use xen_host::program::Process;
use xen_host::xl::Xl;

use super::hotplug::Hotplug;

/// The records with which libxc's and libxl's streams end.
const END_RECORDS: [u8; 16] = [0; 16];
/// How long xl may take to destroy the twin.
const EXIT_TIMEOUT: Duration = Duration::from_secs(60);

/// The running xl. Until [`Self::unpause`], xl destroys the twin at the end of its input, and so also if this program
/// is killed.
#[derive(Debug)]
pub struct Receiver {
    process: Process,
    input: ChildStdin,
    output: ChildStdout,
}

impl Receiver {
    pub fn start(name: &str, hotplug: &Hotplug) -> anyhow::Result<Self> {
        let mut command = xen_host::scope::around(&Xl::from_env().program, name).command(&["migrate-receive"]);
        hotplug.apply_to(&mut command);
        command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped());
        let mut process = Process::start(command, "xl")?;
        let input = process.group.leader.stdin.take().context("xl")?;
        let output = process.group.leader.stdout.take().context("xl")?;
        // If the pipe keeps its usual size, the copy is only slower.
        let _ = fcntl(&input, FcntlArg::F_SETPIPE_SZ(1 << 20));
        Ok(Self { process, input, output })
    }

    pub fn write(&mut self, bytes: &[u8]) -> anyhow::Result<()> {
        // The helper of a killed xl goes on reading, but could never start the twin.
        let end = PollFd::new(self.process.group.as_fd(), PollFlags::POLLIN);
        let has_ended = poll(&mut [end], PollTimeout::ZERO)? != 0;
        ensure!(!has_ended, "xl migrate-receive has ended");
        self.input.write_all(bytes).context("cannot pass a checkpoint to xl migrate-receive")
    }

    /// Ends the stream with the `state` of the CPUs. Only now xl gives the twin its disks and NICs.
    pub fn build(&mut self, state: &[u8]) -> anyhow::Result<()> {
        self.write(&[state, &END_RECORDS].concat())?;
        self.expect(&[BANNER, READY].concat())
    }

    pub fn unpause(&mut self) -> anyhow::Result<()> {
        self.write(GO)?;
        self.expect(&handshake::success())
    }

    /// Reads xl's next output, and fails unless it is `message`.
    fn expect(&mut self, message: &[u8]) -> anyhow::Result<()> {
        let mut read = vec![0; message.len()];
        let result = self.output.read_exact(&mut read);
        ensure!(result.is_ok() && read == message, "xl migrate-receive has failed");
        Ok(())
    }

    pub fn close(mut self) -> anyhow::Result<()> {
        drop(self.input);
        self.process.finish(EXIT_TIMEOUT, None).map(drop)
    }
}
