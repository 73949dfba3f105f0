//! `xen-domctl receive`: the daemon that receives domains and commands from other hosts. Each connection has a thread.

pub mod late;
mod server;

use std::net::{IpAddr, SocketAddr, TcpListener, TcpStream};
use std::os::fd::AsFd;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::{Duration, Instant};
use std::{io, thread};

use anyhow::{Context as _, anyhow};
use nines_cli::{Exit, No, Pulse, Ready, log, warn_of_stranger};
use nines_proto::session::lobby::{Lobby, Seat, speaks};
use nines_proto::session::{Keyring, Session};
use nines_sys::poll::poll_until;
use nix::poll::{PollFd, PollFlags};
use replica::KeeperLock;
use xen_host::identity::Identity;
use xen_host::notes::{Guard, RunDir};
use xen_host::{domain, needs, processor};

use crate::cluster::{Cluster, conf};
use crate::context::Context;
use crate::migrate::destination::driver::Admitted;
use crate::migrate::link;
use crate::migrate::message::{Hello, Lock, Outcome, PURPOSE, ToSource, VERSION, Welcome};
use crate::migrate::sweep::{sweep, sweep_later};
use crate::{args, migrate, remote, xendomains};
use server::Server;

/// At most this many migrations run at a time. Each builds a domain, and all share one network.
const MAX_MIGRATIONS: usize = 4;
/// At most this many commands of other hosts run at a time. A console may stay open for days.
const MAX_COMMANDS: usize = 64;
/// Delay after a failed accept(2).
const ACCEPT_RETRY_DELAY: Duration = Duration::from_millis(200);

#[derive(Debug, clap::Args)]
pub struct Options {
    /// Address to listen on [default: this host's address in the cluster]
    #[arg(long, value_name = "ADDR")]
    listen: Option<IpAddr>,
    /// TCP port to listen on
    #[arg(long, default_value_t = migrate::PORT)]
    port: u16,
    #[command(flatten)]
    session: args::Session,
    /// File descriptor that gets a newline when the daemon is ready
    #[arg(long, value_name = "N")]
    ready_fd: Option<u32>,
}

