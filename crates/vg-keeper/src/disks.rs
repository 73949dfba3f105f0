//! Monitors the AoE disks that domains use or may need. aoe-warm(8) keeps each disk open and reads it, so the driver
//! notices at once when a disk stops answering. aoe-flush(8) fails the disk when [`Silent::is_dead`] says so.
//!
//! The monitor has its own thread, because the main loop may block for seconds on xl or on a quorum read.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::process::{Child, Command, Stdio};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, Instant};
use std::{fs, io, thread};

use aoe_driver::{control, in_use, paths, sysfs};
use nines_cli::log;
use nines_proto::ctl::{Client, ClientError};
use nines_proto::records::keys;
use nines_sys::child::Running;
use nines_sys::dm::Control;
use nines_sys::proc::{die_with_parent, unblock_signals};
use nix::sys::signal::Signal;
use replica::gate::BEHIND;

use crate::known::Known;
use crate::revive::{holders, is_shielded};
use crate::silence::Silent;
use crate::trouble::Trouble;

/// Polling interval for the disks' I/O counters. The kernel sends no event when a request is late.
const LOOK: Duration = Duration::from_millis(250);
/// Time between two searches for new disks.
const SEARCH: Duration = Duration::from_secs(3);
/// Time between two reads of aoe-warm, in seconds.
const READS: &str = "0.5";
/// How long aoe-flush may take. It gives up by itself after 30 seconds.
const FLUSH: Duration = Duration::from_secs(40);
const OUTPUT: usize = 4 << 10;

/// Starts the thread. It ends with the process, and so does each aoe-warm.
///
/// # Errors
/// The system allows no more threads.
pub fn watch(socket: Option<PathBuf>) -> io::Result<Targets> {
    let targets = Targets::default();
    let mut disks = Disks { socket, disks: BTreeMap::new(), targets: targets.clone(), trouble: Trouble::default() };
    thread::Builder::new().name("disks".into()).spawn(move || disks.run())?;
    Ok(targets)
}

/// The Ethernet address of each AoE disk's target, by the disk's name. It is kept here because aoe-warm has the driver
/// remove a failed disk.
#[derive(Clone, Default)]
pub struct Targets(Arc<Mutex<BTreeMap<String, String>>>);

impl Targets {
    fn note(&self, names: &[String]) {
        let macs = names.iter().map(|name| (name.clone(), mac(name))).filter(|(_, mac)| !mac.is_empty());
        self.0.lock().unwrap_or_else(PoisonError::into_inner).extend(macs);
    }

    /// The address of each disk's target, and whether the disk is up.
    pub fn states(&self) -> Vec<(String, bool)> {
        let macs = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        macs.iter().map(|(name, mac)| (mac.clone(), sysfs::is_up(name))).collect()
    }
}

struct Disks {
    socket: Option<PathBuf>,
    /// The watched disks, by name, such as `e0.1`.
    disks: BTreeMap<String, Disk>,
    targets: Targets,
    trouble: Trouble,
}

struct Disk {
    warm: Child,
    /// The count of finished requests, and when it last changed. `None`: the disk is idle.
    busy: Option<(u64, Instant)>,
}

impl Disks {
    fn run(&mut self) {
        loop {
            self.search();
            let next = Instant::now() + SEARCH;
            while Instant::now() < next {
                thread::sleep(if self.disks.is_empty() { SEARCH } else { LOOK });
                self.fail_dead();
            }
        }
    }

