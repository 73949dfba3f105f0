//! Random faults of hosts, disks, daemons and networks.

use crate::clock::{MS, SECOND};
use crate::host::Host;
use crate::world::{Happening, World, at};

impl World {
    /// Lets clients act on every host, and perhaps causes a fault.
    pub(crate) fn pulse(&mut self) {
        if self.healing {
            return;
        }
        let after = self.random.between(10 * MS, 50 * MS);
        self.after(after, Happening::Pulse);
        // Each call checks one host, in turn, for whether it reaches a majority. That is enough to check every host
        // several times a second.
        self.last_checked = self.last_checked % self.hosts.len() as u64 + 1;
        if self.reaches_majority(self.last_checked) {
            self.host(self.last_checked).majority_at = self.time;
        }
        if self.plan.kept {
            return self.kept_pulse();
        }
        if self.plan.splits_off_leader {
            return self.split_off_pulse();
        }
        self.network_fault();
        self.switch_fault();
        self.link_fault();
        self.path_fault();
        self.watch_paths();
        let id = self.random.between(1, self.hosts.len() as u64);
        self.host_fault(id);
        self.hold_up_fault(id);
        if self.random.one_in(20) {
            self.operator_acts(id);
        }
        self.steer(id);
        self.steer_grace(id);
        self.steer_reboots(id);
        for id in self.ids() {
            if self.random.one_in(2) {
                self.client_acts(id);
            }
        }
        if self.plan.programs {
            for id in self.ids() {
                self.program_acts(id);
            }
        }
        if self.plan.session_locks {
            for id in self.ids() {
                self.session_acts(id);
            }
        }
    }

    pub(crate) fn network_fault(&mut self) {
        if self.faults.partition && self.random.one_in(100) {
            let alone = self.random.between(1, self.hosts.len() as u64);
            let one_way = self.random.one_in(3);
            let partial = self.random.one_in(4);
            for other in self.ids().filter(|id| *id != alone) {
                if partial && self.random.one_in(2) {
                    continue;
                }
                self.cut.extend(self.ways(alone, other));
                if !one_way {
                    self.cut.extend(self.ways(other, alone));
                }
            }
            self.counts.increment("partitions");
            let cut = &self.cut;
            self.trace.note(self.time, || format!("cables cut: {cut:?}"));
        }
        if !self.cut.is_empty() && self.random.one_in(60) {
            self.cut.clear();
            self.trace.note(self.time, || "cables mended".into());
        }
        if self.faults.broken_sessions && !self.links.is_empty() && self.random.one_in(40) {
            let at = self.random.index(self.links.len());
            if let Some(way) = self.links.keys().nth(at).copied() {
                self.disconnect_way(way, 20 * MS);
            }
        }
    }

    pub(crate) fn host_fault(&mut self, id: u64) {
        if self.plan.old_copies && self.extra_random.one_in(10) {
            self.back_up(id);
        }
        if self.faults.crash && self.random.one_in(150) && self.host(id).daemon.is_some() {
            self.crash(id);
        }
        // Hosts that stay off for long must fail less often, or there would never be a majority.
        if self.faults.power && self.random.one_in(if self.plan.shrinks { 250 } else { 150 }) {
            self.power_fault(id);
        }
        if self.faults.power && self.random.one_in(1500) || self.plan.old_copies && self.extra_random.one_in(150) {
            // All hosts lose their power at once. One of the first to return may have an old copy of its directory, and
            // another may lack the newest entries.
            for id in self.ids() {
                self.power_fault(id);
            }
        }
        if self.faults.pause && self.random.one_in(100) {
            let span = self.random.pick(&[60 * MS, 300 * MS, 900 * MS, 2 * SECOND, 6 * SECOND]);
            self.counts.increment("daemon pauses");
            self.pause_daemon(id, span);
        }
        if self.faults.clock_jumps && self.random.one_in(200) {
            let jump = i64::try_from(self.random.below(7200)).unwrap_or_default() - 3600;
            self.host(id).clock.wall += jump;
        }
    }

    /// Switches off one more host for good. When only one is left, the dead hosts return, and are cut off from it.
    pub(crate) fn next_death(&mut self) {
        if self.healing {
            return;
        }
        let living: Vec<_> = self.ids().filter(|id| !self.kept_off.contains(id)).collect();
        if let [last] = living[..] {
            for dead in self.kept_off.clone() {
                self.cut_path(dead, last);
                self.switch_on(dead);
            }
            return self.counts.increment("returns of all dead hosts");
        }
        let id = self.random.pick(&living);
        self.kept_off.insert(id);
        self.power_fault(id);
        let after = self.random.between(4 * SECOND, 10 * SECOND);
        self.after(after, Happening::Death);
    }

    fn power_fault(&mut self, id: u64) {
        if !self.host(id).on {
            return;
        }
        self.counts.increment("power cuts");
        self.power_off(id);
        if self.faults.bit_rot && self.random.one_in(3) && self.may_lose_log(id) {
            if self.plan.damaged_identities && self.extra_random.one_in(2) {
                self.hosts[at(id)].disk.flip_identity_bit(&mut self.extra_random);
                self.counts.increment("damaged identities");
            } else if self.hosts[at(id)].disk.flip_bit(&mut self.random) {
                self.counts.increment("damaged bits");
            }
        }
        let longest = match () {
            () if self.plan.kept => 30 * SECOND,
            () if self.plan.shrinks => 15 * SECOND,
            () => 5 * SECOND,
        };
        let after = self.random.between(500 * MS, longest);
        self.after(after, Happening::Boot { host: id });
    }

    /// Whether the cluster can cope if the disk of `id` is damaged now. Only one disk at a time may be, and only while
    /// more than half of all hosts have other, good disks. These may lack the newest entries: only then does it matter
    /// that `id` has no vote afterwards.
    ///
    /// Two kinds of hosts do not count for this majority. A host with an empty log cannot tell whether it has lost its
    /// log, so it has no vote after a restart. A host that knows of no committed entry cannot detect that another node
    /// has forgotten its vote.
    ///
    /// If a clock jumps ahead, a host that is off loses its vote early. Then the others must have every entry.
    fn may_lose_log(&self, id: u64) -> bool {
        let front = self.check.consensus.front();
        let good = |host: &&Host| {
            host.id != id
                && !host.disk.identity.catching_up
                && host.disk.knows_of_a_commit()
                && (!self.faults.clock_jumps || host.disk.last >= front)
        };
        self.hosts.iter().all(|host| !host.disk.damaged)
            && self.hosts.iter().filter(good).count() > self.hosts.len() / 2
    }
}
