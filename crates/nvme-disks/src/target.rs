//! Serves one exported disk: lets hosts connect, shuts them out, and waits for their late writes. A late write is one
//! that a host has given up on, but that is still queued here. Each export has its own locks, so a disk that hangs
//! holds up no other.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::thread;
use std::time::Duration;

use anyhow::{Context, bail, ensure};
use nines_cli::log;
use nines_proto::aoe::control::Refused;
use transport::nvme::Name;

use crate::daemon::Daemon;
use crate::medium::Medium;
use crate::state::Writer;
use crate::table::Line;
use crate::vouch::is_unbroken;
use crate::wire::{Call, Link, Reply, Ticket};
use crate::{locked, lost_cache, nvmet};

/// How long a host may take to connect with its ticket.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(90);

/// One address, such as `e0.1`, and the disk that is served there.
#[derive(Debug, Default)]
pub struct Export {
    pub address: String,
    /// The export's line in the table. `None`: the table does not have this address any more.
    pub line: Mutex<Option<Line>>,
    /// The open disk. `None`: it is not open. `Some(Err(_))`: it is refused, because this address had another disk.
    pub medium: Mutex<Option<Result<Arc<Medium>, Refused>>>,
    /// Set until `update` has seen the present `line`.
    pub is_due: AtomicBool,
    /// Held while a subsystem is made or removed.
    subsystem_lock: Mutex<()>,
    /// Held until the disk is flushed and that is saved, so that the daemon does not exit in between.
    ending: Mutex<()>,
}

impl Export {
    pub fn new(address: &str) -> Self {
        Self { address: address.into(), ..Self::default() }
    }

    /// The disk, if it is open and not refused.
    pub fn served(&self) -> Option<Arc<Medium>> {
        locked(&self.medium).clone()?.ok()
    }

    /// Opens or closes the disk as its line says, and closes the connections of hosts that have left cluster.conf.
    pub fn update(&self, daemon: &Daemon) -> anyhow::Result<()> {
        let is_due = self.is_due.swap(false, Ordering::SeqCst);
        let line = locked(&self.line).clone();
        // A link of udev may be missing for a moment.
        let is_in_table = |medium: &Medium| {
            let Some(line) = &line else { return false };
            let names_other_disk = line.path.canonicalize().is_ok_and(|path| path != medium.path);
            !names_other_disk
        };
        if let Some(medium) = self.served().filter(|medium| medium.is_there() && is_in_table(medium)) {
            let hosts = daemon.hosts();
            self.close(|name| !hosts.others.contains_key(&name.initiator))?;
            if is_due {
                let _subsystems = locked(&self.subsystem_lock);
                nvmet::connections(&self.address).iter().for_each(nvmet::measure);
            }
            return medium.note_label();
        }
        match line {
            Some(line) if self.served().is_none() => self.begin(daemon, &line),
            _ => self.end(daemon),
        }
    }

    /// Opens the disk, and begins to serve it.
    fn begin(&self, daemon: &Daemon, line: &Line) -> anyhow::Result<()> {
        let opened = Medium::open(line).with_context(|| line.path.display().to_string())?.map(Arc::new);
        // A daemon that was killed has left its connections. Those that were complete go on.
        let can_continue =
            |name: &Name| opened.as_ref().is_ok_and(|it| it.path == nvmet::disk(name)) && nvmet::is_served(name);
        self.close(|name| !can_continue(name) || nvmet::is_offered(name) || daemon.denies(name))?;
        if let Ok(medium) = &opened {
            self.assume_crash(daemon, medium)?;
        }

        *locked(&self.medium) = Some(opened.clone());
        if let Err(Refused { path, expected, .. }) = opened {
            bail!("{path} is not PV {expected}: name the right disk, or begin the line with --replaces {expected}");
        }
        log(format_args!("{}: exports {}", self.address, line.path.display()));
        Ok(())
    }

    /// A disk that has been in use counts as having lost its cache, if the files that would say so are missing.
    fn assume_crash(&self, daemon: &Daemon, medium: &Medium) -> anyhow::Result<()> {
        // A connection that has lasted shows that this host has not crashed since it last settled.
        if !medium.has_write_cache() || !nvmet::connections(&self.address).is_empty() || medium.label()?.is_none() {
            return Ok(());
        }
        let nodes = match medium.former_label()? {
            None => daemon.hosts().others.keys().cloned().collect(),
            // aoe-vblade leaves only the label, and has lost nothing. So no guest is ended for that.
            Some(_) if daemon.had_no_state_file => vec![String::new()],
            Some(_) => Vec::new(),
        };
        daemon.change(|state| state.writers.extend(nodes.iter().map(|node| Writer::unknown(&self.address, node))));
        Ok(())
    }

    /// Stops serving the disk. Its lock goes last.
    pub fn end(&self, daemon: &Daemon) -> anyhow::Result<()> {
        let _ending = locked(&self.ending);
        let medium = locked(&self.medium).take();
        self.close(|_| true)?;
        let Some(Ok(medium)) = medium else { return Ok(()) };
        let flushed = medium.disk.sync();
        daemon.change(|state| {
            let (ended, others): (BTreeSet<_>, _) =
                state.writers.iter().cloned().partition(|it| it.export == self.address && it.own_boot == daemon.boot);
            state.writers = others;
            // A disk that cannot be flushed has lost its cache, as in a crash.
            if flushed.is_err() {
                state.writers.extend(ended.into_iter().map(|it| Writer { own_boot: String::new(), ..it }));
            }
        });
        Ok(flushed?)
    }

