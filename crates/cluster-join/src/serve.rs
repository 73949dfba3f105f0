//! Starts the daemon: reads cluster.conf, waits for a booting host, and sets up signals and real-time scheduling.

use std::collections::BTreeMap;
use std::fs;
use std::net::{SocketAddr, UdpSocket};
use std::os::fd::AsFd;
use std::os::unix::net::UnixStream;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Instant;

use anyhow::{Context, bail};
use cluster_conf::check::{Severity, check};
use cluster_conf::conf::KEY;
use cluster_conf::{ClusterNode, Conf, NodeId};
use cluster_engine::engine::Engine;
use cluster_engine::log::Identity;
use nines_cli::{Exit, Pulse, Ready, log, wait_until_there};
use nines_proto::session::Keyring;
use nix::poll::{PollFd, PollFlags, PollTimeout, poll};
use nix::sys::signal::Signal;
use nix::sys::signalfd::SignalFd;
use nix::sys::stat::{Mode, umask};

use crate::abandoned::Abandoned;
use crate::agents::Agents;
use crate::args::Args;
use crate::clock::Clock;
use crate::conffile::ConfFile;
use crate::control::Control;
use crate::count::Counters;
use crate::daemon::Daemon;
use crate::deadline::Filters;
use crate::disk::Disk;
use crate::files::Files;
use crate::holders;
use crate::late;
use crate::leftovers;
use crate::net::{Net, Place, Places, Setup, Times, first, wake_pair};
use crate::seal::Hook;
use crate::survivors;
use crate::writer::Writer;

/// While the host is booting, the pause between two checks for what the daemon needs, in milliseconds.
const POLL_INTERVAL_MS: u16 = 500;

/// Reads and checks cluster.conf.
///
/// # Errors
/// The file cannot be read, or has an error that [`Conf::parse`] finds.
pub fn read_conf(path: &Path) -> anyhow::Result<Conf> {
    Ok(Conf::parse(&path.display().to_string(), &cluster_conf::file::read(path)?)?)
}

/// Returns the configuration, and this host's node in it. A booting host may lack a disk, an address or its name. Then
/// the error is [`nines_cli::NotYet`].
fn host_as_configured(args: &Args) -> anyhow::Result<(Conf, ClusterNode)> {
    late::mounted(&args.conf())?;
    let conf = read_conf(&args.conf())?;
    let me = match &args.node {
        Some(name) => conf.find(name),
        None => own_node(&conf, &late::host_name()?),
    };
    let me = me.with_context(|| args.conf().display().to_string())?.clone();
    for path in [&key_path(args, &conf), &args.state, &args.socket] {
        late::mounted(path)?;
    }
    late::own_address(me.resolve(conf.port).map(|choices| first(&choices)))?;
    Ok((conf, me))
}

/// Finds this host's node. Tries in order: the node with the host's name, the only node with one of the host's
/// addresses, and the only node with a name like `HOST-hb`.
fn own_node<'a>(conf: &'a Conf, host: &str) -> anyhow::Result<&'a ClusterNode> {
    let error = match conf.find(host) {
        Ok(node) => return Ok(node),
        Err(error) => error,
    };
    if let Some(node) = only_node(conf, has_address_here) {
        return Ok(node);
    }
    let prefix = format!("{}-", host.split('.').next().unwrap_or_default().to_ascii_lowercase());
    only_node(conf, |node| node.name.to_ascii_lowercase().starts_with(&prefix)).ok_or(error)
}

/// The node that `fits`, if exactly one does.
fn only_node(conf: &Conf, fits: impl Fn(&ClusterNode) -> bool) -> Option<&ClusterNode> {
    let fitting: Vec<_> = conf.nodes.iter().filter(|node| fits(node)).collect();
    match fitting[..] {
        [node] => Some(node),
        _ => None,
    }
}

fn has_address_here(node: &ClusterNode) -> bool {
    let is_here = |address: &SocketAddr| !address.ip().is_loopback() && UdpSocket::bind(address).is_ok();
    node.resolve(0).is_ok_and(|[addresses, _]| addresses.iter().any(is_here))
}

