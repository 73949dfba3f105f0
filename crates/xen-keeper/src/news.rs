//! Threads that wake the main loop when something changes: the cluster's keys or members, or this host's domains,
//! network links or clock. They also wake it when a signal asks the program to end.

use std::os::fd::AsFd;
use std::path::Path;
use std::process::{Command, Stdio};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::mpsc::Sender;
use std::thread;
use std::time::Duration;

use nines_proto::ctl::{Client, ClientError};
use nines_proto::records::keys::{BACKUPS, COPIES, MIRRORS, OUTAGES, REGISTRY, SCRUBS};
use nines_proto::records::outages::CLOCKS;
use nines_sys::proc::{die_with_parent, unblock_signals};
use nix::poll::{PollFd, PollFlags, PollTimeout, poll};
use nix::sys::signal::Signal;
use nix::sys::signalfd::SignalFd;
use xen_host::blkfront::frontend::BACK_ENDS;
use xen_host::notes::{Mark, RunDir};
use xen_plan::Outcome;

use crate::disk_limits::DiskLimits;
use crate::ports::Ports;

/// Time between two tries to reach cluster-join.
const RECONNECT_DELAY: Duration = Duration::from_secs(1);
/// Time between two tries to reach xenstored.
const XENSTORE_RETRY_DELAY: Duration = Duration::from_secs(60);
/// Delay of the second check that follows the end of a domain, see [`watch_domains`].
const REPEAT_DELAY: Duration = Duration::from_secs(1);
/// How often the devices are listed while a guest has a twin.
const DEVICE_POLL_INTERVAL: Duration = Duration::from_millis(250);
/// Time between two readings of the clock.
const CLOCK_POLL_INTERVAL: Duration = Duration::from_secs(1);
/// The prefix of all keys about domains: ours, vg-keeper's, and `xen-domctl/NAME`, which changes when a domain starts.
const KEYS: &str = "xen";
/// The keys that change once or more for each guest when a host dies or returns. No failover waits for them.
const RECORDS: [&str; 6] = [MIRRORS, COPIES, OUTAGES, REGISTRY, BACKUPS, SCRUBS];

/// A message to the main loop.
#[derive(Debug)]
pub enum News {
    /// Something has changed: the members, this host's network links, or whether a guest is stalled.
    Changed,
    /// A key has changed that a failover may wait for.
    UrgentKey,
    /// Only keys have changed that no failover waits for.
    RoutineKey,
    /// A domain of this host has ended.
    Released,
    /// A command for a domain has ended.
    Ended(Ended),
    /// `xen-domctl tend` has ended.
    Tended(Ended),
    /// A signal asks this program to end.
    Stop,
}

/// How a command for a domain has ended.
#[derive(Debug)]
pub struct Ended {
    pub domain: String,
    pub outcome: Outcome,
}

/// Watches the cluster's keys and its audit log, which records when hosts join, are lost and are fenced.
pub fn watch_cluster(socket: Option<&Path>, news: &Sender<News>) {
    for watch in [watch_keys, watch_log] {
        let socket = socket.map(Path::to_path_buf);
        let news = news.clone();
        thread::spawn(move || keep_watching(socket.as_deref(), &news, watch));
    }
}

fn keep_watching(
    socket: Option<&Path>,
    news: &Sender<News>,
    watch: fn(&mut Client, &Sender<News>) -> Result<(), ClientError>,
) {
    loop {
        // `watch` returns only with an error. The main thread logs it if cluster-join does not answer.
        let _ = Client::connect(socket).and_then(|mut client| watch(&mut client, news));
        thread::sleep(RECONNECT_DELAY);
    }
}

fn watch_keys(client: &mut Client, news: &Sender<News>) -> Result<(), ClientError> {
    let (mut revision, _) = client.last_seen_key(KEYS)?;
    tell(news);
    loop {
        let (next, events) = client.watch(KEYS, revision, None)?;
        let is_urgent = events.iter().any(|event| RECORDS.iter().all(|prefix| !event.key.starts_with(prefix)));
        // The send fails only while the program ends.
        let _ = news.send(if is_urgent { News::UrgentKey } else { News::RoutineKey });
        revision = next;
    }
}

