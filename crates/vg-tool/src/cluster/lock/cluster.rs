//! The cluster's locks, through cluster-join's socket.
//!
//! `V_<vg>` is taken for the length of one command: PW to change the group's metadata, PR to activate its volumes.
//!
//! `P_global` is taken while disks become physical volumes and groups get their names.
//!
//! The lock of a logical volume belongs to the host. Its name consists of the ids of the group and of the volume. Its
//! mode is EX if the volume is active on this host alone, and CR if several hosts may have it active. The host keeps
//! the lock until the volume is deactivated.

use std::collections::HashMap;
use std::os::fd::AsFd;

use lvm2_format::{Lv, Vg};
use nines_proto::ctl::{Client, ErrorKind, Failure, LockHolder, MemberState, Mode, Request, Status};
use nines_proto::records::Saved;
use nines_proto::records::copies::Entry;
use nines_proto::records::keys;
use nines_proto::records::keys::SAVED;
use nix::poll::{PollFd, PollFlags, PollTimeout, poll};

use crate::args::stop::{Result, Stop};
use crate::args::values::LvMode;

/// How long a command waits for another host's command to end.
const LOCK_TIMEOUT_MS: u64 = 60_000;

/// Whether this host is set up as a member of a cluster.
#[must_use]
pub fn configured() -> bool {
    cluster_conf::file::path().exists()
}

impl From<LvMode> for Mode {
    fn from(mode: LvMode) -> Self {
        match mode {
            LvMode::Exclusive => Self::Ex,
            LvMode::Shared => Self::Cr,
        }
    }
}

/// A connection to cluster-join. Closing it releases the command's locks, but not the volume locks of the host.
#[derive(Debug)]
pub struct Cluster {
    pub client: Client,
    /// A cache of the records of the guests' mirror copies. `None` until this command has read them.
    pub records: Option<Vec<Entry>>,
    /// This host's name in the cluster.
    pub node: String,
    /// The locks that this command has got.
    locks: Vec<String>,
}

/// Releases the locks explicitly. Otherwise cluster-join would assume that the command was killed, and search all of
/// /proc for its children.
impl Drop for Cluster {
    fn drop(&mut self) {
        for resource in self.locks.drain(..) {
            // If this fails, the end of the connection releases the lock.
            let _ = self.client.ask(Request::Unlock { resource, sticky: false, session: None, value: None });
        }
    }
}

impl Cluster {
    /// Connects to this host's cluster-join.
    ///
    /// # Errors
    /// cluster-join is not running, or has no quorum and no leader election is in progress. The message says why.
    pub fn join() -> Result<Self> {
        let mut client = Client::connect(None).map_err(|error| Stop::failed(error.with_causes()))?;
        let status = client.status().map_err(|error| Stop::failed(error.with_causes()))?;
        if !status.quorate && !is_electing(&status) {
            let reason = status.reason.unwrap_or_else(|| "no quorum".into());
            return Err(Stop::failed(format_args!("cluster {}: not quorate: {reason}", status.cluster)));
        }
        Ok(Self { client, records: None, node: status.node, locks: Vec::new() })
    }

    /// As [`Self::join`], if the group is clustered.
    ///
    /// # Errors
    /// As [`Self::join`].
    pub fn join_for(vg: &Vg) -> Result<Option<Self>> {
        if vg.is_clustered() { Self::join().map(Some) } else { Ok(None) }
    }

    /// Whether cluster-join still runs. If it has exited, this command has lost its locks.
    fn is_connected(&self) -> bool {
        let mut fds = [PollFd::new(self.client.as_fd(), PollFlags::empty())];
        // If poll fails, the next call to cluster-join shows the reason.
        poll(&mut fds, PollTimeout::ZERO).map_or(true, |events| events == 0)
    }

