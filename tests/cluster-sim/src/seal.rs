//! The hook that seals a host, and the switch whose reboot makes all hosts do so.

use cluster_conf::NodeId;
use cluster_engine::engine::Verb;

use crate::check::Fencing;
use crate::clock::{MS, SECOND};
use crate::world::{Happening, World};

/// The seal of one boot of a host.
#[derive(Debug, Clone, Copy, Default)]
pub struct Seal {
    /// Only the cluster's messages leave the host and reach it.
    pub is_whole: bool,
    /// The daemon's file says that a part of the seal may be there.
    pub is_noted: bool,
    /// The other nodes have counted the sealed host as reset.
    pub is_counted_as_reset: bool,
    /// When the last call takes effect. The next one waits for it.
    busy_until: u64,
}

impl World {
    pub(crate) fn call_hook(&mut self, id: u64, verb: Verb) {
        let Some(run) = self.host(id).daemon.as_ref().map(|daemon| daemon.run) else { return };
        if !self.plan.seals || verb == Verb::Prepare {
            return self.after(MS, Happening::Sealed { host: id, run, is_done: verb == Verb::Unseal });
        }
        let time = self.time;
        let at = self.host(id).seal.busy_until.max(time) + self.hook_time();
        let host = self.host(id);
        host.seal.is_noted = true;
        host.seal.busy_until = at;
        let boot = host.boot;
        self.after(at - time, Happening::Hook { host: id, boot, run, verb });
    }

    pub(crate) fn hook_time(&mut self) -> u64 {
        let hangs = self.faults.slow_agents && self.extra_random.one_in(8);
        self.extra_random.between(MS, if hangs { 6 * SECOND } else { 100 * MS })
    }

    pub(crate) fn hook_acts(&mut self, id: u64, boot: u64, run: u64, verb: Verb) {
        if !self.host(id).on || self.host(id).boot != boot {
            return;
        }
        let acts = !(self.faults.dead_devices && self.extra_random.one_in(6));
        // A call can do its work, and still report a failure.
        let is_done = acts && !(self.faults.lost_answers && self.extra_random.one_in(8));
        let time = self.time;
        self.trace.note(time, || format!("n{id}'s hook: {verb:?}, acts {acts}, succeeds {is_done}"));
        let seal = self.host(id).seal;
        match verb {
            Verb::Seal if acts => {
                self.counts.increment("seals");
                self.host(id).seal.is_whole = true;
            }
            Verb::Unseal if acts => {
                self.counts.add("seals removed", seal.is_whole.into());
                self.check.record(Fencing::f12_fenced_stays_sealed(id, seal.is_counted_as_reset));
                self.host(id).seal = Seal { is_whole: false, is_noted: !is_done, ..seal };
            }
            Verb::Prepare | Verb::Seal | Verb::Check | Verb::Unseal => {}
        }
        let is_done = is_done && (verb != Verb::Check || seal.is_whole);
        let late = self.hook_time();
        self.after(late, Happening::Sealed { host: id, run, is_done });
    }

    /// Notes the sealed hosts that the log has as fenced.
    pub(crate) fn note_fenced_behind_seals(&mut self) {
        for id in self.ids() {
            let time = self.time;
            let host = self.host(id);
            let is_sealed = host.is_cut_off(time);
            let boot = host.boot;
            if is_sealed && self.check.replay.state.is_fenced_boot(NodeId(id), &format!("boot{boot}")) {
                self.count_as_reset(id);
            }
        }
    }

    /// Others may take what this host holds. If it is sealed, its writes reach nobody from now on.
    pub(crate) fn count_as_reset(&mut self, id: u64) {
        let time = self.time;
        let host = self.host(id);
        let is_sealed = host.seal.is_whole;
        if host.is_cut_off(time) && !std::mem::replace(&mut host.seal.is_counted_as_reset, true) {
            self.counts.increment(if is_sealed { "sealed hosts fenced" } else { "hosts fenced behind filters alone" });
            self.check.storage.mark_falsely_off(id);
        }
    }

    /// Perhaps the switch reboots, or one of its ports goes down for longer than a watchdog waits.
    pub(crate) fn switch_fault(&mut self) {
        if !self.plan.seals || self.plan.loses_majority || !self.unplugged.is_empty() || !self.extra_random.one_in(60) {
            return;
        }
        let is_all = self.extra_random.one_in(3);
        let one = self.extra_random.between(1, self.hosts.len() as u64);
        // A single host returns at about the time at which it is fenced.
        let least = if is_all { SECOND } else { 4 * SECOND };
        for id in self.ids().filter(|id| is_all || *id == one) {
            self.unplug(id);
            let span = least + self.extra_random.below(6 * SECOND);
            self.after(span, Happening::PortIsUp { host: id });
        }
    }

    /// Takes the host's port at the switch down.
    pub fn unplug(&mut self, id: u64) {
        self.trace.note(self.time, || format!("n{id}'s port is down"));
        self.unplugged.insert(id);
    }

    pub fn plug_in(&mut self, id: u64) {
        self.trace.note(self.time, || format!("n{id}'s port is up"));
        self.unplugged.remove(&id);
    }

    #[must_use]
    pub fn is_sealed(&self, id: u64) -> bool {
        self.hosts.iter().any(|host| host.id == id && host.seal.is_whole)
    }
}
