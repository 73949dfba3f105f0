//! Asks the host at the other end of a connection to confirm ("vouch") that it still uses that connection. Only that
//! host knows whether it has given up requests, which could still land here as late writes.
//!
//! A host that does not vouch loses the connection, and its guests lose their copies on the disk. So a member that is only
//! busy gets time, and whoever waits for late writes waits for its answer too. That wait must not depend on one daemon, so
//! the host's vg-keeper is asked as well if its nvme-disks is late.

use std::process::Command;
use std::sync::Arc;
use std::sync::mpsc::{self, Receiver, RecvTimeoutError, Sender, TryRecvError};
use std::thread;
use std::time::{Duration, Instant};

use nines_cli::log;
use nines_proto::ctl::{Client, ClientError, MemberState};
use nines_proto::records::keys;
use nines_proto::records::vouch::Question;
use nines_sys::child::output;
use nines_sys::proc::Realtime;
use transport::nvme::{Name, PORT};

use crate::hosts::Hosts;
use crate::nvmet;
use crate::target::new_serial;
use crate::wire::{Call, Link, REPLY_TIMEOUT, Reply};

const RETRY_DELAY: Duration = Duration::from_millis(200);
/// vg-keeper is asked only after this time, because that takes three entries of the cluster's log.
const KEEPER_DELAY: Duration = Duration::from_millis(300);
/// Every host gets this time. Init starts a daemon again within it.
const MIN_ANSWER_TIMEOUT: Duration = Duration::from_secs(5);

/// Why a host has not answered. The reason decides how long it is waited for.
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

    /// How long to wait for an answer. No guest starts on the disk meanwhile, so even a member gets only limited time.
    fn timeout(self) -> Duration {
        match self {
            Self::Gone => MIN_ANSWER_TIMEOUT,
            // A start waits longer than this: see `transport::target::SETTLE_TIMEOUT`.
            Self::NoDaemon => Duration::from_secs(15),
            // By then the daemon hangs, and init has failed to replace it.
            Self::Late => Duration::from_secs(180),
        }
    }
}

/// Asks the two daemons of a host at the same time, each in a thread of its own.
struct Inquiry {
    sender: Sender<anyhow::Result<bool>>,
    answers: Receiver<anyhow::Result<bool>>,
    /// Dropping this ends the question to vg-keeper.
    _keeper: Sender<()>,
}

impl Inquiry {
    /// `ask_keeper` is called if the inquiry outlasts [`KEEPER_DELAY`]. Its receiver is disconnected when the inquiry ends.
    fn begin(ask_keeper: impl FnOnce(&Receiver<()>) -> Option<bool> + Send + 'static) -> Self {
        let (sender, answers) = mpsc::channel();
        let (keeper, ended) = mpsc::channel();
        let keeper_answer = sender.clone();
        thread::spawn(move || {
            if ended.recv_timeout(KEEPER_DELAY) != Err(RecvTimeoutError::Timeout) {
                return;
            }
            if let Some(answer) = ask_keeper(&ended) {
                // The other daemon may have been faster.
                let _ = keeper_answer.send(Ok(answer));
            }
        });
        Self { sender, answers, _keeper: keeper }
    }

    /// Returns the first answer of either daemon, or the error of `ask_daemon`.
    fn attempt(&self, ask_daemon: impl FnOnce() -> anyhow::Result<bool> + Send + 'static) -> anyhow::Result<bool> {
        let sender = self.sender.clone();
        thread::spawn(move || drop(sender.send(ask_daemon())));
        self.answers.recv()?
    }
}

fn ask_daemon(hosts: &Hosts, name: &Name) -> anyhow::Result<bool> {
    let _priority = Realtime::begin();
    let mut link = Link::to(hosts, &name.initiator)?;
    Ok(link.call(&Call::Has(name.to_string()), REPLY_TIMEOUT)? == Reply::Yes)
}

/// Asks the host's vg-keeper, whenever the host is a member, until it answers or `ended` is disconnected.
fn ask_keeper(name: &Name, ended: &Receiver<()>) -> Option<bool> {
    loop {
        if is_member(&name.initiator)
            && let Ok(Some(answer)) = ask_by_key(name, ended)
        {
            return Some(answer);
        }
        if ended.recv_timeout(RETRY_DELAY) != Err(RecvTimeoutError::Timeout) {
            return None;
        }
    }
}