    /// Takes a cluster lock for this command. Waits while a command on another host holds it.
    ///
    /// # Errors
    /// Another command has had the lock for a minute, or the cluster refuses.
    pub fn lock(&mut self, resource: &str, mode: Mode, command: &str) -> Result<()> {
        let note = format!("pid {} {command}", std::process::id());
        let lock = || self.client.lock(resource, mode, Some(LOCK_TIMEOUT_MS), &note);
        let granted = nines_cli::with_wait_notice(|| Client::describe_lock_holder(None, resource), lock);
        granted.map_err(|error| match error.refusal() {
            Some(failure) if matches!(failure.kind, ErrorKind::Busy | ErrorKind::Timeout) => {
                Stop::failed(format_args!("Can't get lock for {resource}: {}", held_by(failure)))
            }
            _ => Stop::failed(format_args!("Can't get lock for {resource}: {}", error.with_causes())),
        })?;
        self.locks.push(resource.into());
        Ok(())
    }

    /// Takes a cluster lock for this command without waiting. Returns whether it got the lock.
    ///
    /// # Errors
    /// The cluster refuses.
    pub fn try_lock(&mut self, resource: &str, mode: Mode, note: &str) -> Result<bool> {
        match self.client.lock(resource, mode, Some(0), note) {
            Ok(_) => {
                self.locks.push(resource.into());
                Ok(true)
            }
            Err(error) if error.refusal().is_some_and(|it| matches!(it.kind, ErrorKind::Busy | ErrorKind::Timeout)) => {
                Ok(false)
            }
            Err(error) => Err(Stop::failed(format_args!("Can't get lock for {resource}: {}", error.with_causes()))),
        }
    }

    /// Takes the lock of a logical volume for this host, or changes its mode. Does not wait for other hosts.
    ///
    /// # Errors
    /// Another host has the volume active.
    pub fn lock_lv(&mut self, vg: &Vg, lv: &Lv, mode: LvMode) -> Result<()> {
        let resource = lv_resource(vg, lv);
        // Try a conversion first: if the volume is already active, this host holds the lock, perhaps in another mode.
        let outcome = match self.client.convert_sticky(&resource, mode.into(), Some(0)) {
            Err(error) if error.refusal().is_some_and(|failure| failure.kind == ErrorKind::NotHeld) => {
                self.client.lock_sticky(&resource, mode.into(), Some(0), &format!("{}/{}", vg.name, lv.name))
            }
            other => other,
        };
        outcome.map(drop).map_err(|error| match error.refusal() {
            Some(failure) if matches!(failure.kind, ErrorKind::Busy | ErrorKind::Timeout) => Stop::failed(
                format_args!("Logical volume {}/{} is busy on another node: {}", vg.name, lv.name, held_by(failure)),
            ),
            _ => Stop::failed(format_args!("Logical volume {}/{}: {}", vg.name, lv.name, error.with_causes())),
        })
    }

    /// Checks that no other host has the lock of one of these volumes. With `here_too`, this host may not have one
    /// either. The answer stays true while this command has the group's lock in mode PW, because no host can activate a
    /// volume then.
    ///
    /// # Errors
    /// A host has such a lock, or cluster-join does not answer.
    pub fn check_unlocked(&mut self, vg: &Vg, lvs: &[&Lv], here_too: bool) -> Result<()> {
        let locks = self.client.locks().map_err(|error| Stop::failed(error.with_causes()))?;
        let granted: HashMap<&str, &[LockHolder]> =
            locks.iter().map(|lock| (lock.resource.as_str(), lock.granted.as_slice())).collect();
        for lv in lvs {
            let holders = granted.get(lv_resource(vg, lv).as_str()).copied().unwrap_or_default();
            if let Some(holder) = holders.iter().find(|holder| here_too || holder.node != self.node) {
                let name = format!("{}/{}", vg.name, lv.name);
                let node = &holder.node;
                return Err(Stop::failed(format_args!("Logical volume {name} is active on {node}.")).then(
                    format_args!("Shut down its domain, or run this on {node} first: vg-tool lvchange -an {name}"),
                ));
            }
        }
        Ok(())
    }

