//! Sends a command to the host that has its domain, and shows its output here. This is the client's end: the command is
//! run by `xen-domctl receive` on that host.

use std::io::{self, IsTerminal, Write};
use std::os::fd::AsFd;

use anyhow::{Context as _, anyhow};
use nines_cli::{Exit, No};
use nines_proto::ctl::{Member, MemberState};
use nines_proto::session::Session;
use nines_sys::poll::poll_until;
use nix::poll::{PollFd, PollFlags};
use nix::sys::signalfd::SignalFd;
use nix::sys::termios::{SetArg, Termios, cfmakeraw, tcgetattr, tcsetattr};
use xen_host::domain::check_name;
use xen_host::identity::Identity;
use xen_host::notes::RunDir;

use super::VERSION;
use super::message::{MAX_MESSAGE, Order, PIECE, ToClient, ToServer};
use crate::cluster::conf;
use crate::context::Context;
use crate::migrate::Options;
use crate::migrate::link;
use crate::migrate::message::{Hello, PURPOSE, Welcome};

/// These options name files of the host where they are typed, so they are not sent.
pub const LOCAL_OPTIONS: [&str; 3] = ["--socket", "--conf", "--key"];

/// Takes the command's standard output, piece by piece.
type Output<'a> = &'a mut dyn FnMut(Vec<u8>) -> anyhow::Result<()>;

/// What the command on the other host gets as its standard input.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Input {
    None,
    /// The keys of this host's terminal, if there is one. This is for a guest's console.
    Terminal,
}

/// Another member that has the domain.
pub struct Host {
    pub member: Member,
    /// This host's name.
    from: String,
    domain: String,
}

impl Host {
    /// Finds the host of the domain named `typed`. `None`: the command is to run here, and reports what is wrong, if
    /// anything is. That includes a domain of which this host has remains: the administrator may mean those.
    pub fn of(context: &Context, typed: &str) -> Option<Self> {
        check_name(typed).ok()?;
        let mut cluster = context.cluster().ok()?;
        let Ok(Some(holder)) = cluster.holder(typed) else { return None };
        let status = cluster.client.status().ok()?;
        let is_holder = |member: &Member| member.name == holder.node && member.state == MemberState::Member;
        let member = status.members.into_iter().find(is_holder)?;
        if member.name == status.node {
            return None;
        }

        let run = RunDir::open().ok()?;
        let identity = Identity::of(&run, typed).ok()?;
        let is_listed = context.xl.find(&identity).is_ok_and(|rows| !rows.is_empty());
        if is_listed || run.config(typed).exists() {
            return None;
        }
        Some(Self { member, from: status.node, domain: typed.into() })
    }

    /// # Errors
    /// The host does not answer. Nothing was done there.
    pub fn connect(&self, options: &Options) -> anyhow::Result<Session> {
        let domain = &self.domain;
        let node = &self.member.name;
        let key = conf::key(options.key.clone(), options.conf.clone())?;
        let address = conf::with_port(&self.member.address, options.port)?;
        let hello = Hello { version: VERSION, from: self.from.clone(), domain: domain.clone(), ..Hello::default() };
        let session = link::connect(address)
            .and_then(|stream| Session::connect(stream, &key, PURPOSE, &link::encode_hello(&hello)))
            .map_err(|error| {
                No(format!(
                    "{domain}: is on {node}, whose xen-domctl receive does not answer: {error}; type the command there"
                ))
            })?;
        let welcome: Welcome = link::decode_hello(&session.hello)
            .with_context(|| format!("{node}: cannot read the greeting of its xen-domctl receive"))?;
        anyhow::ensure!(welcome.node == *node, "{address}: the host at this address is {}, not {node}", welcome.node);
        link::established(session.sender.stream())?;
        Ok(session)
    }

    /// Runs `xen-domctl WORDS` there, and returns its exit status. A signal on `signals` interrupts that command.
    ///
    /// # Errors
    /// The connection broke, so the command's result is not known.
    pub fn run(&self, session: Session, words: Vec<String>, input: Input, signals: &SignalFd) -> anyhow::Result<Exit> {
        let mut out = nines_cli::stdout();
        self.run_into(session, words, input, signals, &mut |bytes| {
            out.write_all(&bytes)?;
            Ok(out.flush()?)
        })
    }