/// Calls [`host_as_configured`] again and again while the host is still booting. `None`: a signal told the daemon to
/// stop.
fn wait_for_host(args: &Args, signals: &SignalFd) -> anyhow::Result<Option<(Conf, ClusterNode)>> {
    // Waits for the poll interval. Returns false if a signal tells the daemon to stop.
    let pause = || {
        poll(&mut [PollFd::new(signals.as_fd(), PollFlags::POLLIN)], PollTimeout::from(POLL_INTERVAL_MS))
            .context("poll")?;
        while let Some(signal) = signals.read_signal()? {
            if signal.ssi_signo != Signal::SIGHUP as u32 {
                return Ok(false);
            }
        }
        Ok(true)
    };
    wait_until_there(|| host_as_configured(args), pause)
}

fn key_path(args: &Args, conf: &Conf) -> PathBuf {
    args.key.clone().unwrap_or_else(|| conf.key())
}

/// Runs the daemon until it is told to stop.
///
/// # Errors
/// The configuration or the state directory cannot be used, or the disk fails.
pub fn serve(args: &Args) -> anyhow::Result<Exit> {
    // Block the signals before any thread starts. Otherwise such a thread could receive them.
    let signals = nines_sys::proc::signal_fd(&[Signal::SIGTERM, Signal::SIGINT, Signal::SIGHUP])?;
    umask(Mode::from_bits_truncate(0o077));
    let Some((conf, me)) = wait_for_host(args, &signals)? else { return Ok(Exit::Ok) };
    for warning in &conf.warnings {
        log(format_args!("{warning}"));
    }
    // `cluster-conf update` refuses a file with such errors, but the first file of a cluster is installed without it.
    // So the errors are logged here.
    for finding in check(&conf.text, None).findings.iter().filter(|finding| finding.severity == Severity::Error) {
        log(format_args!("{}:{}:{}: {}", args.conf().display(), finding.line, finding.column, finding.what));
    }
    let realtime = if args.no_realtime { false } else { become_realtime() };
    let mut daemon = Daemon::start(args, &conf, me.id, realtime, signals)?;
    log(format_args!("node {} of cluster {}", me.name, conf.name));
    Ready::new(args.ready_fd).announce().context("--ready-fd")?;
    crate::pulses::watch(args.socket.clone()).context("cannot start the thread that watches this host's daemons")?;
    let mut pulse = Pulse::start("cluster-join", Some(&args.socket));
    let exit = daemon.run(&mut pulse)?;
    pulse.end();
    Ok(exit)
}

/// Locks the memory, and gives this thread real-time priority, so that it runs even if the host is busy. Returns
/// whether the priority was granted. If not, the threads of the network do not ask for it.
fn become_realtime() -> bool {
    if let Err(error) = nines_sys::proc::lock_memory() {
        log(format_args!("memory is not locked, so other nodes may fence this host when it is busy: {error}"));
    }
    match nines_sys::proc::run_realtime() {
        Ok(()) => true,
        Err(error) => {
            log(format_args!("no real-time scheduling, so other nodes may fence this host when it is busy: {error}"));
            false
        }
    }
}

fn random() -> anyhow::Result<u64> {
    let mut bytes = [0; 8];
    getrandom::fill(&mut bytes).map_err(|error| anyhow::anyhow!("getrandom: {error}"))?;
    Ok(u64::from_le_bytes(bytes))
}

