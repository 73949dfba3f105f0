//! The daemon's main loop. It polls the cluster, and starts a feed (a thread that sends checkpoints) for each guest of
//! this host that is to have a twin. It also accepts the feeds of other hosts, and keeps a twin for each in a thread.

use std::collections::BTreeMap;
use std::net::{SocketAddr, TcpListener, TcpStream, ToSocketAddrs};
use std::os::fd::AsFd;
use std::sync::Arc;
use std::thread::{self, JoinHandle};
use std::time::{Duration, Instant};

use anyhow::{Context, anyhow};
use nines_cli::{Exit, Pulse, Ready, log, warn_of_stranger};
use nines_proto::ctl::{Client, Status};
use nines_proto::records::keys;
use nines_proto::session::lobby::{Lobby, SEATS, Seat};
use nines_sys::poll::poll_until;
use nix::poll::{PollFd, PollFlags};
use nix::sys::signal::Signal;
use xen_host::notes::{Mark, RunDir};
use xen_host::standby;
use xen_plan::Situation;

use crate::Args;
use crate::budget::Share;
use crate::feed::guest::Guest;
use crate::feed::link::Canceller;
use crate::feed::{Failure, Feed, FeedPlan};
use crate::rest::{self, Backoff};
use crate::twin::{self, Reading, SharedReading};

/// How often the cluster and the guards are read. Their changes send no event.
const POLL_INTERVAL: Duration = Duration::from_millis(500);
/// The same while no domain wants a twin.
const IDLE_POLL_INTERVAL: Duration = Duration::from_secs(10);

/// The main thread's handle of a feed.
struct RunningFeed {
    /// The twin's host. Empty for a feed that only cleans up after a killed daemon.
    to: String,
    canceller: Arc<Canceller>,
    thread: JoinHandle<Option<Failure>>,
}

struct Daemon {
    args: Args,
    run: RunDir,
    /// The cluster's state, for the threads that keep twins.
    cluster: SharedReading,
    /// Open only while a domain of the cluster wants a twin.
    listener: Option<TcpListener>,
    /// The feeds, by the name of their domain.
    feeds: BTreeMap<String, RunningFeed>,
    /// When each domain may get its next twin.
    backoffs: BTreeMap<String, Backoff>,
    /// Limits the connections that have not authenticated yet.
    lobby: Lobby,
}

/// Serves until a signal comes. Then it ends this host's feeds in order. The twins here end with the process.
pub fn serve(args: Args) -> anyhow::Result<Exit> {
    let signals = nines_sys::proc::signal_fd(&[Signal::SIGTERM, Signal::SIGINT, Signal::SIGHUP])?;
    let run = RunDir::open()?;
    let _only_one = run.guard(".xen-standby").context("another xen-standby runs")?;
    let mut daemon = Daemon {
        args,
        run,
        cluster: SharedReading::default(),
        listener: None,
        feeds: BTreeMap::new(),
        backoffs: BTreeMap::new(),
        lobby: Lobby::default(),
    };
    daemon.clean_up_after_kill()?;
    Ready::new(args.ready_fd).announce()?;

    let mut logged = String::new();
    let mut pulse = Pulse::start("xen-standby", None);
    loop {
        let trouble = error_text(daemon.follow_cluster());
        if !trouble.is_empty() && trouble != logged {
            log(format_args!("{trouble}"));
        }
        logged = trouble;
        pulse.beat();

        let mut fds = vec![PollFd::new(signals.as_fd(), PollFlags::POLLIN)];
        if let Some(listener) = &daemon.listener {
            fds.push(PollFd::new(listener.as_fd(), PollFlags::POLLIN));
        }
        let is_idle = daemon.listener.is_none() && daemon.feeds.is_empty() && logged.is_empty();
        let interval = if is_idle { IDLE_POLL_INTERVAL } else { POLL_INTERVAL };
        poll_until(&mut fds, Some(Instant::now() + interval))?;
        let has_signal = fds[0].any() == Some(true);
        if has_signal {
            break;
        }
        daemon.accept();
    }

    pulse.end();
    for feed in daemon.feeds.values() {
        feed.canceller.cancel("xen-standby ends".into());
    }
    for feed in daemon.feeds.into_values() {
        feed.thread.join().map_err(|_| anyhow!("internal error: a thread that sends checkpoints has crashed"))?;
    }
    Ok(Exit::Ok)
}

/// The text of an error. It is empty after a success.
fn error_text(result: anyhow::Result<()>) -> String {
    result.err().map(|error| format!("{error:#}")).unwrap_or_default()
}

/// Serves one connection of another host's feed.
fn serve_caller(stream: TcpStream, peer: SocketAddr, seat: Seat, run: &RunDir, cluster: &SharedReading) {
    match twin::greet(stream, seat) {
        Ok(Some(session)) => {
            if let Err(error) = twin::keep(run, session, cluster) {
                log(format_args!("{peer}: {error:#}"));
            }
        }
        Ok(None) => {}
        Err(error) => warn_of_stranger(format_args!("{peer}: {error:#}")),
    }
}