fn watch_log(client: &mut Client, news: &Sender<News>) -> Result<(), ClientError> {
    let mut last = 0;
    loop {
        let records = client.log(last, false, None)?;
        match records.last() {
            Some(record) => last = record.number,
            None => break,
        }
    }
    loop {
        tell(news);
        let records = client.log(last, true, None)?;
        last = records.last().map_or(last, |record| record.number);
    }
}

/// Wakes the main loop.
pub fn tell(news: &Sender<News>) {
    // The send fails only while the program ends.
    let _ = news.send(News::Changed);
}

/// Watches xenstore for domains that end. `works` is true while the watch is active; without the watch, an end is
/// noticed only at the next periodic check. Domains often end together, and an event between two runs of xenstore-watch
/// is lost. So each event is reported a second time after `REPEAT_DELAY`.
pub fn watch_domains(news: Sender<News>, works: Arc<AtomicBool>) {
    thread::spawn(move || {
        loop {
            // xenstore-watch gets one event as soon as it starts. The second event means that a domain has ended.
            let watching = wait_for_events("1");
            works.store(watching, Ordering::Relaxed);
            let has_ended = watching && wait_for_end();
            if has_ended {
                let _ = news.send(News::Released);
                let news = news.clone();
                thread::spawn(move || {
                    thread::sleep(REPEAT_DELAY);
                    let _ = news.send(News::Released);
                });
            } else {
                works.store(false, Ordering::Relaxed);
                thread::sleep(XENSTORE_RETRY_DELAY);
            }
        }
    });
}

/// Waits until a domain may have ended. False: the watch has failed.
fn wait_for_end() -> bool {
    if watch_back_ends() { true } else { wait_for_events("2") }
}

/// xenstore reports each checkpoint of xen-standby like the end of a domain. So while a guest of this host has a twin, this
/// waits for any guest's devices to go instead. False: none has a twin.
fn watch_back_ends() -> bool {
    let has_twin = || RunDir::from_env().with_mark(Mark::Standby).is_ok_and(|names| !names.is_empty());
    let devices =
        || std::fs::read_dir(BACK_ENDS).into_iter().flatten().flatten().map(|it| it.path()).collect::<Vec<_>>();
    if !has_twin() {
        return false;
    }
    let known = devices();
    while has_twin() && devices() == known {
        thread::sleep(DEVICE_POLL_INTERVAL);
    }
    true
}

/// Runs xenstore-watch until it has got `count` events about the end of domains. False: it has failed.
fn wait_for_events(count: &str) -> bool {
    let mut command = Command::new("xenstore-watch");
    command.args(["-n", count, "@releaseDomain"]).stdin(Stdio::null()).stdout(Stdio::null()).stderr(Stdio::null());
    unblock_signals(die_with_parent(&mut command, Signal::SIGTERM)).status().is_ok_and(|status| status.success())
}

/// Wakes the main loop when a guest loses or regains its way to the network.
pub fn watch_ports(news: Sender<News>) -> Ports {
    Ports::watch(move || tell(&news))
}

/// Wakes the main loop when a limit cannot be applied, or can again.
pub fn watch_disk_limits(news: Sender<News>) -> DiskLimits {
    DiskLimits::start(move || tell(&news))
}

/// Wakes the main loop when the clock jumps.
pub fn watch_clock(news: Sender<News>) {
    let mut time = nines_cli::now();
    thread::spawn(move || {
        loop {
            thread::sleep(CLOCK_POLL_INTERVAL);
            let now = nines_cli::now();
            if now.abs_diff(time) > CLOCKS {
                tell(&news);
            }
            time = now;
        }
    });
}

pub fn watch_signals(signals: SignalFd, news: Sender<News>) {
    thread::spawn(move || {
        while poll(&mut [PollFd::new(signals.as_fd(), PollFlags::POLLIN)], PollTimeout::NONE) != Ok(1) {}
        let _ = news.send(News::Stop);
    });
}
