//! Hosts that shut down in an orderly way, in the steps of the real daemon.

use cluster_engine::engine::Event;

use crate::clock::{MS, SECOND};
use crate::world::{Happening, World};

/// How long a daemon waits until the others can do without its vote.
const DEPARTURE_TIMEOUT: u64 = 15 * SECOND;

/// What comes next in a shutdown.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Step {
    /// The daemon stops if it may, or at the time `until`.
    Wait {
        until: u64,
    },
    PowerOff,
}

impl World {
    /// Shuts the host down. It stays off until the script switches it on.
    pub fn shut_down(&mut self, id: u64) {
        self.kept_off.insert(id);
        self.reboot(id);
    }

    /// Whether the host has power.
    #[must_use]
    pub fn is_on(&self, id: u64) -> bool {
        self.hosts.iter().any(|host| host.id == id && host.on)
    }

    /// Perhaps an administrator reboots host `id`.
    pub(crate) fn steer_reboots(&mut self, id: u64) {
        if self.plan.reboots && self.admin_random.one_in(80) {
            self.reboot(id);
        }
    }

    fn reboot(&mut self, id: u64) {
        let Some(run) = self.host(id).daemon.as_ref().map(|daemon| daemon.run) else { return };
        self.trace.note(self.time, || format!("n{id} shuts down"));
        self.step(id, Event::Departs);
        let step = Step::Wait { until: self.time + DEPARTURE_TIMEOUT };
        self.after(MS, Happening::Shutdown { host: id, run, step });
    }

    pub(crate) fn go_on_shutting_down(&mut self, id: u64, run: u64, step: Step) {
        let Some(daemon) = self.host(id).daemon.as_ref().filter(|daemon| daemon.run == run) else { return };
        let may_depart = daemon.engine.may_depart(daemon.read_at);
        let has_given_up_vote = !daemon.engine.conf_state().voters.contains(&id);
        match step {
            Step::Wait { until } if !may_depart && self.time < until && !self.healing => {
                self.after(MS, Happening::Shutdown { host: id, run, step });
                // The hand-over takes milliseconds, so other faults would rarely fall into it.
                if self.faults.power && self.admin_random.one_in(200) {
                    let victim = self.admin_random.between(1, self.hosts.len() as u64);
                    self.counts.increment("power cuts during shutdowns");
                    self.power_cut(victim);
                }
            }
            Step::Wait { .. } => {
                self.counts.add("shutdowns without a vote", has_given_up_vote.into());
                self.step(id, Event::Stop);
                self.after(20 * MS, Happening::Shutdown { host: id, run, step: Step::PowerOff });
            }
            Step::PowerOff => self.power_cut(id),
        }
    }
}
