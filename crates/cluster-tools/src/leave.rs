//! `cluster-leave`: lets this host leave the cluster in an orderly way, or lists what prevents that.

use std::io::Write;
use std::os::fd::AsFd;
use std::path::PathBuf;
use std::process::ExitCode;
use std::time::{Duration, Instant};

use anyhow::{Context, bail};
use clap::Parser;
use nines_cli::{Exit, No, clean, log, record, with_wait_notice};
use nines_proto::ctl::{Client, Failure, KeyEntry, LockState};
use nines_proto::records::dlm::space_of;
use nines_proto::records::domain_lock;
use nines_sys::poll::poll_until;
use nix::poll::{PollFd, PollFlags};
use serde_json::json;

use crate::given_up::GivenUp;

/// Take this host out of the cluster; the others do not fence it.
#[derive(Debug, Parser)]
#[command(name = "cluster-leave", version, about = "Take this host out of the cluster")]
struct Args {
    /// Also remove this host from the configuration; it cannot join again with its log
    #[arg(long)]
    remove: bool,
    /// Release the locks and keys that this host still has; stop the programs that use them first
    #[arg(long)]
    force: bool,
    /// Return only when the daemon has ended
    #[arg(long)]
    wait: bool,
    /// Give up after this many seconds
    #[arg(long, value_name = "SECS", default_value_t = 60)]
    timeout: u64,
    /// Print one JSON object a line
    #[arg(long)]
    json: bool,
    /// cluster-join's socket [default: $CLUSTER_SOCKET or /run/cluster/cluster-join.sock]
    #[arg(long, value_name = "PATH")]
    socket: Option<PathBuf>,
}

#[must_use]
pub fn main() -> ExitCode {
    nines_cli::run_parsed("cluster-leave", |args: Args| leave(&args))
}

fn leave(args: &Args) -> anyhow::Result<Exit> {
    let mut client = Client::connect(args.socket.as_deref())?;
    let node = client.status()?.node;
    if args.force {
        refuse_with_lockspaces()?;
    }
    crate::forecast::before_leaving(&mut client, args.remove, args.force)?;

    let timeout = Duration::from_secs(args.timeout);
    let until = Instant::now() + timeout;
    let mut domains = GivenUp::default();
    let marked = if args.force { domains.mark(&mut client, &node) } else { Ok(()) };
    // The list only serves the warnings below, so the host leaves without it too.
    let locks = if args.force { client.locks().unwrap_or_default() } else { Vec::new() };
    let left = match marked {
        Ok(()) => with_wait_notice(
            || "the other hosts to agree".into(),
            || client.leave(args.remove, args.force, Some(timeout)),
        ),
        Err(error) => Err(error),
    };
    if let Err(error) = left {
        let Some(refusal) = error.refusal().cloned() else {
            domains.log_unknown_outcome();
            return Err(error.into());
        };
        domains.restore(&mut client);
        return refused(&mut client, &node, &refusal, args.json);
    }

    for Obstacle { name, note, .. } in obstacles(&node, &locks, &[]) {
        let note = if note.is_empty() { note } else { format!(" ({})", clean(&note)) };
        log(format_args!(
            "{}{note}: this lock is released by force: at once, stop the program or guest that uses it on this host",
            clean(&name)
        ));
    }
    domains.log_how_to_restart();
    if args.wait {
        wait_for_end(&client, until)?;
    }

    let mut out = nines_cli::stdout();
    if args.json {
        writeln!(out, "{}", json!({"node": node, "left": true, "removed": args.remove}))?;
    } else {
        let what = if args.remove { "has left and is no longer in the configuration" } else { "has left" };
        writeln!(out, "{} {what}", clean(&node))?;
    }
    out.flush()?;
    Ok(Exit::Ok)
}

/// Refuses a forced leave while this host is in a DLM lockspace. The host would lose its keys, and the other hosts
/// would replay the journals of file systems that it still writes to.
fn refuse_with_lockspaces() -> anyhow::Result<()> {
    match dlm_host::lockspaces().first() {
        Some(space) => {
            bail!(No(format!("the lockspace {space} cannot be given up by force: {}", how_to_leave_lockspace(space))))
        }
        None => Ok(()),
    }
}

fn how_to_leave_lockspace(space: &str) -> String {
    format!("umount the file system {space}, or stop the program that uses it")
}

