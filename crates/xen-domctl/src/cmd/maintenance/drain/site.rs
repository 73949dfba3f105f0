//! `node-drain --poweroff-cluster`: switches all hosts off, in steps that all hosts finish before the next one begins.
//!
//! The orders travel by ssh, because they must also reach a witness, and hosts without quorum. Nothing is written to the
//! cluster's keys, so nothing has to be undone after the next boot. The hosts may be running on a UPS battery, so
//! each step has a time limit, and a failure does not stop the later steps.

use std::process::Command;
use std::time::Duration;
use std::{env, thread};

use cluster_conf::{Conf, file};
use nines_cli::{Exit, log};
use nines_proto::ctl::{Client, MemberState};
use nines_sys::child;
use nines_sys::poll::Polling;

const SSH: &str = "ssh -o BatchMode=yes -o ConnectTimeout=10 -o ServerAliveInterval=5";
/// The file tells cluster-join that no node stays, so that it hands no vote over.
pub const ALL_GOING_DOWN: &str = "/run/cluster/all-going-down";
/// The exit status of ssh when it has no connection.
const NO_CONNECTION: i32 = 255;
/// How long a host may take for an order that stops no guest.
const ORDER_TIMEOUT: Duration = Duration::from_secs(20);
/// How long `poweroff` may take. A slow host on which it is ended earlier stays on.
const POWEROFF_TIMEOUT: Duration = Duration::from_secs(120);
/// How long a host may take, after its guests have had their time, to destroy them and to deactivate their volumes.
const CLEAN_UP_TIMEOUT: Duration = Duration::from_secs(60);
/// How long to wait for the watchdogs, and for the other hosts to go down. cluster-join disarms after ten idle seconds.
const SETTLE_TIMEOUT: Duration = Duration::from_secs(30);

/// A host by its node's name. `None` is this host.
type Host<'a> = Option<&'a str>;

/// Gives each guest `stop` seconds to shut down. The answer is no if a host has not done all that it was told.
pub fn power_off(stop: u64) -> anyhow::Result<Exit> {
    let (me, others) = nodes()?;
    let name = |host: Host<'_>| host.or(me.as_deref()).unwrap_or("this host").to_owned();
    let all: Vec<Host<'_>> = others.iter().map(|node| Some(node.as_str())).chain([None]).collect();
    let mut is_clean = true;
    let mut complain = |host: Host<'_>, what: &str| {
        log(format_args!("{}: {what}", name(host)));
        is_clean = false;
    };

    // A keeper that still runs would start the guests that the other hosts shut down.
    log(format_args!("stopping the keepers, the daemons that would restart the guests"));
    // A host that fails here gets the next order all the same, which stops its keeper too.
    on_each(&all, &with_xen("timeout 15 xend stop"), ORDER_TIMEOUT);

    // All disks stay until the last guest has ended.
    log(format_args!("shutting all guests down"));
    let halt = with_xen(&format!("node-drain --halt --stop {stop}"));
    let mut answering = Vec::new();
    for (host, status) in on_each(&all, &halt, Duration::from_secs(stop) + CLEAN_UP_TIMEOUT) {
        if host.is_some() && status == Some(NO_CONNECTION) {
            complain(host, "does not answer: if it is on, its guests are not shut down");
            continue;
        }
        answering.push(host);
        if status != Some(0) {
            complain(host, "may still have guests, and is switched off all the same");
        }
    }

    // Disarming needs a majority. Without that, the last hosts would be reset instead of switched off.
    log(format_args!("waiting until no watchdog is armed"));
    let mut armed = Vec::new();
    wait_for_cluster(|client| {
        let nodes = client.fences().ok()?.nodes;
        armed.clone_from(&answering);
        armed.retain(|host| nodes.iter().any(|it| it.armed && it.node == name(*host)));
        Some(armed.is_empty())
    });
    for host in armed {
        complain(host, "still holds locks, so its watchdog may reset it");
    }

    // This host is the last one, because its shutdown may tell the UPS to cut the power.
    log(format_args!("switching the hosts off"));
    let poweroff = poweroff_line(ALL_GOING_DOWN);
    for (host, status) in on_each(&all[..others.len()], &poweroff, POWEROFF_TIMEOUT) {
        // A host that goes down may close the connection first.
        if answering.contains(&host) && !matches!(status, Some(0 | NO_CONNECTION)) {
            complain(host, "poweroff has failed");
        }
    }
    wait_for_cluster(|client| {
        let status = client.status().ok()?;
        Some(status.members.iter().all(|it| it.name == status.node || it.state != MemberState::Member))
    });
    let status = run(None, &poweroff, POWEROFF_TIMEOUT);
    anyhow::ensure!(status == Some(0), "{}: poweroff has failed", name(None));
    Ok(if is_clean { Exit::Ok } else { Exit::No })
}

