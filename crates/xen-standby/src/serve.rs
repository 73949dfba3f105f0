//! The main loop: gives each guest of this host that wants one a twin, and takes the twins of other hosts.

use std::collections::BTreeMap;
use std::net::{SocketAddr, TcpListener, ToSocketAddrs};
use std::os::fd::AsFd;
use std::sync::Arc;
use std::thread::{self, JoinHandle};
use std::time::{Duration, Instant};

use anyhow::{Context, anyhow};
use nines_cli::{Exit, Pulse, Ready, log, warn_of_stranger};
use nines_proto::ctl::{Client, Status};
use nines_proto::records::keys;
use nines_proto::session::lobby::{Lobby, SEATS};
use nines_sys::poll::poll_until;
use nix::poll::{PollFd, PollFlags};
use nix::sys::signal::Signal;
use xen_host::notes::{Mark, RunDir};
use xen_host::standby;
use xen_plan::Situation;

use crate::Args;
use crate::budget::Share;
use crate::feed::guest::Guest;
use crate::feed::link::CallOff;
use crate::feed::{Failure, Feed, Order};
use crate::rest::{self, Rest};
use crate::twin::{self, Known, Reading};

/// Time between two looks at the cluster and at the guards, whose changes are no events.
const LOOK: Duration = Duration::from_millis(500);
/// The same while no domain wants a twin.
const IDLE: Duration = Duration::from_secs(10);

struct Fed {
    to: String,
    call_off: Arc<CallOff>,
    thread: JoinHandle<Option<Failure>>,
}

struct Daemon {
    args: Args,
    run: RunDir,
    known: Known,
    /// Open only while a domain of the cluster wants a twin.
    listener: Option<TcpListener>,
    feeds: BTreeMap<String, Fed>,
    rests: BTreeMap<String, Rest>,
    lobby: Lobby,
}

/// Serves until a signal comes. Then it ends this host's feeds in order. The twins here end with the process.
pub fn serve(args: Args) -> anyhow::Result<Exit> {
    let signals = nines_sys::proc::signal_fd(&[Signal::SIGTERM, Signal::SIGINT, Signal::SIGHUP])?;
    let (run, (known, listener, feeds, rests, lobby)) = (RunDir::open()?, Default::default());
    let _only_one = run.guard(".xen-standby").context("another xen-standby runs")?;
    let mut daemon = Daemon { args, run, known, listener, feeds, rests, lobby };
    daemon.take_over()?;
    Ready::new(args.ready_fd).announce()?;
    let mut said = String::new();
    let mut pulse = Pulse::start("xen-standby", None);
    loop {
        let trouble = daemon.look().err().map(|error| format!("{error:#}")).unwrap_or_default();
        if std::mem::replace(&mut said, trouble) != said && !said.is_empty() {
            log(format_args!("{said}"));
        }
        pulse.beat();
        let fds = [Some(signals.as_fd()), daemon.listener.as_ref().map(AsFd::as_fd)].into_iter().flatten();
        let mut fds: Vec<_> = fds.map(|fd| PollFd::new(fd, PollFlags::POLLIN)).collect();
        let is_idle = daemon.listener.is_none() && daemon.feeds.is_empty() && said.is_empty();
        poll_until(&mut fds, Some(Instant::now() + if is_idle { IDLE } else { LOOK }))?;
        if fds[0].any() == Some(true) {
            break;
        }
        daemon.accept();
    }
    pulse.end();
    daemon.feeds.values().for_each(|fed| fed.call_off.because("xen-standby ends".into()));
    daemon.feeds.into_values().try_for_each(|fed| {
        fed.thread.join().map(drop).map_err(|_| anyhow!("internal error: a thread that sends checkpoints has crashed"))
    })?;
    Ok(Exit::Ok)
}

impl Daemon {
    /// Ends what a killed daemon has left.
    fn take_over(&mut self) -> anyhow::Result<()> {
        for name in self.run.with_mark(Mark::Standby)? {
            log(format_args!("{name}: has no twin: xen-standby was killed"));
            let guest = serde_json::from_str(&self.run.marked(&name, Mark::Standby).unwrap_or_default())?;
            self.start(&name, guest, None)?;
        }
        for name in self.run.with_mark(Mark::Twin)? {
            // A command that has the guard does this itself, if the twin is in its way.
            let cleared = self.run.guard(&name).and_then(|_guard| standby::clear_away(&self.run, &name));
            cleared.unwrap_or_else(|error| log(format_args!("{name}: cannot remove its former twin: {error:#}")));
        }
        Ok(())
    }

