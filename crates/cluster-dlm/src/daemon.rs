//! The main loop: reads the state of the cluster and the kernel, and carries out the actions from [`crate::decide`].

use std::collections::BTreeMap;
use std::os::fd::AsFd;
use std::time::{Duration, Instant};

use anyhow::Context;
use dlm_host::presence::Presence;
use dlm_host::{lockspaces, name};
use nines_cli::{Pulse, Ready, log};
use nines_sys::poll::poll_until;
use nix::errno::Errno;
use nix::poll::{PollFd, PollFlags};
use nix::sys::signal::Signal;

use crate::cluster::{Identity, Link};
use crate::decide::{Action, Cluster, Decider, Kernel, Phase};
use crate::kernel::{self, Events};
use crate::overdue::Overdue;
use crate::{Args, posix, targets};

/// Poll interval while a lockspace or an error exists. Watching keys does not show the loss of a host or of quorum.
const POLL_INTERVAL: Duration = Duration::from_secs(1);

/// Runs until a signal arrives. A kernel error ends the daemon; its next run starts from the kernel's state.
pub fn run(args: &Args, presence: &Presence) -> anyhow::Result<()> {
    let signals = nines_sys::proc::signal_fd(&[Signal::SIGTERM, Signal::SIGINT])?;
    let events = Events::open()?;
    let _monitor = kernel::open()?;
    posix::serve(args.socket.clone())?;
    let mut daemon = Daemon {
        args,
        presence,
        events,
        ready: Some(Ready::new(args.ready_fd)),
        link: None,
        decider: Decider::default(),
        overdue: Overdue::default(),
        new_since: BTreeMap::new(),
        waits: BTreeMap::new(),
        trouble: String::new(),
    };

    let mut pulse = Pulse::start("cluster-dlm", args.socket.as_deref());
    while signals.read_signal()?.is_none() {
        let pause = daemon.turn()?;
        pulse.beat();
        let watch = daemon.link.as_ref().map(|link| link.watch.as_fd());
        let fds = [signals.as_fd(), daemon.events.as_fd()].into_iter().chain(watch);
        let mut fds: Vec<_> = fds.map(|fd| PollFd::new(fd, PollFlags::POLLIN)).collect();
        poll_until(&mut fds, Some(Instant::now() + pause)).context("poll")?;
    }

    pulse.end();
    for space in lockspaces() {
        log(format_args!("{space}: this lockspace is blocked until cluster-dlm runs again"));
    }
    Ok(())
}

/// The state of the main loop.
struct Daemon<'a> {
    args: &'a Args,
    presence: &'a Presence,
    events: Events,
    /// The readiness notification. `None` after it was sent, which happens when the kernel knows this host's identity.
    ready: Option<Ready>,
    /// The connections to cluster-join. `None` until they are opened, and after an error.
    link: Option<Link>,
    decider: Decider,
    overdue: Overdue,
    /// When each new lockspace was first seen, by its `Lockspace::instance`.
    new_since: BTreeMap<u64, Instant>,
    /// The last logged reason why each lockspace waits. It prevents repeated messages.
    waits: BTreeMap<String, String>,
    /// The last logged error, for the same purpose.
    trouble: String,
}