/// This host's name, and those of the other nodes. Without cluster-join, this host may be among the others too.
fn nodes() -> anyhow::Result<(Option<String>, Vec<String>)> {
    if let Ok(status) = Client::connect(None).and_then(|mut client| client.status()) {
        let others = status.members.into_iter().map(|member| member.name).filter(|name| *name != status.node);
        return Ok((Some(status.node.clone()), others.collect()));
    }
    let path = file::path();
    let conf = Conf::parse(&path.to_string_lossy(), &file::read(&path)?)?;
    let host = std::fs::read_to_string("/proc/sys/kernel/hostname").unwrap_or_default();
    let is_other = |name: &String| name.split('.').next() != host.trim().split('.').next();
    Ok((None, conf.nodes.into_iter().map(|node| node.name).filter(is_other).collect()))
}

/// A host that stays on must not keep `marker`, or its next shutdown would hand no vote over.
fn poweroff_line(marker: &str) -> String {
    format!("touch {marker} 2>/dev/null; poweroff || {{ rm -f {marker}; false; }}")
}

/// A witness may lack the programs for Xen.
fn with_xen(line: &str) -> String {
    format!("command -v node-drain >/dev/null || exit 0; {line}")
}

/// Waits until `is_done` returns true, or [`SETTLE_TIMEOUT`] has passed. `None` from `is_done` means that cluster-join
/// does not answer, and ends the wait too.
fn wait_for_cluster(mut is_done: impl FnMut(&mut Client) -> Option<bool>) {
    let Ok(mut client) = Client::connect(None) else { return };
    Polling::new(SETTLE_TIMEOUT, Duration::from_millis(200)).until(|| is_done(&mut client) != Some(false));
}

/// Runs a shell line on all these hosts at once. Returns each host with the result of [`run`].
fn on_each<'a>(hosts: &[Host<'a>], line: &str, limit: Duration) -> Vec<(Host<'a>, Option<i32>)> {
    thread::scope(|scope| {
        let threads: Vec<_> = hosts.iter().map(|&host| (host, scope.spawn(move || run(host, line, limit)))).collect();
        threads.into_iter().map(|(host, thread)| (host, thread.join().ok().flatten())).collect()
    })
}

/// The exit status of a shell line on that host. `None`: it has not ended within `limit`.
fn run(host: Host<'_>, line: &str, limit: Duration) -> Option<i32> {
    // The PATH of a UPS daemon may lack these folders.
    let line = format!("PATH=$PATH:/usr/sbin:/sbin; {line}");
    let mut command = Command::new("/bin/sh");
    match host {
        Some(node) => {
            let shell = env::var("RSH").ok().filter(|shell| !shell.is_empty());
            command.args(["-c", "exec $0 \"$@\"", shell.as_deref().unwrap_or(SSH), node, &line])
        }
        None => command.args(["-c", &line]),
    };
    let (status, _) = child::output(&mut command, 0, limit).ok()??;
    status.code()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_host_that_goes_down_keeps_the_marker() {
        let folder = tempfile::tempdir().unwrap();
        let marker = folder.path().join("marker");
        for status in [0, 1] {
            let line = format!("poweroff() {{ return {status}; }}; {}", poweroff_line(marker.to_str().unwrap()));
            assert_eq!(run(None, &line, ORDER_TIMEOUT), Some(status));
            assert_eq!(marker.exists(), status == 0);
        }
    }
}
