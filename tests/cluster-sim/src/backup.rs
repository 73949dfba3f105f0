//! Puts old copies of state directories back, like an administrator who restores a snapshot of a disk.

use cluster_conf::NodeId;
use cluster_engine::Incarnation;
use cluster_engine::engine::{Engine, Now};

use crate::disk::Disk;
use crate::world::World;

impl World {
    /// Backs up the state directory of a running host, and then restarts its daemon. The restart begins a new run,
    /// which makes the backup out of date.
    pub(crate) fn back_up(&mut self, id: u64) {
        let host = self.host(id);
        let whole = !host.disk.damaged && !host.disk.identity.catching_up && host.disk.knows_of_a_commit();
        if host.backup.is_none() && host.daemon.is_some() && whole {
            host.backup = Some(host.disk.clone());
            self.crash(id);
        }
    }

    /// Replaces the state directory of a host that is off with its old copy, if the cluster can cope with that now.
    pub(crate) fn put_back(&mut self, id: u64) {
        let Some(copy) = self.host(id).backup.clone() else { return };
        let run = copy.identity.incarnation;
        if !self.may_be_old(id, run) {
            return;
        }
        self.trace.note(self.time, || format!("n{id}'s directory is as it was in run {run}"));
        self.counts.increment("old directories restored");
        let host = self.host(id);
        host.backup = None;
        let former = host.disk.last.max(host.disk.former);
        host.disk = Disk { former, damaged: true, copy_of_run: Some(run), ..copy };
    }

    /// Whether the cluster can cope if the node `id` returns with the directory that it had in `run`.
    ///
    /// Only the other nodes can tell that the directory is old, so all of them must know of a later run of this node.
    /// They also have to go on without its vote. So at least half of all hosts, not counting `id`, must have the newest
    /// entries on disk. Then every majority without `id` has these entries.
    fn may_be_old(&self, id: u64, run: Incarnation) -> bool {
        let front = self.check.consensus.front();
        let others = || self.hosts.iter().filter(|host| host.id != id);
        others().filter(|host| host.disk.last >= front).count() >= self.hosts.len() / 2
            && others().all(|host| !host.disk.damaged && !host.disk.identity.catching_up)
            && others().all(|host| self.run_known_to(host.id, id).is_some_and(|known| known > run))
    }

    /// The last run of the node `node` that the node `id` would know of, if the daemon of `id` were started now.
    fn run_known_to(&self, id: u64, node: u64) -> Option<Incarnation> {
        let host = self.hosts.iter().find(|host| host.id == id)?;
        let mut disk = host.disk.clone();
        let loaded = disk.load().ok()?;
        let now = Now { ms: 0, unix: 0 };
        let mut engine = Engine::new(self.conf.clone(), disk.identity, String::new(), loaded, 0, now).ok()?;
        while engine.turn(now).ok()?.is_some() {
            engine.written(now).ok()?;
        }
        engine.state().members.get(&NodeId(node)).map(|member| member.incarnation)
    }
}