/// Serves until a signal arrives. Then it cancels each migration that has not got the source's "go", and finishes the
/// rest.
pub fn receive(context: &Context, options: &Options) -> anyhow::Result<Exit> {
    let Some((node, own_address)) = late::wait_for(context, || late::own_address(context))? else {
        return Ok(Exit::Ok);
    };
    // Each connection reads the keys again, so a new key counts at once. Reading them here too reports a bad key early.
    let keys = || conf::keys(options.session.key.clone(), options.session.conf.clone());
    keys()?;
    xendomains::warn();
    let run = RunDir::open()?;
    let swept = sweep(context, &run);

    let address = SocketAddr::new(options.listen.unwrap_or(own_address), options.port);
    let Some(listener) = late::wait_for(context, || late::listen(address))? else { return Ok(Exit::Ok) };
    let mut listeners = vec![listener];
    if options.listen.is_none() {
        listeners.extend(late::listen_at_others(&node, address));
    }
    for listener in &listeners {
        listener.set_nonblocking(true)?;
        link::make_room(listener);
        log(format_args!("receiving domains on {}", listener.local_addr()?));
    }
    Ready::new(options.ready_fd).announce().context("ready-fd")?;

    // The lobby limits the connections that have not authenticated yet.
    let lobby = Lobby::default();
    let migrations = AtomicUsize::new(0);
    let commands = AtomicUsize::new(0);
    // Every migration watches the read end of this pipe. Closing the write end tells them that the daemon is ending.
    let (stopped, stop) = io::pipe()?;
    let server = Server { socket: context.socket.as_deref(), files: &options.session, stopped: stopped.as_fd() };
    thread::scope(|scope| {
        if let Err(error) = swept {
            log(format_args!("cannot clean up after earlier migrations until the cluster answers: {error:#}"));
            let later = || sweep_later(context, &run, &stopped);
            thread::Builder::new().name("sweep".into()).spawn_scoped(scope, later)?;
        }

        // The pulse shows cluster-join that this loop still turns.
        let mut pulse = Pulse::start("xen-receive", context.socket.as_deref());
        while let Some(listener) = next_caller(context, &mut listeners, &mut pulse) {
            let (stream, peer) = match listener.accept() {
                Ok(accepted) => accepted,
                // The connection may be gone already, or there is no file descriptor left. The next one may succeed.
                Err(error) => {
                    if error.kind() != io::ErrorKind::WouldBlock {
                        warn_of_stranger(format_args!("{address}: {error}"));
                        // Sleep to avoid a busy loop: the connection stays queued until a descriptor is free.
                        thread::sleep(ACCEPT_RETRY_DELAY);
                    }
                    continue;
                }
            };
            let Ok(seat) = lobby.enter(&stream, peer.ip()) else {
                warn_of_stranger(format_args!("{peer}: refused: no file descriptor is left"));
                continue;
            };

            let keys = keys();
            let migrations = &migrations;
            let commands = &commands;
            let server = &server;
            let stopped = &stopped;
            let node = node.clone();
            let handler = move || {
                let greeted = match keys.and_then(|keys| greet(stream, seat, peer, &keys, node)) {
                    Ok(Some(greeted)) => greeted,
                    Ok(None) => return,
                    Err(error) => return warn_of_stranger(format_args!("{error:#}")),
                };
                let served = if greeted.hello.version == remote::VERSION {
                    let slot = Slot::take(commands, MAX_COMMANDS);
                    let Greeted { session, hello, .. } = greeted;
                    let served = server.serve(session, &hello, slot.is_some());
                    served.with_context(|| format!("{}: cannot serve a command from {peer}", hello.domain))
                } else {
                    migrate_here(context, greeted, peer, migrations, stopped)
                };
                if let Err(error) = served {
                    log(format_args!("{error:#}"));
                }
            };
            if let Err(error) = thread::Builder::new().name("migration".into()).spawn_scoped(scope, handler) {
                warn_of_stranger(format_args!("{peer}: refused: {error}"));
            }
        }

        pulse.end();
        lobby.clear();
        drop(stop);
        anyhow::Ok(())
    })?;
    Ok(Exit::Ok)
}

/// Waits for a listener that has a connection. `None`: a signal asks this program to end.
fn next_caller<'a>(context: &Context, listeners: &'a mut [TcpListener], pulse: &mut Pulse) -> Option<&'a TcpListener> {
    // They take turns, so that a crowd at one address does not keep the callers of another one waiting.
    listeners.rotate_left(1);
    let fds = std::iter::once(context.signals.as_fd()).chain(listeners.iter().map(AsFd::as_fd));
    let mut fds: Vec<_> = fds.map(|fd| PollFd::new(fd, PollFlags::POLLIN)).collect();
    pulse.beat();
    while !poll_until(&mut fds, Some(Instant::now() + Pulse::LONGEST_WAIT)).ok()? {
        pulse.beat();
    }
    match fds.iter().position(|fd| fd.any().unwrap_or(false))? {
        0 => None,
        ready => listeners.get(ready - 1),
    }
}

/// One slot of a counting semaphore. Dropping the value frees the slot.
struct Slot<'a>(&'a AtomicUsize);

impl<'a> Slot<'a> {
    fn take(count: &'a AtomicUsize, most: usize) -> Option<Self> {
        let taken = count.fetch_update(Ordering::SeqCst, Ordering::SeqCst, |count| (count < most).then_some(count + 1));
        taken.ok().map(|_| Self(count))
    }
}

impl Drop for Slot<'_> {
    fn drop(&mut self) {
        self.0.fetch_sub(1, Ordering::SeqCst);
    }
}

/// An authenticated connection, and the caller's greeting.
struct Greeted {
    session: Session,
    hello: Hello,
    /// This host's name.
    node: String,
}