    /// The other hosts that have the volume active.
    ///
    /// # Errors
    /// cluster-join does not answer.
    pub fn other_holders(&mut self, vg: &Vg, lv: &Lv) -> Result<Vec<String>> {
        let holders = self.granted()?.into_iter().filter(|(name, _)| *name == lv_resource(vg, lv));
        Ok(holders.map(|(_, holder)| holder.node).filter(|node| *node != self.node).collect())
    }

    /// All locks that are held in the cluster, as pairs of the resource name and one holder.
    ///
    /// # Errors
    /// cluster-join does not answer.
    pub fn granted(&mut self) -> Result<Vec<(String, LockHolder)>> {
        let locks = self.client.locks().map_err(|error| Stop::failed(error.with_causes()))?;
        Ok(locks.into_iter().flat_map(|lock| std::iter::repeat(lock.resource).zip(lock.granted)).collect())
    }

    /// Checks that this host has the lock of a volume in mode EX, so that no other host can activate it.
    ///
    /// # Errors
    /// This host does not have the lock in mode EX, or cluster-join does not answer.
    pub fn check_exclusive(&mut self, vg: &Vg, lv: &Lv) -> Result<()> {
        let resource = lv_resource(vg, lv);
        let granted = self.granted()?;
        if granted.iter().any(|(name, holder)| *name == resource && holder.node == self.node && holder.mode == Mode::Ex)
        {
            return Ok(());
        }
        let name = format!("{}/{}", vg.name, lv.name);
        Err(Stop::failed(format_args!("Logical volume {name} must be active for this host alone."))
            .then(format_args!("Run this first: vg-tool lvchange -aey {name}")))
    }

    /// Checks that no saved domain uses one of these volumes. The saved memory matches only their present content.
    ///
    /// # Errors
    /// A saved domain uses a volume, or the cluster has no majority.
    pub fn check_unsaved(&mut self, vg: &Vg, lvs: &[&Lv]) -> Result<()> {
        let (_, entries) = self.client.current_keys(SAVED).map_err(|error| Stop::failed(error.with_causes()))?;
        for entry in entries {
            let volumes = serde_json::from_str::<Saved>(&entry.value).unwrap_or_default().volumes;
            if let Some(lv) = lvs.iter().find(|lv| volumes.contains(&vg.id_of(lv))) {
                let name = format!("{}/{}", vg.name, lv.name);
                let domain = nines_cli::clean(&entry.key[SAVED.len()..]);
                return Err(Stop::failed(format_args!("Logical volume {name} belongs to the saved domain {domain}."))
                    .then(format_args!(
                        "Restore the domain and shut it down, or discard its saved memory: xen-domctl destroy {domain}"
                    )));
            }
        }
        Ok(())
    }

    /// The ids of the other copies in the guest's mirror that `lv` belongs to, from the cluster's records.
    ///
    /// # Errors
    /// The cluster has no majority.
    pub fn other_copies(&mut self, vg: &Vg, lv: &Lv) -> Result<Vec<String>> {
        let (_, entries) = self.client.current_keys(keys::COPIES).map_err(|error| Stop::failed(error.with_causes()))?;
        let id = vg.id_of(lv);
        let mut others = Vec::new();
        for record in entries.iter().filter_map(|entry| Entry::read(entry).ok()).map(|entry| entry.record) {
            let Some(own) = record.copies.iter().find(|copy| copy.id == id) else { continue };
            let same = record.copies.iter().filter(|copy| copy.array == own.array && copy.id != id);
            others.extend(same.map(|copy| copy.id.clone()));
        }
        Ok(others)
    }

    /// Releases the lock of a logical volume. It is not an error if this host does not hold the lock.
    ///
    /// # Errors
    /// The cluster refuses.
    pub fn unlock_lv(&mut self, vg: &Vg, lv: &Lv) -> Result<()> {
        match self.client.unlock_sticky(&lv_resource(vg, lv)) {
            Ok(()) => Ok(()),
            Err(error) if error.refusal().is_some_and(|failure| failure.kind == ErrorKind::NotHeld) => Ok(()),
            Err(error) => {
                Err(Stop::failed(format_args!("Logical volume {}/{}: {}", vg.name, lv.name, error.with_causes())))
            }
        }
    }
}