/// Asks the host's vg-keeper through a cluster key. `None`: it has not answered.
fn ask_by_key(name: &Name, ended: &Receiver<()>) -> anyhow::Result<Option<bool>> {
    let mut client = Client::connect(None)?;
    let key = keys::vouch(&name.initiator) + &new_serial()?;
    let question = serde_json::to_string(&Question { nqn: name.to_string(), is_unbroken: None })?;
    let asked = client.replace(&key, Some(question), 0)?;
    while ended.try_recv() == Err(TryRecvError::Empty) {
        match client.watch(&key, asked, Some(RETRY_DELAY)) {
            Ok(_) => break,
            Err(ClientError::Slow { .. }) => {}
            Err(error) => return Err(error.into()),
        }
    }

    let (_, Some(entry)) = client.last_seen_key(&key)? else { return Ok(None) };
    // vg-keeper deletes a key that is left.
    let _ = client.replace(&key, None, entry.revision);
    Ok(serde_json::from_str::<Question>(&entry.value)?.is_unbroken)
}

/// Whether the connection's host still waits for all its requests. A host that does not answer loses all its connections.
pub fn is_unbroken(hosts: &Arc<Hosts>, name: &Name) -> bool {
    let _priority = Realtime::begin();
    let node = &name.initiator;
    let began = Instant::now();
    let inquiry = Inquiry::begin({
        let name = name.clone();
        move |ended| ask_keeper(&name, ended)
    });
    let mut has_logged = false;
    while nvmet::is_served(name) {
        let answer = inquiry.attempt({
            let hosts = Arc::clone(hosts);
            let name = name.clone();
            move || ask_daemon(&hosts, &name)
        });
        let error = match answer {
            Ok(is_unbroken) => return is_unbroken,
            Err(error) => error,
        };
        if began.elapsed() < MIN_ANSWER_TIMEOUT {
            thread::sleep(RETRY_DELAY);
            continue;
        }
        if began.elapsed() >= Silence::of(hosts, node, &error).timeout() {
            log(format_args!("{node}: cannot be reached, so its NVMe/TCP connections are closed: {error:#}"));
            // So the other exports need not wait for it too. Each drains its own when it settles.
            for connection in nvmet::all().iter().filter(|it| it.initiator == *node) {
                let _ = nvmet::cut(connection);
            }
            return false;
        }
        if !has_logged {
            has_logged = true;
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
    match output(Command::new("ss").args(["-tnH", "state", "established", &filter]), 1, MIN_ANSWER_TIMEOUT) {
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
    fn the_keepers_answer_ends_the_wait_for_a_daemon_that_hangs() {
        for is_unbroken in [true, false] {
            let (_never, hang) = mpsc::channel::<bool>();
            let inquiry = Inquiry::begin(move |_| Some(is_unbroken));
            let answer = inquiry.attempt(move || Ok(hang.recv_timeout(MIN_ANSWER_TIMEOUT)?));
            assert_eq!(answer.unwrap(), is_unbroken);
        }
    }

    #[test]
    fn a_silent_keeper_delays_neither_the_daemons_answer_nor_its_error() {
        let (has_ended, end) = mpsc::channel();
        let (is_asked, asked) = mpsc::channel();
        let inquiry = Inquiry::begin(move |ended| {
            is_asked.send(()).unwrap();
            has_ended.send(ended.recv_timeout(MIN_ANSWER_TIMEOUT)).unwrap();
            None
        });
        asked.recv().unwrap();
        assert!(inquiry.attempt(|| anyhow::bail!("refused")).is_err());
        assert!(inquiry.attempt(|| Ok(true)).unwrap());
        drop(inquiry);
        assert_eq!(end.recv().unwrap(), Err(RecvTimeoutError::Disconnected));
    }

    #[test]
    fn a_daemon_that_does_not_run_is_told_from_one_that_is_late() {
        let address = "127.0.0.1".parse().unwrap();
        let others = [("n2".to_owned(), Some(address))].into();
        let hosts = Hosts { own: "n1".into(), address, others, ids: [].into(), key: "".into() };
        let port = TcpListener::bind((address, 0)).unwrap().local_addr().unwrap().port();
        assert!(is_refused(&dial(&hosts, "n2", port).unwrap_err()));
        let late = Err::<(), _>(std::io::Error::from(std::io::ErrorKind::WouldBlock)).context("no answer");
        assert!(!is_refused(&late.unwrap_err()));
        assert!(Silence::NoDaemon.timeout() < transport::target::SETTLE_TIMEOUT, "a stopped daemon fails no start");
    }
}