    fn look(&mut self) -> anyhow::Result<()> {
        self.look_at_feeds();
        // A new connection each time, because a restarted cluster-join kills the clients of its previous run.
        let mut client = Client::connect(None)?;
        let asked = Instant::now();
        let (status, entries, locks) = client.snapshot(keys::XEN)?;
        let situation = Situation::read(&status, &entries, &locks);
        let mut known = self.known.lock().ok().context("internal error: a thread that keeps a twin has crashed")?;
        *known = Reading { situation: situation.clone(), asked };
        drop(known);
        for (name, fed) in &self.feeds {
            situation.why_no_twin(name, &fed.to).into_iter().for_each(|why| fed.call_off.because(why));
        }
        let wanting: Vec<_> = situation.domains.keys().filter(|name| situation.wants_twin(name)).collect();
        let is_here = |name: &String| wanting.contains(&name) && situation.is_on(name, &situation.node);
        self.rests.retain(|name, rest| is_here(name) && situation.domains[name].revision == rest.revision);
        if wanting.is_empty() {
            self.listener = None;
        } else if self.listener.is_none() {
            let address = self.address(&status, &status.node)?;
            self.listener.insert(TcpListener::bind(address).context(address)?).set_nonblocking(true)?;
        }
        if !situation.quorate {
            return Ok(());
        }
        for (name, enrolled) in situation.domains.iter().filter(|(name, _)| is_here(name)) {
            let mut rest = self.rests.remove(name).unwrap_or_else(|| Rest::new(enrolled.revision, Instant::now()));
            if !self.feeds.contains_key(name) && rest.take_turn(Instant::now()) {
                let trouble = self.begin(name, &status, &situation).err().map(|error| format!("{error:#}"));
                if std::mem::replace(&mut rest.why, trouble.unwrap_or_default()) != rest.why && !rest.why.is_empty() {
                    log(format_args!("{name}: has no twin: {}", rest.why));
                }
            }
            self.rests.insert(name.clone(), rest);
        }
        rest::publish(&self.rests, &situation, &mut client)
    }

    fn look_at_feeds(&mut self) {
        for (name, fed) in std::mem::take(&mut self.feeds) {
            if fed.thread.is_finished() {
                if let Some(rest) = self.rests.get_mut(&name) {
                    rest.note_end(&name, fed.thread.join().unwrap_or_default(), Instant::now());
                }
                continue;
            }
            if self.run.is_guarded(&name) {
                fed.call_off.because("xen-domctl is at work on the domain".into());
            }
            self.feeds.insert(name, fed);
        }
    }

    fn begin(&mut self, name: &str, status: &Status, situation: &Situation) -> anyhow::Result<()> {
        let to = situation.twin_host(name).map_err(anyhow::Error::msg)?;
        let address = self.address(status, to)?;
        anyhow::ensure!(!self.run.is_guarded(name), "xen-domctl is at work on the domain");
        let guard = self.run.guard(name)?;
        guard.mark_brief()?;
        let (guest, frontends) = Guest::find(&self.run, name)?;
        let _share = Share::of_feed(
            guest.memory,
            self.run.config(name).parent().context("cannot find the domain's directory in /run")?,
        )?;
        self.run.mark(name, Mark::Standby, &serde_json::to_string(&guest)?)?;
        let order =
            Order { from: status.node.clone(), to: to.into(), address, epoch: self.args.epoch, frontends, _share };
        self.start(name, guest, Some(order))
    }

    fn start(&mut self, name: &str, guest: Guest, order: Option<Order>) -> anyhow::Result<()> {
        let (to, call_off) = (order.as_ref().map(|order| order.to.clone()).unwrap_or_default(), Arc::default());
        let feed = Feed { run: self.run.clone(), name: name.into(), guest, call_off: Arc::clone(&call_off) };
        let thread = thread::Builder::new().name("feed".into()).spawn(move || feed.run(order.as_ref()))?;
        self.feeds.insert(name.into(), Fed { to, call_off, thread });
        Ok(())
    }

    fn address(&self, status: &Status, node: &str) -> anyhow::Result<SocketAddr> {
        let member = status.members.iter().find(|member| member.name == node);
        let address = member.and_then(|member| member.address.to_socket_addrs().ok()?.next());
        Ok(SocketAddr::new(address.with_context(|| format!("{node}: has no address"))?.ip(), self.args.port))
    }

    /// Takes many connections at once, because a look at the cluster between each two would let a crowd fill the
    /// kernel's queue.
    fn accept(&self) {
        let callers = std::iter::from_fn(|| self.listener.as_ref()?.accept().ok());
        for (stream, peer) in callers.take(SEATS) {
            let (run, known) = (self.run.clone(), Arc::clone(&self.known));
            let started = self.lobby.enter(&stream, peer.ip()).and_then(|seat| {
                let keep = move || match twin::greet(stream, seat) {
                    Ok(Some(session)) => {
                        twin::keep(&run, session, &known).unwrap_or_else(|it| log(format_args!("{peer}: {it:#}")));
                    }
                    Ok(None) => {}
                    Err(error) => warn_of_stranger(format_args!("{peer}: {error:#}")),
                };
                thread::Builder::new().name("twin".into()).spawn(keep)
            });
            if let Err(error) = started {
                warn_of_stranger(format_args!("{peer}: refused: {error}"));
            }
        }
    }
}
