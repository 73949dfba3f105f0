//! Runs a command that was typed on another host, as a child of `xen-domctl receive`.

use std::ffi::OsString;
use std::fs::File;
use std::io::{self, Read, Write};
use std::os::fd::{AsFd, BorrowedFd, OwnedFd};
use std::os::unix::process::ExitStatusExt;
use std::path::Path;
use std::process::{self, Child, Stdio};

use anyhow::{Context as _, anyhow, bail};
use clap::Parser;
use nines_cli::{clean, log};
use nines_proto::session::Session;
use nines_sys::poll::poll_until;
use nines_sys::proc::{in_new_session, open_process, unblock_signals};
use nix::fcntl::{FcntlArg, OFlag, fcntl};
use nix::poll::{PollFd, PollFlags};
use nix::pty::{grantpt, posix_openpt, ptsname_r, unlockpt};
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;

use crate::args::{self, Args, Command};
use crate::migrate::link;
use crate::migrate::message::Hello;
use crate::remote::message::{MAX_MESSAGE, Order, PIECE, ToClient, ToServer};

/// What a command inherits from the daemon.
pub struct Server<'a> {
    pub socket: Option<&'a Path>,
    /// The daemon's options `--conf` and `--key`.
    pub files: &'a args::Session,
    /// Readable when the daemon is ending.
    pub stopped: BorrowedFd<'a>,
}

impl Server<'_> {
    /// Reads the order, runs its command, and relays its input and output. `has_room` is false if too many commands run.
    ///
    /// # Errors
    /// The order was refused, or the connection broke.
    pub fn serve(&self, mut session: Session, hello: &Hello, has_room: bool) -> anyhow::Result<()> {
        let first = session.receiver.receive(MAX_MESSAGE)?.unwrap_or_default();
        let ToServer::Order(order) = ToServer::decode(&first).map_err(anyhow::Error::msg)? else {
            bail!("protocol error: the session does not begin with a command");
        };
        link::established(session.sender.stream())?;

        let started =
            if has_room { self.start(&order, hello) } else { Err(anyhow!("too many commands at once: try again")) };
        let mut job = match started {
            Ok(job) => job,
            Err(error) => {
                let message = format!("xen-domctl: {}: its host refuses the command: {error:#}\n", hello.domain);
                for message in [ToClient::Stderr(message.into_bytes()), ToClient::Exit(2)] {
                    let _ = session.sender.send(&message.encode());
                }
                return Err(error);
            }
        };

        let relayed = job.relay(&mut session, self.stopped);
        if relayed.is_err() {
            // As when a terminal is closed: the command undoes or finishes its step, and ends.
            job.signal(Signal::SIGTERM);
            job.outputs = [None, None];
        }
        let status = job.child.wait()?;
        relayed?;

        let code = match status.signal() {
            Some(signal) => Some(128 + signal),
            None => status.code(),
        };
        let code = code.and_then(|code| u8::try_from(code).ok()).unwrap_or(2);
        Ok(session.sender.send(&ToClient::Exit(code).encode())?)
    }

    fn start(&self, order: &Order, hello: &Hello) -> anyhow::Result<Job> {
        let arguments = self.arguments(&order.words, &hello.domain)?;
        let words: Vec<_> = order.words.iter().map(|word| crate::history::without_password(word)).collect();
        log(format_args!("for {}: {}", clean(&hello.from), clean(&words.join(" "))));

        // After an upgrade the daemon's own file is deleted, and the new program has its name.
        let own = std::env::current_exe()?.to_string_lossy().trim_end_matches(" (deleted)").to_owned();
        let mut command = process::Command::new(&own);
        let (errors, stderr) = io::pipe()?;
        let output = if order.terminal {
            let master = posix_openpt(OFlag::O_RDWR | OFlag::O_NOCTTY | OFlag::O_CLOEXEC)?;
            grantpt(&master)?;
            unlockpt(&master)?;
            let flags = OFlag::O_RDWR | OFlag::O_NOCTTY | OFlag::O_CLOEXEC;
            let slave = nix::fcntl::open(ptsname_r(&master)?.as_str(), flags, nix::sys::stat::Mode::empty())?;
            command.stdin(slave.try_clone()?).stdout(slave);
            OwnedFd::from(master)
        } else {
            let (output, stdout) = io::pipe()?;
            command.stdin(Stdio::null()).stdout(stdout);
            output.into()
        };
        let outputs = [output, errors.into()];
        for fd in &outputs {
            fcntl(fd, FcntlArg::F_SETFL(OFlag::O_NONBLOCK))?;
        }

        command.args(arguments).stderr(stderr).env_remove(nines_cli::LOG);
        command.env(crate::history::TYPED_BY, format!("{} {}", hello.from, order.user.as_deref().unwrap_or("-")));
        let child = in_new_session(unblock_signals(&mut command)).spawn().context(own)?;
        Ok(Job { child, outputs: outputs.map(|fd| Some(fd.into())), is_terminal: order.terminal })
    }

    /// The command line for this host. Refuses any verb that does not go to the host of `domain`.
    fn arguments(&self, words: &[String], domain: &str) -> anyhow::Result<Vec<OsString>> {
        let args = Args::try_parse_from(std::iter::once("xen-domctl").chain(words.iter().map(String::as_str)));
        let args = args.map_err(|error| anyhow!("{}", error.to_string().lines().next().unwrap_or_default()))?;
        let files = if let Command::Migrate { session, .. } = &args.command { Some(session) } else { None };
        let names_files = args.socket.is_some() || files.is_some_and(|it| it.conf.is_some() || it.key.is_some());
        let (verb, rest) = match words.split_first() {
            Some(split) if !names_files && !args.here => split,
            _ => bail!("the command has options that cannot be sent to another host"),
        };
        anyhow::ensure!(
            args.command.domain_for_its_host() == Some(domain),
            "`{}' cannot be sent to another host",
            clean(verb)
        );

        // Only `migrate` has these two options.
        let is_migration = files.is_some();
        let conf = if is_migration { self.files.conf.as_deref() } else { None };
        let key = if is_migration { self.files.key.as_deref() } else { None };
        let mut arguments = vec![verb.into(), "--here".into()];
        for (option, path) in [("--socket", self.socket), ("--conf", conf), ("--key", key)] {
            if let Some(path) = path {
                arguments.push(option.into());
                arguments.push(path.into());
            }
        }
        arguments.extend(rest.iter().map(Into::into));
        Ok(arguments)
    }
}

