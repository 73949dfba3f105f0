//! The daemon's shared state and its threads. There is a thread for each export, for each other host, and for each call
//! from another host. The main thread handles signals, reads the table of exports, and removes the device nodes of
//! broken connections.

use std::collections::BTreeMap;
use std::net::{TcpListener, TcpStream};
use std::os::fd::AsFd;
use std::os::unix::fs::PermissionsExt;
use std::os::unix::net::UnixListener;
use std::path::Path;
use std::sync::atomic::Ordering;
use std::sync::{Arc, Mutex};
use std::thread::{self, JoinHandle};
use std::time::{Duration, Instant};
use std::{fs, io};

use anyhow::{Context, bail, ensure};
use nines_cli::{Pulse, Ready, log};
use nines_proto::aoe::control::FOLDER;
use nines_proto::session::lobby::{Lobby, Seat};
use nines_proto::session::{Keyring, Session};
use nines_sys::poll::poll_until;
use nines_sys::proc::{Realtime, signal_fd};
use nix::poll::{PollFd, PollFlags};
use nix::sys::signal::Signal;
use transport::nvme::{Name, Note, is_connected, socket};

use crate::devices::Devices;
use crate::hosts::Hosts;
use crate::state::{State, Writer};
use crate::target::Export;
use crate::wire::{self, Call, Link, PURPOSE, REPLY_TIMEOUT, Reply};
use crate::{Args, control, initiator, locked, log_once, nvmet, table};

/// Time between two checks of the connections.
pub const ROUND_INTERVAL: Duration = Duration::from_millis(500);
/// Time between two checks of cluster.conf, and of each exported disk.
const POLL_INTERVAL: Duration = Duration::from_secs(2);
/// The filter is set again after this time, because the reload of a firewall removes it.
const FILTER_INTERVAL: Duration = Duration::from_secs(60);

/// The state that all threads share.
pub struct Daemon {
    /// The kernel's id of this boot.
    pub boot: String,
    /// The daemon has found no state file.
    pub had_no_state_file: bool,
    pub devices: Devices,
    hosts: Mutex<Arc<Hosts>>,
    exports: Mutex<BTreeMap<String, Arc<Export>>>,
    state: Mutex<KeptState>,
}

/// The state that is saved in a file.
struct KeptState {
    state: State,
    /// Why the state is not saved. Empty: it is.
    last_error: String,
}

fn spawn(name: &str, work: impl FnOnce() + Send + 'static) -> io::Result<JoinHandle<()>> {
    thread::Builder::new().name(name.into()).spawn(work)
}

/// Runs the daemon until a signal ends it.
pub fn run(args: &Args) -> anyhow::Result<()> {
    nines_cli::never_wait_for_stderr();
    let signals = signal_fd(&[Signal::SIGTERM, Signal::SIGINT, Signal::SIGHUP, Signal::SIGUSR1])?;
    let hosts = Hosts::read(None)?;
    Keyring::load(&hosts.key)?;
    // The port also keeps a second daemon away.
    let callers = wire::listen((hosts.address, wire::PORT).into())
        .with_context(|| format!("cannot listen on TCP port {}", wire::PORT))?;
    nvmet::load()?;

    let state = State::read()?;
    let daemon: &'static Daemon = Box::leak(Box::new(Daemon {
        boot: fs::read_to_string("/proc/sys/kernel/random/boot_id")?.trim_end().to_owned(),
        had_no_state_file: state.is_none(),
        devices: Devices::default(),
        hosts: Mutex::new(Arc::new(hosts)),
        exports: Mutex::default(),
        state: Mutex::new(KeptState { state: state.unwrap_or_default(), last_error: String::new() }),
    }));
    daemon.devices.tidy();
    // Connections outlast a restart of the daemon.
    for note in Note::all().into_iter().filter(Note::is_live) {
        daemon.devices.add(note)?;
    }
    daemon.load(&args.config)?;
    daemon.listen(callers)?;
    spawn("hosts", || daemon.follow_hosts())?;
    Ready::new(args.ready_fd).announce().context("ready-fd")?;

    let mut pulse = Pulse::start("nvme-disks", None);
    loop {
        daemon.devices.tidy();
        pulse.beat();
        let mut fds = [PollFd::new(signals.as_fd(), PollFlags::POLLIN)];
        let has_signal = poll_until(&mut fds, Some(Instant::now() + ROUND_INTERVAL))?;
        if !has_signal {
            continue;
        }
        let received = signals.read_signal()?;
        match received.and_then(|info| Signal::try_from(info.ssi_signo.cast_signed()).ok()) {
            None => {}
            Some(Signal::SIGHUP) => daemon.load(&args.config)?,
            // For a restart: the kernel goes on serving.
            Some(Signal::SIGUSR1) => {
                pulse.end();
                return Ok(());
            }
            Some(_) => {
                pulse.end();
                return daemon.end();
            }
        }
    }
}

