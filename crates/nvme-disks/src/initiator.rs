//! Connects this host to the disks that one other host exports, and reconnects a disk whose connection has broken. The
//! kernel is told never to reconnect by itself, because a write of the former connection could then land after a newer
//! one.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io::{self, Write};
use std::path::Path;
use std::process::Command;
use std::thread::{self, JoinHandle};
use std::time::{Duration, Instant};

use anyhow::{Context, bail, ensure};
use nines_cli::{clean, log};
use nines_sys::child::output;
use nines_sys::poll::Polling;
use transport::folder::entries;
use transport::nvme::{Name, Note, PORT};

use crate::daemon::{Daemon, ROUND_INTERVAL};
use crate::log_once;
use crate::wire::{Call, Link, QUEUES, REPLY_TIMEOUT, Reply, Ticket, dial};

const FABRICS: &str = "/dev/nvme-fabrics";
/// Time between two questions for new disks, while none is missing.
const SEARCH_INTERVAL: Duration = Duration::from_secs(5);
/// How long each round keeps asking a host that offers no disk. A host that has just booted may still be opening its disks.
const BOOT_GRACE_PERIOD: Duration = Duration::from_secs(10);
/// How long the other host's disk may take for the requests of former connections.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(600);
/// After this many seconds of silence the kernel gives a connection up. The aoe driver gets as many.
const KEEP_ALIVE_SECONDS: u32 = 8;

/// Keeps the disks of the host `node` connected. Runs until that host has left cluster.conf.
pub fn follow(daemon: &'static Daemon, node: &str) {
    let mut exports = Vec::<String>::new();
    let mut asked: Option<Instant> = None;
    let mut last_list_error = String::new();
    // A thread for each disk, because one that hangs must not hold the others up.
    let mut tries: BTreeMap<String, JoinHandle<String>> = BTreeMap::new();
    // When the host last had a disk, or did not answer.
    let mut last_had_disks = Instant::now();
    while daemon.hosts().others.contains_key(node) {
        let next = Instant::now() + ROUND_INTERVAL;
        let is_urgent = if exports.is_empty() {
            last_had_disks.elapsed() < BOOT_GRACE_PERIOD
        } else {
            exports.iter().any(|export| is_missing(export))
        };
        if is_urgent || asked.is_none_or(|at| at.elapsed() >= SEARCH_INTERVAL) {
            asked = Some(Instant::now());
            let reply = Link::to(&daemon.hosts(), node).and_then(|mut link| link.call(&Call::List, REPLY_TIMEOUT));
            if reply.is_err() || !exports.is_empty() {
                last_had_disks = Instant::now();
            }
            exports = if let Ok(Reply::Exports(exports)) = &reply { exports.clone() } else { Vec::new() };
            log_once(&mut last_list_error, node, reply.map(drop));
        }

        for export in &exports {
            if tries.get(export).is_none_or(JoinHandle::is_finished) && is_missing(export) {
                let last_error = tries.remove(export).and_then(|it| it.join().ok()).unwrap_or_default();
                if let Ok(thread) = start_connecting(daemon, node.to_owned(), export.clone(), last_error) {
                    tries.insert(export.clone(), thread);
                }
            }
        }
        thread::sleep(next.saturating_duration_since(Instant::now()));
    }
}

fn is_missing(export: &str) -> bool {
    !Note::all().iter().any(|note| note.name.export == export && note.is_live())
}

/// Starts a thread that connects one disk. The thread logs its error unless that equals `last_error`, and returns it.
fn start_connecting(
    daemon: &'static Daemon,
    node: String,
    export: String,
    mut last_error: String,
) -> io::Result<JoinHandle<String>> {
    thread::Builder::new().name("connect".into()).spawn(move || {
        let connected = connect(daemon, &node, &export);
        log_once(&mut last_error, &clean(&format!("{export} of {node}")), connected);
        last_error
    })
}

fn connect(daemon: &Daemon, node: &str, export: &str) -> anyhow::Result<()> {
    aoe_driver::sysfs::address(export).context("not an export's address such as e0.1")?;
    ensure!(
        !aoe_driver::paths::device(export).exists(),
        "the aoe driver still has a device of this name: see aoe-flush(8)"
    );

    let hosts = daemon.hosts();
    let nodeid = daemon.hosts().own_id();
    // Linux 6.1 lists the option even if it was built without it.
    let takes_secret = Path::new("/sys/module/nvme_auth").exists()
        && fs::read_to_string(FABRICS).is_ok_and(|options| options.contains("dhchap_secret"));
    let mut link = Link::to(&hosts, node)?;
    let call =
        Call::Connect { export: export.into(), boot: daemon.boot.clone(), takes_secret, nodeid, queues: queues() };
    let ticket = match link.call(&call, DRAIN_TIMEOUT)? {
        Reply::Ticket(ticket) => ticket,
        Reply::Restart(domains) => return domains.iter().try_for_each(|domain| restart(domain, node)),
        _ => bail!("unexpected answer from the exporting host"),
    };
    let name = Name::parse(&ticket.nqn)
        .filter(|name| name.export == export && name.target == node)
        .context("the exporting host has sent an invalid NQN")?;

    // The kernel would wait for minutes at a firewall, and make no other connection meanwhile.
    dial(&hosts, node, PORT)?;
    let route = format!("traddr={},trsvcid={PORT},host_traddr={}", hosts.address_of(node)?, hosts.address);
    let note = attach(&name, &ticket, &route)?;
    link.call(&Call::Connected, DRAIN_TIMEOUT)?;
    daemon.devices.add(note)?;
    log(format_args!("{export}: connected to {node}"));
    Ok(())
}

fn queues() -> u16 {
    thread::available_parallelism().map_or(1, |count| u16::try_from(count.get()).unwrap_or(QUEUES)).min(QUEUES)
}

/// Has the kernel connect with the ticket, and waits until the disk's block device has appeared.
fn attach(name: &Name, ticket: &Ticket, route: &str) -> anyhow::Result<Note> {
    let queues = queues();
    let secret = ticket.secret_text().map(|secret| format!(",dhchap_secret={secret}")).unwrap_or_default();
    let options = format!(
        "transport=tcp,{route},nqn={name},hostnqn={},hostid={},nr_io_queues={queues},keep_alive_tmo={KEEP_ALIVE_SECONDS},ctrl_loss_tmo=0{secret}",
        ticket.host_name(),
        ticket.host_id()
    );
    File::options()
        .write(true)
        .open(FABRICS)
        .and_then(|mut file| file.write_all(options.as_bytes()))
        .context(FABRICS)?;

    let scan = Polling::new(Duration::from_secs(10), Duration::from_millis(20));
    loop {
        let mut disks = entries("/sys/block").filter_map(|folder| Note::of(&folder));
        if let Some(note) = disks.find(|note| note.name == *name && note.is_live()) {
            return Ok(note);
        }
        ensure!(scan.again(), "connected, but the kernel has created no block device: see dmesg");
    }
}

/// Destroys a domain that has lost writes on a disk of the host `node`, so that it is started again.
fn restart(domain: &str, node: &str) -> anyhow::Result<()> {
    log(format_args!(
        "{}: destroying this guest, because {node} has crashed with the only copy of its last writes",
        clean(domain)
    ));
    let ended = output(Command::new("xen-domctl").args(["destroy", "--again", "--", domain]), 0, DRAIN_TIMEOUT)
        .context("xen-domctl")?;
    ensure!(
        ended.is_some_and(|(status, _)| status.success()),
        "cannot connect to the disk while a guest that has lost writes on it still runs; type: xen-domctl destroy \
         --again {domain}"
    );
    Ok(())
}