/// Authenticates a connection, and exchanges the greetings. Until then, nothing is asked of cluster-join for the caller.
/// `None`: the caller has only tried the port.
fn greet(
    stream: TcpStream,
    _seat: Seat,
    peer: SocketAddr,
    keys: &Keyring,
    node: String,
) -> anyhow::Result<Option<Greeted>> {
    stream.set_nonblocking(false)?;
    link::prepare(&stream)?;
    if !speaks(&stream).with_context(|| peer.to_string())? {
        return Ok(None);
    }
    // This greeting is sent before the source's greeting has been read, so it cannot refuse anything. It only says
    // which host this is. A refusal is the first message after it.
    let welcome = Welcome {
        version: VERSION,
        node: node.clone(),
        keeps_copies: KeeperLock::is_running(),
        runs_commands: true,
        unpacks: true,
    };
    let session = Session::accept_any(stream, keys.keys(), PURPOSE, &link::encode_hello(&welcome))
        .with_context(|| peer.to_string())?;
    let hello: Hello = link::decode_hello(&session.hello)
        .with_context(|| format!("{peer}: has connected, but its first message cannot be read"))?;
    domain::check_name(&hello.domain).map_err(|cause| anyhow!("{peer}: {cause}"))?;
    Ok(Some(Greeted { session, hello, node }))
}

/// Runs a migration to this host, unless it is refused.
fn migrate_here(
    context: &Context,
    Greeted { mut session, hello, node }: Greeted,
    peer: SocketAddr,
    migrations: &AtomicUsize,
    stopped: &io::PipeReader,
) -> anyhow::Result<()> {
    link::established(session.sender.stream())?;
    let slot = Slot::take(migrations, MAX_MIGRATIONS);
    let admitted = match &slot {
        Some(_) => admit(context, &hello, &node),
        None => Err(No(format!("{node}: is receiving {MAX_MIGRATIONS} domains already: try again later")).into()),
    };
    let name = hello.domain.clone();
    match admitted {
        Ok((run, guard, cluster)) => {
            session.sender.send(&ToSource::Admitted.encode()).with_context(|| peer.to_string())?;
            log(format_args!("{name}: arriving from {}", hello.from));
            let admitted =
                Admitted { context, name: name.clone(), from: hello.from, run, guard, cluster, session, stopped };
            admitted.run().context(name)
        }
        Err(error) => {
            let reason = format!("{error:#}");
            let refusal = ToSource::Outcome(Outcome::Failed { reason, lock: Lock::Untouched });
            session.sender.send(&refusal.encode()).with_context(|| peer.to_string())?;
            Err(error.context(format!("{name} from {}: refused", hello.from)))
        }
    }
}

/// Checks whether this host can take the domain, as far as is known before the memory is sent.
fn admit(context: &Context, hello: &Hello, node: &str) -> anyhow::Result<(RunDir, Guard, Cluster)> {
    if hello.version != VERSION {
        return Err(
            No(format!("{node} speaks version {VERSION} of the migration protocol, not {}", hello.version)).into()
        );
    }
    let run = RunDir::open()?;
    let guard = run.guard(&hello.domain)?;
    // The source has given the domain's twin up, but that may still be here.
    xen_host::standby::ask(&run, &hello.domain, &guard, None)?;
    let mut cluster = context.cluster()?;
    needs::provide(&hello.needs)?;
    if let Some(missing) = needs::missing(&hello.needs, node) {
        let domain = &hello.domain;
        return Err(No(format!("{domain}: its next boot on {node} would fail without {missing}")).into());
    }
    processor::admit(&hello.domain, hello.cpu.as_ref(), node)?;
    match cluster.holder(&hello.domain)? {
        Some(holder) if holder.node == hello.from => {}
        Some(holder) => {
            return Err(No(format!("{}: is on {}, not on {}", hello.domain, holder.node, hello.from)).into());
        }
        // The local lock table may lag behind. If the source does not hold the lock, accepting its offer fails later.
        None => {}
    }
    if let Some(row) = context.xl.find(&Identity::of(&run, &hello.domain)?)?.first() {
        return Err(No(format!("{}: {} with id {} is on {node} already", hello.domain, row.name, row.id)).into());
    }
    Ok((run, guard, cluster))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn places_are_limited_and_come_back() {
        let count = AtomicUsize::new(0);
        let first = Slot::take(&count, 2);
        let second = Slot::take(&count, 2);
        assert!(first.is_some() && second.is_some() && Slot::take(&count, 2).is_none());
        drop(first);
        assert!(Slot::take(&count, 2).is_some());
    }
}