impl Daemon {
    pub fn hosts(&self) -> Arc<Hosts> {
        Arc::clone(&locked(&self.hosts))
    }

    pub fn exports(&self) -> Vec<Arc<Export>> {
        locked(&self.exports).values().cloned().collect()
    }

    pub fn export(&self, address: &str) -> anyhow::Result<Arc<Export>> {
        locked(&self.exports).get(address).cloned().with_context(|| format!("{address}: is not exported"))
    }

    pub fn state(&self) -> State {
        locked(&self.state).state.clone()
    }

    pub fn denies(&self, name: &Name) -> bool {
        self.state().denied.contains(&(name.export.clone(), name.initiator.clone()))
    }

    /// Changes the state, and saves it. The change applies even if it cannot be saved, because a full disk must not
    /// stop a failover.
    pub fn change(&self, change: impl FnOnce(&mut State)) {
        let KeptState { state, last_error } = &mut *locked(&self.state);
        let before = state.clone();
        change(state);
        if *state != before || !last_error.is_empty() {
            log_once(last_error, "cannot save the state file, so a reboot would lose it", state.save());
        }
    }

    /// See [`State::record_writer`].
    pub fn record_writer(&self, writer: Writer) -> anyhow::Result<()> {
        locked(&self.state).state.record_writer(writer, State::save)
    }

    /// Reads the table, gives each export its line, and starts a thread for each new export. An export that has no line
    /// any more stays in the list, until the daemon ends.
    fn load(&'static self, table: &Path) -> anyhow::Result<()> {
        let choice = fs::read_to_string(table.with_file_name("transport")).unwrap_or_default();
        let lines = if choice.lines().any(|line| line.trim() == "nvme") { table::read(table) } else { Ok(Vec::new()) };
        let lines = lines.unwrap_or_else(|error| {
            log(format_args!("cannot read the table, so the exports stay as they are: {error:#}"));
            self.present_lines()
        });

        let mut exports = locked(&self.exports);
        let known: Vec<_> = exports.keys().cloned().chain(nvmet::all().into_iter().map(|name| name.export)).collect();
        for address in known.iter().chain(lines.iter().map(|line| &line.export)) {
            let is_new = !exports.contains_key(address);
            let export = Arc::clone(exports.entry(address.clone()).or_insert_with(|| Arc::new(Export::new(address))));
            *locked(&export.line) = lines.iter().find(|line| line.export == *address).cloned();
            export.is_due.store(true, Ordering::SeqCst);
            if is_new {
                spawn("export", move || self.keep_updating(&export))?;
            }
        }
        Ok(())
    }

    /// The lines of the present exports, and of the disks that the kernel still serves.
    fn present_lines(&self) -> Vec<table::Line> {
        let served = nvmet::all().into_iter().map(|it| table::Line {
            path: nvmet::disk(&it),
            export: it.export,
            replaces: None,
        });
        self.exports().iter().filter_map(|it| locked(&it.line).clone()).chain(served).collect()
    }

    fn keep_updating(&self, export: &Export) {
        let mut last_error = String::new();
        loop {
            let updated = export.update(self);
            log_once(&mut last_error, &export.address, updated);
            thread::sleep(POLL_INTERVAL);
        }
    }

    /// Keeps the list of hosts and the packet filter up to date, and a thread running for each other host.
    fn follow_hosts(&'static self) {
        let mut followers = BTreeMap::<String, JoinHandle<()>>::new();
        let mut filtered: Option<(Arc<Hosts>, Instant)> = None;
        let mut last_filter_error = String::new();
        let mut last_conf_error = String::new();
        loop {
            let hosts = self.hosts();
            if filtered.as_ref().is_none_or(|(then, at)| *then != hosts || at.elapsed() >= FILTER_INTERVAL) {
                let set = hosts.filter();
                log_once(
                    &mut last_filter_error,
                    "cannot set the packet filter, so any machine can reach the NVMe/TCP port",
                    set,
                );
                filtered = Some((Arc::clone(&hosts), Instant::now()));
            }
            for node in hosts.others.keys() {
                if followers.get(node).is_none_or(JoinHandle::is_finished) {
                    let name = node.clone();
                    if let Ok(follower) = spawn("host", move || initiator::follow(self, &name)) {
                        followers.insert(node.clone(), follower);
                    }
                }
            }

            thread::sleep(POLL_INTERVAL);
            // This saves a state that could not be saved before.
            self.change(|_| ());
            let updated = self.update_hosts(&hosts);
            log_once(&mut last_conf_error, "cannot update the list of hosts from cluster.conf", updated);
        }
    }