impl Daemon<'_> {
    /// Runs the loop's body once. Returns the longest time that may pass before the next call.
    fn turn(&mut self) -> anyhow::Result<Duration> {
        let cluster = match self.read_cluster() {
            Ok((me, cluster)) => {
                self.set_identity(&me)?;
                cluster
            }
            Err(error) => {
                self.disconnect(&error);
                None
            }
        };

        let (kernel, has_news) = self.read_kernel()?;
        if let Some(cluster) = &cluster {
            self.overdue.request_fencings(cluster, self.args.socket.as_deref());
        }
        let actions = self.decider.step(&kernel, cluster.as_ref());
        for action in actions {
            self.change_kernel(&action, &kernel)?;
            if let Some(cluster) = &cluster
                && let Err(error) = self.change_key(&action, cluster.node)
            {
                self.disconnect(&error);
                break;
            }
        }

        if self.link.is_some() {
            self.trouble.clear();
        }
        let is_idle = kernel.spaces.is_empty() && self.link.is_some() && cluster.is_some_and(|cluster| cluster.quorate);
        if has_news {
            return Ok(Duration::ZERO);
        }
        Ok(if is_idle { Pulse::LONGEST_WAIT } else { POLL_INTERVAL })
    }

    fn read_cluster(&mut self) -> anyhow::Result<(Identity, Option<Cluster>)> {
        let link = match &mut self.link {
            Some(link) => link,
            None => self.link.insert(Link::connect(self.args.socket.as_deref())?),
        };
        link.read_state()
    }

    /// Gives the kernel this host's identity, and announces that the daemon is ready. Only the first call does that.
    fn set_identity(&mut self, me: &Identity) -> anyhow::Result<()> {
        let Some(ready) = self.ready.take() else { return Ok(()) };
        kernel::set_identity(&me.cluster, me.node, me.address)?;
        log(format_args!("running as node {} of cluster {}, at {}", me.node, me.cluster, me.address));
        self.presence.show_ready()?;
        Ok(ready.announce()?)
    }

    /// Closes the connections, which cancels their calls.
    fn disconnect(&mut self, error: &anyhow::Error) {
        self.link = None;
        let text = format!("{error:#}");
        if text != self.trouble {
            log(format_args!("{text}"));
            self.trouble = text;
        }
    }

    /// Reads the kernel's state. Also returns whether an event has arrived, in which case the state may be out of date.
    fn read_kernel(&mut self) -> anyhow::Result<(Kernel, bool)> {
        let mut kernel = kernel::read_state();
        // Read the events after the state. The "leave" event of an earlier lockspace of the same name is then read
        // while the present lockspace is still new, and is ignored.
        let news = self.events.take()?;
        let mut new_since = BTreeMap::new();
        for (name, space) in &mut kernel.spaces {
            if space.phase == Phase::Joined && news.ending.contains(name) {
                space.phase = Phase::Ending;
            } else if space.phase == Phase::New {
                let since = self.new_since.get(&space.instance).copied().unwrap_or_else(Instant::now);
                new_since.insert(space.instance, since);
                if since.elapsed().as_secs() >= self.args.timeout.into() {
                    space.phase = Phase::Overdue;
                }
            }
        }
        self.new_since = new_since;
        Ok((kernel, news.any))
    }

    fn change_kernel(&mut self, action: &Action, kernel: &Kernel) -> anyhow::Result<()> {
        match action {
            Action::Stop { space } => {
                kernel::stop(space)?;
                log(format_args!("{space}: stopped"));
                Ok(())
            }
            Action::Release { space } => {
                let waited_for = self.waits.remove(space).unwrap_or_else(|| "cluster-join".into());
                let (error, what) = match kernel.spaces[space].phase {
                    _ if !name::is_name(space) => (
                        Some(Errno::EINVAL),
                        "refused: a lockspace's name may have only letters, digits and +-.:_".into(),
                    ),
                    Phase::Overdue => {
                        (Some(Errno::ETIMEDOUT), format!("refused: has waited too long for {waited_for}"))
                    }
                    _ => (None, "left".into()),
                };
                log(format_args!("{space}: {what}"));
                kernel::release(space, error)
            }
            Action::RemoveNode { space, node } => kernel::remove_node(space, *node),
            Action::RemovePeer { node } => kernel::remove_peer(*node),
            Action::AddPeer { node, boot, address } => kernel::add_peer(*node, boot, *address),
            Action::Start { space, nodes } => {
                self.waits.remove(space);
                let list: Vec<_> = nodes.iter().map(u32::to_string).collect();
                log(format_args!("{space}: starts with the nodes {}", list.join(" ")));
                kernel::start(space, nodes, kernel.spaces[space].phase == Phase::New)
            }
            Action::Wait { space, why } => {
                let logged = self.waits.insert(space.clone(), why.clone());
                if logged.as_ref() != Some(why) {
                    log(format_args!("{space}: waits for {why}"));
                }
                Ok(())
            }
            Action::Publish { .. } | Action::Withdraw { .. } => Ok(()),
        }
    }

    fn change_key(&mut self, action: &Action, node: u32) -> anyhow::Result<()> {
        match (action, &mut self.link) {
            (Action::Publish { space, record }, Some(link)) => {
                targets::settle()?;
                link.publish(space, record)
            }
            (Action::Withdraw { space }, Some(link)) => link.withdraw(space, node),
            _ => Ok(()),
        }
    }
}