impl Daemon {
    /// Ends what a killed daemon has left.
    fn clean_up_after_kill(&mut self) -> anyhow::Result<()> {
        for name in self.run.with_mark(Mark::Standby)? {
            log(format_args!("{name}: has no twin: xen-standby was killed"));
            let guest = serde_json::from_str(&self.run.marked(&name, Mark::Standby).unwrap_or_default())?;
            self.start(&name, guest, None)?;
        }
        for name in self.run.with_mark(Mark::Twin)? {
            // A command that has the guard does this itself, if the twin is in its way.
            let cleared = self.run.guard(&name).and_then(|_guard| standby::clear_away(&self.run, &name));
            if let Err(error) = cleared {
                log(format_args!("{name}: cannot remove its former twin: {error:#}"));
            }
        }
        Ok(())
    }

    /// Reads the cluster, and starts and ends this host's feeds to match it.
    fn follow_cluster(&mut self) -> anyhow::Result<()> {
        self.check_feeds();

        // A new connection each time, because a restarted cluster-join kills the clients of its previous run.
        let mut client = Client::connect(None)?;
        let asked = Instant::now();
        let (status, entries, locks) = client.snapshot(keys::XEN)?;
        let situation = Situation::read(&status, &entries, &locks);
        let mut cluster = self.cluster.lock().ok().context("internal error: a thread that keeps a twin has crashed")?;
        *cluster = Reading { situation: situation.clone(), asked };
        drop(cluster);

        for (name, feed) in &self.feeds {
            if let Some(why) = situation.why_no_twin(name, &feed.to) {
                feed.canceller.cancel(why);
            }
        }
        let wanting: Vec<_> = situation.domains.keys().filter(|name| situation.wants_twin(name)).collect();
        let is_here = |name: &String| wanting.contains(&name) && situation.is_on(name, &situation.node);
        self.backoffs.retain(|name, backoff| is_here(name) && situation.domains[name].revision == backoff.revision);
        if wanting.is_empty() {
            self.listener = None;
        } else if self.listener.is_none() {
            let address = self.address(&status, &status.node)?;
            let listener = self.listener.insert(TcpListener::bind(address).context(address)?);
            listener.set_nonblocking(true)?;
        }
        if !situation.quorate {
            return Ok(());
        }

        for (name, enrolled) in situation.domains.iter().filter(|(name, _)| is_here(name)) {
            let mut backoff =
                self.backoffs.remove(name).unwrap_or_else(|| Backoff::new(enrolled.revision, Instant::now()));
            if !self.feeds.contains_key(name) {
                self.begin_if_due(name, &mut backoff, &status, &situation);
            }
            self.backoffs.insert(name.clone(), backoff);
        }
        rest::publish(&self.backoffs, &situation, &mut client)
    }

    fn begin_if_due(&mut self, name: &str, backoff: &mut Backoff, status: &Status, situation: &Situation) {
        if !backoff.start_attempt(Instant::now()) {
            return;
        }
        let why = error_text(self.begin(name, status, situation));
        if !why.is_empty() && why != backoff.why {
            log(format_args!("{name}: has no twin: {why}"));
        }
        backoff.why = why;
    }

    /// Collects the feeds that have ended, and cancels those that are in the way of xen-domctl.
    fn check_feeds(&mut self) {
        for (name, feed) in std::mem::take(&mut self.feeds) {
            if feed.thread.is_finished() {
                if let Some(backoff) = self.backoffs.get_mut(&name) {
                    backoff.note_end(&name, feed.thread.join().unwrap_or_default(), Instant::now());
                }
                continue;
            }
            if self.run.is_guarded(&name) {
                feed.canceller.cancel("xen-domctl is at work on the domain".into());
            }
            self.feeds.insert(name, feed);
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
            FeedPlan { from: status.node.clone(), to: to.into(), address, epoch: self.args.epoch, frontends, _share };
        self.start(name, guest, Some(order))
    }

    fn start(&mut self, name: &str, guest: Guest, order: Option<FeedPlan>) -> anyhow::Result<()> {
        let to = order.as_ref().map(|order| order.to.clone()).unwrap_or_default();
        let canceller = Arc::default();
        let feed = Feed { run: self.run.clone(), name: name.into(), guest, canceller: Arc::clone(&canceller) };
        let thread = thread::Builder::new().name("feed".into()).spawn(move || feed.run(order.as_ref()))?;
        self.feeds.insert(name.into(), RunningFeed { to, canceller, thread });
        Ok(())
    }

    fn address(&self, status: &Status, node: &str) -> anyhow::Result<SocketAddr> {
        let member = status.members.iter().find(|member| member.name == node);
        let address = member.and_then(|member| member.address.to_socket_addrs().ok()?.next());
        Ok(SocketAddr::new(address.with_context(|| format!("{node}: has no address"))?.ip(), self.args.port))
    }

    /// Takes many connections at once, because reading the cluster after each one would let a crowd fill the
    /// kernel's queue.
    fn accept(&self) {
        let callers = std::iter::from_fn(|| self.listener.as_ref()?.accept().ok());
        for (stream, peer) in callers.take(SEATS) {
            let run = self.run.clone();
            let cluster = Arc::clone(&self.cluster);
            let started = self.lobby.enter(&stream, peer.ip()).and_then(|seat| {
                thread::Builder::new()
                    .name("twin".into())
                    .spawn(move || serve_caller(stream, peer, seat, &run, &cluster))
            });
            if let Err(error) = started {
                warn_of_stranger(format_args!("{peer}: refused: {error}"));
            }
        }
    }
}