/// A command that runs.
struct Job {
    child: Child,
    /// The readers of its standard output and standard error, until they end. They do not block.
    outputs: [Option<File>; 2],
    /// The first of `outputs` is the master of a pseudo terminal.
    is_terminal: bool,
}

impl Job {
    /// Passes messages both ways until the command has ended. The end of its output cannot be the sign, because a
    /// domain's xl may inherit the pipes.
    fn relay(&mut self, session: &mut Session, stopped: BorrowedFd<'_>) -> anyhow::Result<()> {
        let process = open_process(self.child.id())?;
        let mut stopped = Some(stopped);
        loop {
            let fixed = [process.as_fd(), session.receiver.stream().as_fd()];
            let all = fixed.into_iter().chain(stopped).chain(self.outputs.iter().flatten().map(AsFd::as_fd));
            let mut fds: Vec<_> = all.map(|fd| PollFd::new(fd, PollFlags::POLLIN)).collect();
            poll_until(&mut fds, None)?;
            let is_ready = |at: usize| fds[at].any() == Some(true);
            let has_ended = is_ready(0);
            let has_message = is_ready(1);
            let is_stopping = stopped.is_some() && is_ready(2);

            if is_stopping {
                stopped = None;
                self.signal(Signal::SIGTERM);
            }
            if has_ended {
                // Send all that is left.
                while self.send_output(session)? {}
                return Ok(());
            }
            self.send_output(session)?;
            if has_message {
                let message = session.receiver.receive(MAX_MESSAGE)?;
                self.handle_message(&message.ok_or_else(|| anyhow!("the connection was closed"))?)?;
            }
        }
    }

    /// Sends one piece of each output that has something. Returns whether it sent any.
    fn send_output(&mut self, session: &mut Session) -> io::Result<bool> {
        let mut piece = [0; PIECE];
        let mut has_sent = false;
        for (output, message) in self.outputs.iter_mut().zip([ToClient::Stdout, ToClient::Stderr]) {
            match output.as_mut().map(|file| file.read(&mut piece)) {
                Some(Ok(length @ 1..)) => {
                    session.sender.send(&message(piece[..length].to_vec()).encode())?;
                    has_sent = true;
                }
                Some(Err(error)) if error.kind() == io::ErrorKind::WouldBlock => {}
                // A pipe ends with a read of 0 bytes, and a pseudo terminal with EIO.
                _ => *output = None,
            }
        }
        Ok(has_sent)
    }

    fn handle_message(&mut self, message: &[u8]) -> anyhow::Result<()> {
        match ToServer::decode(message).map_err(anyhow::Error::msg)? {
            // Keys that the terminal has no room for are lost, as on a serial line.
            ToServer::Input(keys) if self.is_terminal => {
                if let Some(terminal) = &mut self.outputs[0] {
                    let _ = terminal.write(&keys);
                }
            }
            ToServer::Interrupt => self.signal(Signal::SIGTERM),
            ToServer::Input(_) | ToServer::Order(_) => {
                bail!("protocol error: unexpected message while the command runs");
            }
        }
        Ok(())
    }

    /// The child has not been waited for, so no other process can have its id.
    fn signal(&self, signal: Signal) {
        let _ = kill(Pid::from_raw(self.child.id().cast_signed()), signal);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn arguments(line: &str) -> Result<String, String> {
        let files = args::Session { conf: None, key: Some("/k".into()) };
        let stdin = io::stdin();
        let server = Server { socket: Some(Path::new("/s")), files: &files, stopped: stdin.as_fd() };
        let arguments = server.arguments(&line.split(' ').map(String::from).collect::<Vec<_>>(), "web");
        arguments.map(|words| words.join(" ".as_ref()).into_string().unwrap()).map_err(|error| error.to_string())
    }

    #[test]
    fn a_command_gets_the_files_of_the_host_that_runs_it() {
        assert_eq!(arguments("shutdown --wait 5 web").unwrap(), "shutdown --here --socket /s --wait 5 web");
        assert_eq!(arguments("migrate -- web b").unwrap(), "migrate --here --socket /s --key /k -- web b");
    }

    #[test]
    fn only_the_listed_verbs_are_run_and_only_for_the_domain_of_the_greeting() {
        let others = ["create web", "dump-core web /etc/passwd", "debug-keys R", "receive", "--help", "", "destroy db"];
        let local = ["destroy --again web", "migrate --kept web b", "migrate --key /x web b", "--socket /x reboot web"];
        for line in others.iter().chain(&local) {
            assert!(arguments(line).is_err(), "{line}");
        }
    }
}
