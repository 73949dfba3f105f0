//! Checks that this host has what a failover to it needs: the watchdog device, and a running vg-keeper. An idle host uses
//! neither, so nothing else would notice that one is missing. The keeper's own end is reported here too.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::sync::mpsc;
use std::thread;
use std::time::Duration;

use cluster_conf::{Conf, file};
use nines_proto::ctl::Client;
use nines_proto::records::{Part, Report, keys};
use replica::KeeperLock;

/// How long the keeper's end may wait for the cluster.
const LAST_REPORT_TIMEOUT: Duration = Duration::from_secs(1);

pub fn missing() -> BTreeSet<Part> {
    // cluster-join keeps this file up to date. The device is not opened, because that would arm it.
    let conf = file::read(&file::path()).ok().and_then(|text| Conf::parse("", &text).ok());
    let lacks_watchdog = conf.and_then(|conf| conf.watchdog).is_some_and(|it| !Path::new(&it.device).exists());
    let mut missing = BTreeSet::new();
    if lacks_watchdog {
        missing.insert(Part::Watchdog);
    }
    if !KeeperLock::is_running() {
        missing.insert(Part::VgKeeper);
    }
    missing
}

/// Adds to this host's report that its keeper has ended, because the report outlives it. The next keeper removes that.
pub fn report_end(socket: Option<PathBuf>) {
    let (sender, ended) = mpsc::channel();
    thread::spawn(move || sender.send(mark_as_ended(socket.as_deref())));
    let _ = ended.recv_timeout(LAST_REPORT_TIMEOUT);
}

/// Returns the new revision of the report. `None`: it could not be written.
fn mark_as_ended(socket: Option<&Path>) -> Option<u64> {
    let mut client = Client::connect(socket).ok()?;
    let status = client.status().ok()?;
    if !status.quorate {
        return None;
    }
    let key = keys::host(&status.node);
    let (_, entry) = client.last_seen_key(&key).ok()?;
    let entry = entry?;
    let report = serde_json::from_str::<Report>(&entry.value).ok()?.ended();
    let value = serde_json::to_string(&report).ok()?;
    client.replace(&key, Some(value), entry.revision).ok()
}