    /// Starts aoe-warm for the disks behind gates, and for all disks that the cluster's hosts export. Even a host
    /// without domains needs those disks open, because it may have to start domains in a failover.
    fn search(&mut self) {
        self.disks.retain(|_, disk| matches!(disk.warm.try_wait(), Ok(None)));
        // Trigger a discovery. By itself the driver looks for a lost disk only once a minute.
        if !self.disks.keys().all(|name| sysfs::is_up(name))
            && let Err(error) = control::write(&paths::etherd().join("discover"), b"\n")
        {
            self.trouble.report("", &format!("{error:#}"));
        }
        let all: Vec<_> = sysfs::devices(&paths::sysfs()).into_iter().flatten().map(|device| device.name).collect();
        self.targets.note(&all);
        let new: Vec<_> = all.into_iter().filter(|name| !self.disks.contains_key(name)).collect();
        if new.is_empty() {
            return;
        }
        let known = self.hosts().unwrap_or_default();
        let has_gate = |name: &str| users(name).iter().any(|uuid| uuid.ends_with(BEHIND));
        for name in new.into_iter().filter(|name| known.macs.contains_key(&mac(name)) || has_gate(name)) {
            let mut command = Command::new("aoe-warm");
            // Remove `NOTIFY_SOCKET`, because systemd complains if a child of the daemon reports that it is ready.
            command.args(["--interval", READS, &name]).stdin(Stdio::null()).env_remove("NOTIFY_SOCKET");
            match unblock_signals(die_with_parent(&mut command, Signal::SIGTERM)).spawn() {
                Ok(warm) => drop(self.disks.insert(name, Disk { warm, busy: None })),
                Err(error) => {
                    self.trouble.report("", &format!("aoe-warm: {error}: a lost host may stop guests for 15 seconds"));
                }
            }
        }
    }

    fn fail_dead(&mut self) {
        let silent: Vec<_> =
            self.disks.iter_mut().filter_map(|(name, disk)| Some((name.clone(), disk.silence(name)?))).collect();
        if silent.is_empty() {
            return;
        }
        // Ignore the error: the main loop already logs when cluster-join does not answer.
        let Ok(known) = self.hosts() else { return };
        let dead: Vec<_> =
            silent.iter().filter(|(_, disk)| disk.is_dead(&known)).map(|(name, _)| name.as_str()).collect();
        if dead.is_empty() {
            return;
        }
        match flush(&dead) {
            Ok(()) => {
                self.trouble = Trouble::default();
                log(format_args!("{}: given up, because its host is lost", dead.join(" ")));
            }
            Err(error) => self.trouble.report("", &format!("{}: not given up yet: {error}", dead.join(" "))),
        }
    }

    fn hosts(&self) -> Result<Known, ClientError> {
        let mut client = Client::connect(self.socket.as_deref())?;
        let status = client.status()?;
        let (_, reports) = client.keys(&keys::host(""), true)?;
        Ok(Known::read(&status, &reports, &[]).0)
    }
}

impl Disk {
    /// How long the disk has been silent. `None`: the disk is idle, or a request has finished since the last check.
    fn silence(&mut self, name: &str) -> Option<Silent> {
        let load = sysfs::load(name);
        match self.busy {
            Some((ended, since)) if load.under_way > 0 && load.ended == ended && sysfs::is_up(name) => {
                Some(Silent { mac: mac(name), time: since.elapsed(), is_exposed: is_exposed(name) })
            }
            _ => {
                self.busy = (load.under_way > 0).then(|| (load.ended, Instant::now()));
                None
            }
        }
    }
}

fn flush(names: &[&str]) -> io::Result<()> {
    let mut command = Command::new("aoe-flush");
    let mut running = Running::start(command.arg("--dead").args(names).stderr(Stdio::piped()), Vec::new(), OUTPUT)?;
    match running.wait(Instant::now() + FLUSH)? {
        Some(status) if status.success() => Ok(()),
        Some(_) => Err(io::Error::other(running.last_line())),
        None => Err(io::Error::other("aoe-flush takes too long")),
    }
}

fn mac(name: &str) -> String {
    fs::read_to_string(paths::device(name).join("mac")).unwrap_or_default().trim().to_owned()
}

fn users(name: &str) -> Vec<String> {
    holders(&paths::device(name)).unwrap_or_default()
}

/// Whether something uses the disk without a gate, and so would get I/O errors if the disk were failed.
fn is_exposed(name: &str) -> bool {
    let users = users(name);
    if users.is_empty() {
        return in_use(name.as_ref());
    }
    !Control::open().is_ok_and(|control| users.iter().all(|uuid| is_shielded(&control, uuid)))
}
