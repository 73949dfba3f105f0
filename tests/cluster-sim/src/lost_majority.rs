//! A majority dies at once, and a host that has been off for long returns. An administrator declares the dead hosts
//! lost, on a host chosen at random. Only the host with the newest log may accept that.

use crate::clock::{MS, SECOND};
use crate::world::{Happening, World, at};

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Step {
    FirstDeath,
    /// All hosts but the leader die, once the host `stale` has lost its vote.
    Disaster {
        stale: u64,
    },
    Return {
        stale: u64,
    },
    Command,
}

impl World {
    pub(crate) fn lose_majority(&mut self, step: Step) {
        if self.healing {
            return;
        }
        let living: Vec<_> = self.ids().filter(|id| !self.kept_off.contains(id)).collect();
        let leader = living.iter().copied().find(|id| self.leads(*id));
        let (after, next) = match step {
            Step::FirstDeath => {
                let stale = self.random.pick(&living);
                self.cut_power(stale);
                (SECOND, Step::Disaster { stale })
            }
            Step::Disaster { stale } => match leader.filter(|leader| !self.voters(*leader).contains(&stale)) {
                None => (SECOND, step),
                // The leader survives, because only its log is certain to have every committed entry.
                Some(leader) => {
                    living.into_iter().filter(|id| *id != leader).for_each(|id| self.cut_power(id));
                    (3 * SECOND, Step::Return { stale })
                }
            },
            Step::Return { stale } => {
                self.switch_on(stale);
                (self.random.between(MS, 3 * SECOND), Step::Command)
            }
            Step::Command if leader.is_some() => return self.counts.increment("lost majorities given up"),
            Step::Command => {
                if living.iter().all(|id| self.hosts[at(*id)].daemon.is_some()) {
                    let id = self.random.pick(&living);
                    self.kept_off.clone().into_iter().for_each(|dead| self.give_up(id, dead));
                }
                (SECOND, step)
            }
        };
        self.after(after, Happening::LostMajority(next));
    }
}