    /// Ends these connections. Returns when none of their writes can land any more.
    pub fn close(&self, is_selected: impl Fn(&Name) -> bool) -> anyhow::Result<()> {
        let _subsystems = locked(&self.subsystem_lock);
        let selected: Vec<_> = nvmet::connections(&self.address).into_iter().filter(is_selected).collect();
        selected.iter().try_for_each(nvmet::cut).context("nvmet")?;
        selected.iter().try_for_each(nvmet::drain).context("nvmet")
    }

    /// Closes the connections that their hosts have given up. The host of an unbroken one still waits for its requests,
    /// and keeps its volumes until they have ended. Returns what [`lost_cache::record_loss`] does.
    pub fn settle(&self, daemon: &Daemon) -> anyhow::Result<BTreeMap<String, Vec<String>>> {
        self.close_broken(daemon)?;
        self.record_lost_cache(daemon)
    }

    fn close_broken(&self, daemon: &Daemon) -> anyhow::Result<()> {
        let mut used = {
            let _subsystems = locked(&self.subsystem_lock);
            nvmet::connections(&self.address)
        };
        used.retain(|name| !nvmet::is_offered(name));
        let hosts = &daemon.hosts();
        let mut broken = Vec::new();
        thread::scope(|scope| {
            let asked: Vec<_> = used.iter().map(|name| (name, scope.spawn(move || is_unbroken(hosts, name)))).collect();
            for (name, answer) in asked {
                let is_in_use = answer.join().unwrap_or(false);
                if !is_in_use {
                    broken.push(name);
                }
            }
        });
        self.close(|name| broken.contains(&name))
    }

    fn record_lost_cache(&self, daemon: &Daemon) -> anyhow::Result<BTreeMap<String, Vec<String>>> {
        let is_lost = |it: &Writer| it.export == self.address && it.own_boot != daemon.boot;
        let _subsystems = locked(&self.subsystem_lock);
        let writers: Vec<_> = daemon.state().writers.into_iter().filter(is_lost).collect();
        if writers.is_empty() {
            return Ok(BTreeMap::new());
        }
        let waiting = lost_cache::record_loss(&self.address, &writers)
            .context("this disk has lost its write cache, and the cluster has not recorded the loss yet")?;
        daemon.change(|state| state.writers.retain(|it| !is_lost(it) || waiting.contains_key(&it.node)));
        Ok(waiting)
    }

    /// Answers [`Call::Connect`].
    pub fn admit(
        &self,
        daemon: &Daemon,
        link: &mut Link,
        writer: Writer,
        takes_secret: bool,
        queues: u16,
    ) -> anyhow::Result<Reply> {
        let hosts = daemon.hosts();
        let initiator = writer.node.clone();
        let serial = new_serial()?;
        let name = Name { export: self.address.clone(), target: hosts.own.clone(), initiator, serial };
        ensure!(
            Name::parse(&name.to_string()).is_some(),
            "the nodes' names are too long for NVMe, or have invalid characters"
        );

        self.close(|former| former.initiator == writer.node)?;
        if let Some(domains) = self.settle(daemon)?.remove(&writer.node) {
            return Ok(Reply::Restart(domains));
        }

        let host = random()?;
        let secret = if takes_secret { Some(random()?) } else { None };
        let mut ticket = Ticket { nqn: name.to_string(), host, secret };
        let offered = self.offer(daemon, &name, writer, &mut ticket, hosts.address, queues);
        if let Err(error) = offered.and_then(|()| self.hand_over(link, &name, ticket)) {
            self.close(|it| *it == name)?;
            return Err(error);
        }
        Ok(Reply::Yes)
    }

    /// Makes the subsystem `name` for the holder of the ticket. `address` is this host's.
    fn offer(
        &self,
        daemon: &Daemon,
        name: &Name,
        writer: Writer,
        ticket: &mut Ticket,
        address: IpAddr,
        queues: u16,
    ) -> anyhow::Result<()> {
        let _subsystems = locked(&self.subsystem_lock);
        ensure!(!daemon.denies(name), "{} is denied until it has joined again", writer.node);
        let medium = self.served().context("is not exported")?;
        if medium.has_write_cache() {
            daemon.record_writer(writer).context("cannot record who writes to this disk's cache")?;
        }
        nvmet::open(name, ticket, &medium.path, address, queues)
    }

    /// Sends the ticket, and ends the offer when the other host has used it.
    fn hand_over(&self, link: &mut Link, name: &Name, ticket: Ticket) -> anyhow::Result<()> {
        link.send(&Reply::Ticket(ticket))?;
        let call = link.receive::<Call>(CONNECT_TIMEOUT)?;
        ensure!(call == Call::Connected, "the other host has not made the NVMe/TCP connection that it asked for");
        let _subsystems = locked(&self.subsystem_lock);
        ensure!(nvmet::is_served(name), "the NVMe/TCP connection was closed while it was being set up");
        Ok(nvmet::end_offer(name)?)
    }
}

/// A word that no other connection or question has.
pub fn new_serial() -> anyhow::Result<String> {
    Ok(format!("{:016x}", u64::from_le_bytes(random()?)))
}

fn random<const N: usize>() -> anyhow::Result<[u8; N]> {
    let mut bytes = [0; N];
    getrandom::fill(&mut bytes).map_err(anyhow::Error::msg)?;
    Ok(bytes)
}