/// Checks that this command still has its lock on the group. Call this before each write to the group, because
/// cluster-join may have exited during a slow earlier write. `lock` is `None` for a group that needs no lock.
///
/// # Errors
/// The lock is lost.
pub fn still_locked(lock: Option<&Cluster>, group: &str) -> Result<()> {
    if lock.is_none_or(Cluster::is_connected) {
        return Ok(());
    }
    Err(Stop::failed(format_args!("VG {group}: cluster-join has ended, and the lock with it: nothing more is written")))
}

/// The name of a logical volume's lock: the ids of the group and of the volume, as in the uuid of the volume's device.
/// All volumes of a family have the lock of its root.
#[must_use]
pub fn lv_resource(vg: &Vg, lv: &Lv) -> String {
    vg.id_of(vg.root(lv))
}

/// Whether this host belongs to a majority that is still electing a leader, as after the leader's host has failed. A
/// lock request can then wait, because the next leader will answer it.
fn is_electing(status: &Status) -> bool {
    let member = status.members.iter().any(|node| node.name == status.node && node.state == MemberState::Member);
    member && status.votes >= status.votes_needed
}

fn held_by(failure: &Failure) -> String {
    let holder = |holder: &LockHolder| match holder.note.as_str() {
        "" => format!("{} holds it {}", holder.node, holder.mode),
        note => format!("{} holds it {} ({note})", holder.node, holder.mode),
    };
    if failure.holders.is_empty() {
        return failure.message.clone();
    }
    failure.holders.iter().map(holder).collect::<Vec<_>>().join(", ")
}

#[cfg(test)]
mod tests {
    use std::os::unix::net::UnixListener;

    use serde_json::json;

    use super::*;

    #[test]
    fn only_an_election_is_waited_for() {
        let status = |state: &str, votes: u32| {
            let node = |id, name, state| json!({"id": id, "name": name, "address": "", "votes": 1, "state": state, "incarnation": 7});
            let status = json!({
                "version": 1, "cluster": "build", "config_version": 1, "node": "xen1", "quorate": false,
                "votes": votes, "votes_needed": 2, "votes_expected": 3, "term": 4, "applied": 9,
                "members": [node(1, "xen1", state), node(2, "xen2", "member"), node(3, "xen3", "lost")],
            });
            serde_json::from_value::<Status>(status).unwrap()
        };
        assert!(is_electing(&status("member", 2)));
        assert!(!is_electing(&status("member", 1)), "the others have to return first");
        assert!(!is_electing(&status("held", 2)), "a person has to let it in first");
        assert!(!is_electing(&status("absent", 2)), "the leader has not entered it yet");
    }

    #[test]
    fn a_command_gives_its_locks_back_and_waits_for_no_answer() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("socket");
        let listener = UnixListener::bind(&path).unwrap();
        let client = Client::connect(Some(&path)).unwrap();
        drop(Cluster { client, records: None, node: "xen1".into(), locks: vec!["V_vg".into()] });
        let call: serde_json::Value = serde_json::from_reader(listener.accept().unwrap().0).unwrap();
        assert_eq!([&call["op"], &call["resource"]], ["unlock", "V_vg"]);
    }

    #[test]
    fn a_daemon_that_has_ended_is_missed_without_being_asked() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("socket");
        let listener = UnixListener::bind(&path).unwrap();
        let client = Client::connect(Some(&path)).unwrap();
        let cluster = Cluster { client, records: None, node: "xen1".into(), locks: Vec::new() };
        let (daemon, _) = listener.accept().unwrap();
        assert!(still_locked(Some(&cluster), "v").is_ok() && still_locked(None, "v").is_ok());
        drop(daemon);
        let stop = still_locked(Some(&cluster), "v").unwrap_err();
        assert!(stop.message.starts_with("VG v: cluster-join has ended"), "{}", stop.message);
    }
}