/// Waits until the daemon closes the connection, which it does when it ends.
pub(crate) fn wait_for_end(client: &Client, until: Instant) -> anyhow::Result<()> {
    let mut fds = [PollFd::new(client.as_fd(), PollFlags::POLLIN)];
    let has_ended =
        with_wait_notice(|| "cluster-join to end".into(), || poll_until(&mut fds, Some(until))).context("poll")?;
    if !has_ended {
        bail!("this host has left, but cluster-join has not ended yet");
    }
    Ok(())
}

/// Prints why this host cannot leave: the daemon's reason, then each lock and key, with the command that releases it.
fn refused(client: &mut Client, node: &str, refusal: &Failure, json: bool) -> anyhow::Result<Exit> {
    // If the locks or keys cannot be read, the daemon's reason is still printed.
    let locks = client.locks().unwrap_or_default();
    let keys = client.last_seen_keys("").map(|(_, keys)| keys).unwrap_or_default();
    let obstacles = obstacles(node, &locks, &keys);
    let mut out = nines_cli::stdout();
    for Obstacle { kind, name, note, command } in &obstacles {
        if json {
            writeln!(out, "{}", json!({"kind": kind, "name": name, "note": note, "command": command}))?;
        } else {
            writeln!(out, "{}", record([kind, name.as_str(), note, command]))?;
        }
    }
    out.flush()?;
    bail!(No(refusal.to_string()))
}

/// A lock or key of this host, and the command that releases it.
#[derive(Debug, PartialEq, Eq)]
struct Obstacle {
    kind: &'static str,
    name: String,
    note: String,
    command: String,
}

fn obstacles(node: &str, locks: &[LockState], keys: &[KeyEntry]) -> Vec<Obstacle> {
    let mut list = Vec::new();
    for lock in locks {
        for holder in lock.granted.iter().filter(|holder| holder.node == node) {
            let command = if holder.sticky {
                release_command(&lock.resource, holder.session.as_deref())
            } else {
                "end the program that holds it".into()
            };
            list.push(Obstacle { kind: "lock", name: lock.resource.clone(), note: holder.note.clone(), command });
        }
    }
    for key in keys.iter().filter(|key| key.owner.as_deref() == Some(node)) {
        let command = space_of(&key.key).map_or_else(|| "stop the program that set it".into(), how_to_leave_lockspace);
        list.push(Obstacle { kind: "key", name: key.key.clone(), note: String::new(), command });
    }
    list
}

/// The command that releases a lock. The lock's name tells which program took it.
fn release_command(resource: &str, session: Option<&str>) -> String {
    if let Some(domain) = domain_lock::domain(resource) {
        return format!("xen-domctl migrate --live {domain} NODE, or xen-domctl shutdown {domain}");
    }
    if let Some(space) = space_of(resource) {
        return how_to_leave_lockspace(space);
    }
    // The lock of a volume is named by the UUIDs of its group and of the volume.
    if resource.len() == 64 && resource.bytes().all(|byte| byte.is_ascii_alphanumeric()) {
        return "vg-tool vgchange -an".into();
    }
    match session {
        Some(session) => format!("clvm-lock drop --session {session} {resource}"),
        None => format!("clvm-lock drop --host {resource}"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use nines_proto::ctl::LockHolder;
    use nines_testkit::locks::{held, holder};

    fn lock(resource: &str, node: &str, sticky: bool, session: Option<&str>) -> LockState {
        held(resource, LockHolder { sticky, session: session.map(str::to_owned), note: "xl".into(), ..holder(node) })
    }

    #[test]
    fn each_lock_and_key_is_listed_with_the_command_that_releases_it() {
        let volume = "a".repeat(64);
        let locks = [
            lock("D_web", "n1", true, None),
            lock(&volume, "n1", true, None),
            lock("job", "n1", true, Some("nightly")),
            lock("mine", "n1", true, None),
            lock("D_other", "n2", true, None),
            lock("V_vg", "n1", false, None),
        ];
        let key = |owner: Option<&str>| KeyEntry {
            key: "keeper/n1".into(),
            value: "x".into(),
            revision: 1,
            owner: owner.map(str::to_owned),
        };
        let list = obstacles("n1", &locks, &[key(Some("n1")), key(None), key(Some("n2"))]);
        let commands: Vec<(&str, &str)> = list.iter().map(|at| (at.kind, at.command.as_str())).collect();
        let wanted = [
            ("lock", "xen-domctl migrate --live web NODE, or xen-domctl shutdown web"),
            ("lock", "vg-tool vgchange -an"),
            ("lock", "clvm-lock drop --session nightly job"),
            ("lock", "clvm-lock drop --host mine"),
            ("lock", "end the program that holds it"),
            ("key", "stop the program that set it"),
        ];
        assert_eq!(commands, wanted);
    }
}
