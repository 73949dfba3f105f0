//! Asks a connection's host whether it still uses that connection. Only that host knows if it has given requests up.
//!
//! A host that does not vouch loses the connection, and its guests lose their copies on the disk. So a member that is only
//! busy gets time, and whoever waits for late writes waits for its answer too.

use std::process::Command;
use std::thread;
use std::time::{Duration, Instant};

use nines_cli::log;
use nines_proto::ctl::{Client, MemberState};
use nines_sys::child::output;
use nines_sys::proc::Realtime;
use transport::nvme::{Name, PORT};

use crate::hosts::Hosts;
use crate::nvmet;
use crate::wire::{Call, Link, PROMPT, Reply};

const RETRY_DELAY: Duration = Duration::from_millis(200);
/// Every host gets this time. Init starts a daemon again within it.
const LEAST_PATIENCE: Duration = Duration::from_secs(5);

/// Why a host has not answered.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Silence {
    /// It is no member, or its kernel has no TCP connection to this target left.
    Gone,
    /// A member's kernel uses the disks, but its daemon does not run.
    NoDaemon,
    /// A member's kernel uses the disks, and its daemon is late.
    Late,
}

impl Silence {
    fn of(hosts: &Hosts, node: &str, error: &anyhow::Error) -> Self {
        if !is_member(node) || !has_sockets(hosts, node) {
            Self::Gone
        } else if is_refused(error) {
            Self::NoDaemon
        } else {
            Self::Late
        }
    }

    /// No guest starts on the disk meanwhile, so even a member's time ends.
    fn patience(self) -> Duration {
        match self {
            Self::Gone => LEAST_PATIENCE,
            // A start waits longer than this: see `transport::target::SETTLES`.
            Self::NoDaemon => Duration::from_secs(15),
            // By then the daemon hangs, and init has failed to replace it.
            Self::Late => Duration::from_secs(180),
        }
    }
}

/// Whether the connection's host still waits for all its requests. A host that does not answer loses all its connections.
pub fn is_unbroken(hosts: &Hosts, name: &Name) -> bool {
    let _priority = Realtime::begin();
    let (node, began) = (&name.initiator, Instant::now());
    let mut has_logged = false;
    while nvmet::is_served(name) {
        let error = match Link::to(hosts, node).and_then(|mut link| link.call(&Call::Has(name.to_string()), PROMPT)) {
            Ok(reply) => return reply == Reply::Yes,
            Err(error) => error,
        };
        if began.elapsed() < LEAST_PATIENCE {
            thread::sleep(RETRY_DELAY);
            continue;
        }
        if began.elapsed() >= Silence::of(hosts, node, &error).patience() {
            log(format_args!("{node}: cannot be reached, so its NVMe/TCP connections are closed: {error:#}"));
            // So the other exports need not wait for it too. Each drains its own when it settles.
            nvmet::all().iter().filter(|it| it.initiator == *node).for_each(|it| drop(nvmet::cut(it)));
            return false;
        }
        if !std::mem::replace(&mut has_logged, true) {
            log(format_args!("{node}: is a member that answers late, so {} waits for it: {error:#}", name.export));
        }
        thread::sleep(5 * RETRY_DELAY);
    }
    false
}

fn is_refused(error: &anyhow::Error) -> bool {
    error.downcast_ref::<std::io::Error>().is_some_and(|error| error.kind() == std::io::ErrorKind::ConnectionRefused)
}

/// Without cluster-join no host counts as a member.
fn is_member(node: &str) -> bool {
    let status = Client::connect(None).and_then(|mut client| client.status());
    status.is_ok_and(|status| status.members.iter().any(|it| it.name == node && it.state == MemberState::Member))
}

/// Whether the kernel's target has a TCP connection with the host. Either kernel ends those of a broken connection within
/// seconds. If `ss` fails, they may still be there.
fn has_sockets(hosts: &Hosts, node: &str) -> bool {
    let Ok(address) = hosts.address_of(node) else { return false };
    let filter = format!("sport = :{PORT} and dst [{address}]");
    match output(Command::new("ss").args(["-tnH", "state", "established", &filter]), 1, LEAST_PATIENCE) {
        Ok(Some((status, lines))) if status.success() => !lines.is_empty(),
        _ => true,
    }
}

#[cfg(test)]
mod tests {
    use std::net::TcpListener;

    use anyhow::Context;

    use super::*;
    use crate::wire::dial;

    #[test]
    fn a_daemon_that_does_not_run_is_told_from_one_that_is_late() {
        let address = "127.0.0.1".parse().unwrap();
        let others = [("n2".to_owned(), Some(address))].into();
        let hosts = Hosts { own: "n1".into(), address, others, ids: [].into(), key: "".into() };
        let port = TcpListener::bind((address, 0)).unwrap().local_addr().unwrap().port();
        assert!(is_refused(&dial(&hosts, "n2", port).unwrap_err()));
        let late = Err::<(), _>(std::io::Error::from(std::io::ErrorKind::WouldBlock)).context("no answer");
        assert!(!is_refused(&late.unwrap_err()));
        assert!(Silence::NoDaemon.patience() < transport::target::SETTLES, "a stopped daemon fails no start");
    }
}