impl Daemon {
    fn start(args: &Args, conf: &Conf, me: NodeId, realtime: bool, signals: SignalFd) -> anyhow::Result<Self> {
        let path = key_path(args, conf);
        let keys = Keyring::load(&path)?;
        let wanted = Identity::new(conf, me, format!("{:016x}{:016x}", random()?, random()?));
        let (files, identity, loaded) = Files::open(&args.state, &wanted)?;
        if let Some(reset) = files.former_reset()? {
            log(format_args!("the previous cluster-join announced that this host would be reset by {reset}"));
        }

        // The slow steps run in parallel: the previous run may have left an armed watchdog, which nobody feeds until
        // the daemon has started.
        let begun = Instant::now();
        let socket = args.socket.clone();
        let former = holders::read(&socket).with_context(|| format!("{}", holders::file(&socket).display()))?;
        if UnixStream::connect(&socket).is_ok() {
            // Another daemon is running, so this daemon must not touch its clients.
            bail!("{}: another cluster-join already listens on this socket", socket.display());
        }
        let (waker, helpers) = wake_pair().context("eventfd")?;
        let waker = Arc::new(waker);
        let survivors = survivors::watch(former.clone(), Arc::clone(&waker));
        let survivors =
            survivors.context("cannot start the thread that watches the previous cluster-join's lock holders")?;
        let leftovers = leftovers::watch(args.leftovers.clone(), Arc::clone(&waker));
        let leftovers = leftovers.context("cannot start the thread that runs the leftovers.d programs")?;
        let (places, wrong) = Places::known(conf, me)?;
        for what in wrong {
            log(format_args!("{what}"));
        }
        let found = leftovers::wait_for_first_list(&leftovers, begun);
        let survived = survivors::wait_for_their_end(&survivors, begun);

        let boot = match &args.boot {
            Some(boot) => boot.clone(),
            None => fs::read_to_string("/proc/sys/kernel/random/boot_id").context("boot_id")?.trim_end().to_owned(),
        };
        let clock = Clock::start();
        let now = clock.now();
        let mut engine = Engine::new(conf.clone(), identity, boot, loaded, random()?, now)
            .with_context(|| args.state.display().to_string())?;
        engine.set_addresses(places.addresses(me));
        engine.set_leftovers(found);
        let hook = Hook::new(args.seal.clone(), &args.socket, Arc::clone(&waker));
        if hook.may_have_sealed() {
            engine.found_sealed();
        }
        let filters = Filters::start(args.seal.clone(), &args.socket, realtime, Arc::clone(&waker))?;
        let former = if survived.is_empty() { Vec::new() } else { former };
        engine.set_former_programs(survived);

        let mut known: BTreeMap<NodeId, Place> =
            places.others.iter().map(|place| (place.node, place.clone())).collect();
        known.insert(me, Place::new(conf, me, places.own.clone()));
        let session_nodes: Vec<NodeId> = conf.nodes.iter().map(|node| node.id).filter(|node| *node != me).collect();
        let has_all_addresses = session_nodes.iter().all(|node| known.contains_key(node));
        let unresolved = if has_all_addresses { None } else { Some(conf.clone()) };
        let usual_key = if args.key.is_none() { Some(KEY.into()) } else { None };
        let file = ConfFile::start(&args.conf(), me, usual_key, unresolved).context("conf")?;
        let counters = Arc::<Counters>::default();
        let control = Control::bind(&args.socket, args.group.as_deref(), Arc::clone(&counters), former)?;
        let times = Times::of(conf);
        let hello = engine.hello();
        let run = random()?;
        let setup = Setup { keys, times, hello, counters: Arc::clone(&counters), realtime, run };
        let (net, arrivals, wakeup) = Net::start(places, setup)?;
        let abandoned = Abandoned::new(Arc::clone(&waker));
        let writer = Writer::start(files, realtime, Arc::clone(&waker))
            .context("cannot start the thread that writes the cluster's log")?;
        let agents = Agents::new(Arc::clone(&waker));
        agents.learn(conf);
        Ok(Self {
            engine,
            writer,
            disk: Disk::new(&args.state),
            unwritten: None,
            net,
            arrivals,
            wakeup,
            control,
            counters,
            keys: path,
            signals,
            clock,
            hello_at: now.ms,
            addresses_at: now.ms,
            next_session_nodes: None,
            listen_retry_at: 0,
            agents,
            realtime,
            watchdog: None,
            armed: None,
            client_events: Vec::new(),
            hook,
            filters,
            leftovers,
            survivors,
            abandoned,
            helpers,
            waker,
            file,
            me,
            known,
            session_nodes,
            times,
            stop: false,
        })
    }
}