    /// As [`Self::run`], but the command's standard output goes to `output`.
    pub fn run_into(
        &self,
        mut session: Session,
        words: Vec<String>,
        input: Input,
        signals: &SignalFd,
        output: Output<'_>,
    ) -> anyhow::Result<Exit> {
        let has_terminal = input == Input::Terminal && io::stdin().is_terminal() && io::stdout().is_terminal();
        let raw = if has_terminal { Some(RawTerminal::begin()?) } else { None };
        let order = ToServer::Order(Order { words, terminal: raw.is_some(), user: Some(crate::history::login_user()) });
        let sent = session.sender.send(&order.encode()).map_err(Into::into);
        let relayed = sent.and_then(|()| relay(&mut session, raw.is_some(), signals, output));
        relayed.map_err(|error| {
            if nines_cli::is_stdout_closed(&error) {
                return error;
            }
            let domain = &self.domain;
            let node = &self.member.name;
            error.context(format!(
                "{domain}: the command's result is unknown; see xen-domctl show {domain} for what was done on {node}"
            ))
        })
    }
}

fn relay(session: &mut Session, mut has_keys: bool, signals: &SignalFd, output: Output<'_>) -> anyhow::Result<Exit> {
    let stdin = io::stdin();
    let mut keys = [0; PIECE];
    let mut is_interrupted = false;
    loop {
        let fds = [session.receiver.stream().as_fd(), signals.as_fd(), stdin.as_fd()];
        let mut fds = fds.map(|fd| PollFd::new(fd, PollFlags::POLLIN));
        // The signal is not read, so that the caller sees it too.
        let watched = if is_interrupted { 1 } else { 2 + usize::from(has_keys) };
        poll_until(&mut fds[..watched], None)?;
        let [has_message, has_signal, has_input] = fds.map(|fd| fd.any() == Some(true));

        if has_message {
            let message = session.receiver.receive(MAX_MESSAGE)?.ok_or_else(|| anyhow!("the connection was closed"))?;
            match ToClient::decode(&message).map_err(anyhow::Error::msg)? {
                ToClient::Stdout(bytes) => output(bytes)?,
                // As in a local command, a message that cannot be shown stops nothing.
                ToClient::Stderr(bytes) => drop(io::stderr().write_all(&bytes)),
                ToClient::Exit(status) => return Ok(Exit::Code(status)),
            }
        }
        // A failed send is ignored, because the command may just have ended. If not, the next receive fails too.
        if has_input {
            let length = nix::unistd::read(&stdin, &mut keys).unwrap_or(0);
            has_keys = length > 0;
            drop(session.sender.send(&ToServer::Input(keys[..length].to_vec()).encode()));
        }
        let has_input_ended = has_input && !has_keys;
        if has_signal || has_input_ended {
            is_interrupted = true;
            drop(session.sender.send(&ToServer::Interrupt.encode()));
        }
    }
}

/// The arguments of this program without the [`LOCAL_OPTIONS`].
pub fn own_words() -> Vec<String> {
    without_local_options(std::env::args_os().skip(1).map(|word| word.to_string_lossy().into_owned()))
}

fn without_local_options(mut words: impl Iterator<Item = String>) -> Vec<String> {
    let mut kept = Vec::new();
    while let Some(word) = words.next() {
        if LOCAL_OPTIONS.contains(&word.as_str()) {
            words.next();
        } else if !word.split_once('=').is_some_and(|(option, _)| LOCAL_OPTIONS.contains(&option)) {
            kept.push(word);
        }
    }
    kept
}

/// While this value lives, the terminal passes on every key unchanged, Ctrl-C too.
struct RawTerminal(Termios);

impl RawTerminal {
    fn begin() -> nix::Result<Self> {
        let former = tcgetattr(io::stdin())?;
        let mut raw = former.clone();
        cfmakeraw(&mut raw);
        tcsetattr(io::stdin(), SetArg::TCSANOW, &raw)?;
        Ok(Self(former))
    }
}

impl Drop for RawTerminal {
    fn drop(&mut self) {
        // This fails only if the terminal is gone.
        let _ = tcsetattr(io::stdin(), SetArg::TCSANOW, &self.0);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn paths_of_this_host_are_not_sent() {
        let typed = "--socket /s migrate --key=/k web --conf /c --port 9 node2".split(' ').map(String::from);
        assert_eq!(without_local_options(typed), ["migrate", "web", "--port", "9", "node2"]);
    }
}