    fn update_hosts(&self, former: &Hosts) -> anyhow::Result<()> {
        let hosts = Hosts::read(Some(former))?;
        *locked(&self.hosts) = Arc::new(hosts);
        Ok(())
    }

    /// Serves the control socket and the other hosts. The callers learn of errors, and log them.
    fn listen(&'static self, callers: TcpListener) -> anyhow::Result<()> {
        fs::create_dir_all(FOLDER).context(FOLDER)?;
        // The socket of a daemon that was killed says that the kernel still serves. So it is never missing.
        let new = socket().with_extension("new");
        let _ = fs::remove_file(&new);
        let clients = UnixListener::bind(&new).context(FOLDER)?;
        fs::set_permissions(&new, fs::Permissions::from_mode(0o600))?;
        fs::rename(new, socket())?;

        spawn("control", move || self.accept_clients(&clients))?;
        spawn("callers", move || self.accept_callers(&callers))?;
        Ok(())
    }

    fn accept_clients(&'static self, clients: &UnixListener) {
        for stream in clients.incoming() {
            let started = stream.and_then(|stream| spawn("client", move || drop(control::serve(self, &stream))));
            if started.is_err() {
                thread::sleep(ROUND_INTERVAL);
            }
        }
    }

    fn accept_callers(&'static self, callers: &TcpListener) {
        let lobby = Lobby::default();
        // The other hosts' starts wait for this host's answers, also while it is busy.
        let _priority = Realtime::begin();
        loop {
            let started = callers.accept().and_then(|(stream, from)| {
                let seat = lobby.enter(&stream, from.ip())?;
                spawn("call", move || drop(self.serve(stream, seat)))
            });
            if started.is_err() {
                thread::sleep(ROUND_INTERVAL);
            }
        }
    }

    fn serve(&self, stream: TcpStream, seat: Seat) -> anyhow::Result<()> {
        let hosts = self.hosts();
        let from = stream.peer_addr()?.ip();
        let is_host = hosts.others.values().any(|address| *address == Some(from));
        let _priority = if is_host { Realtime::begin() } else { None };
        let keys = Keyring::load(&hosts.key)?;
        let session = Session::accept_any(wire::prepare(stream)?, keys.keys(), PURPOSE, hosts.own.as_bytes())?;
        drop(seat);

        let node = String::from_utf8_lossy(&session.hello).into_owned();
        let mut link = Link(session);
        let reply = link.receive(REPLY_TIMEOUT).and_then(|call| {
            ensure!(
                hosts.address_of(&node).is_ok_and(|it| it == from),
                "the exporting host's cluster.conf has no host {node} at {from}"
            );
            self.reply(&mut link, node, call)
        });
        link.send(&reply.unwrap_or_else(|error| Reply::Error(format!("{error:#}"))))
    }

    fn reply(&self, link: &mut Link, node: String, call: Call) -> anyhow::Result<Reply> {
        match call {
            Call::List => {
                let served = self.exports().into_iter().filter(|export| export.served().is_some());
                Ok(Reply::Exports(served.map(|export| export.address.clone()).collect()))
            }
            Call::Connect { export, boot, takes_secret, nodeid, queues } => {
                let is_present = nodeid.is_none_or(|id| self.hosts().ids.get(&node) == Some(&id));
                ensure!(is_present, "another machine has replaced this one as {node}");
                let writer = Writer { export, node, its_boot: boot, own_boot: self.boot.clone() };
                self.export(&writer.export)?.admit(self, link, writer, takes_secret, queues)
            }
            Call::Has(nqn) => Ok(if is_connected(&nqn) { Reply::Yes } else { Reply::No }),
            Call::Settle(export) => self.export(&export)?.settle(self).map(|_| Reply::Yes),
            Call::Connected => bail!("protocol error: a host reports a connection that it has not asked for"),
        }
    }

    /// The exports end. This host's connections stay, because its guests may still use them.
    fn end(&self) -> anyhow::Result<()> {
        let exports = self.exports();
        for export in &exports {
            *locked(&export.line) = None;
        }
        // All exports end, even if one fails.
        let results: Vec<_> = exports.iter().map(|it| it.end(self).with_context(|| it.address.clone())).collect();
        if nvmet::all().is_empty() {
            fs::remove_file(socket())?;
        }
        results.into_iter().collect()
    }
}
