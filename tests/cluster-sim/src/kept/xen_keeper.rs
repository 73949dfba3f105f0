//! xen-keeper's main loop: looks at the cluster and the host, writes keys, and starts commands.

use std::collections::{BTreeMap, BTreeSet};

use nines_proto::ctl::{KeyEntry, LockState, Status};
use xen_plan::{Cause, Decision, Found, Here, Situation};

use super::calls::write;
use super::{Next, What};
use crate::clock::{MS, SECOND};
use crate::world::World;

/// The memory of a host, in MiB. The next constant is the memory of a domain.
const ROOM: u64 = 4096;
pub const MEMORY: u64 = 512;
/// The bridge of all domains.
pub const BRIDGE: &str = "xenbr0";

impl World {
    /// The members, keys and locks that the host's daemon knows.
    pub(super) fn situation(&mut self, id: u64) -> Option<(Status, Vec<KeyEntry>, Vec<LockState>)> {
        Some((self.status(id)?, self.known_keys(id)?, self.lock_states(id)?))
    }

    pub(super) fn xen_keeper_looks(&mut self, id: u64) {
        let after = self.extra_random.between(200 * MS, 1500 * MS);
        self.kept_after(id, after, What::Look);
        if self.faults.crash && self.extra_random.one_in(100) {
            self.trace.note(self.time, || format!("n{id}: xen-keeper starts again"));
            let kept = &mut self.host(id).kept;
            kept.xen_keeper = xen_plan::Keeper::new(kept.xen_keeper.restarts().clone());
            kept.orders = BTreeSet::new();
        }
        let Some((status, situation)) = self.read_situation(id) else { return };
        for (name, node) in &situation.nodes {
            let moves = node.maintenance.iter().flat_map(|maintenance| maintenance.value.moves.keys());
            moves.for_each(|domain| self.check.domains.note_listed(domain, super::id(name)));
        }
        self.change_cable(id);
        self.report_reach(id, &status);
        let here = self.here(id, &situation);
        let now = self.uptime();
        for decision in self.host(id).kept.xen_keeper.decide(now, &situation, &here) {
            self.trace.note(self.time, || format!("n{id}: xen-keeper decides {decision:?}"));
            match decision {
                Decision::Write { change, revision } => {
                    let (key, value) = change.entry(&situation.node);
                    self.ask_cluster(id, Next::Nothing, write(key, value, revision));
                }
                Decision::Start { domain } => {
                    self.host(id).kept.orders.insert(domain.clone());
                    self.create(id, domain);
                }
                Decision::Release { domain, state, why } => {
                    self.host(id).kept.orders.insert(domain.clone());
                    self.release(id, domain, state, why);
                }
                // Rebuilds cannot occur, because these hosts have no room for another copy. `xen-plan` tests them.
                Decision::Rebuild { domain } => unreachable!("{domain} is rebuilt without a group"),
                Decision::End { domain, .. } => unreachable!("{domain} is ended without a symptom"),
                Decision::Move { domain, to } => {
                    let from = id;
                    let to = super::id(&to);
                    let cut_off = self.host(id).kept.unplugged.is_some_and(|since| self.time >= since + 10 * SECOND);
                    self.counts.add("moves from a cable that is out", cut_off.into());
                    let is_odd =
                        situation.reaches_fewer_disks_for(&domain, &situation.node) && self.has_missed_disk(id);
                    self.counts.add("moves from an odd host", is_odd.into());
                    let emptied = cut_off || is_odd || self.was_in_maintenance(from);
                    let verdict = self.check.domains.d4_moves_have_a_cause(&domain, (from, to), emptied);
                    self.check.record(verdict);
                    self.host(id).kept.orders.insert(domain.clone());
                    self.move_domain(id, domain, to);
                }
            }
        }
        self.host(id).kept.last_read = Some((status, situation));
    }

    /// Reads the cluster's status, keys and locks. Keys and locks are cached, because they change only with the log.
    fn read_situation(&mut self, id: u64) -> Option<(Status, Situation)> {
        let now = self.status(id)?;
        let situation = match self.host(id).kept.last_read.take() {
            Some((then, situation))
                if (then.term, then.applied, then.quorate) == (now.term, now.applied, now.quorate)
                    && then.members == now.members =>
            {
                situation
            }
            _ => Situation::read(&now, &self.known_keys(id)?, &self.lock_states(id)?),
        };
        Some((now, situation))
    }

    /// Sometimes pulls the host's public cable, or puts it back.
    fn change_cable(&mut self, id: u64) {
        let is_out = self.host(id).kept.unplugged.is_some();
        let changes = if self.healing { is_out } else { self.extra_random.one_in(if is_out { 20 } else { 300 }) };
        if changes {
            self.trace.note(self.time, || format!("n{id}: its public cable is {}", if is_out { "in" } else { "out" }));
            self.host(id).kept.unplugged = (!is_out).then_some(self.time);
        }
    }

    /// What xen-keeper sees on its own host.
    fn here(&mut self, id: u64, situation: &Situation) -> Here {
        let time = self.unix(id);
        let kept = &self.host(id).kept;
        let found = |domain: &String| match kept.guests.get(domain) {
            Some(_) => Found::Running { memory: MEMORY },
            None => Found::Ended(kept.ended.get(domain).copied().unwrap_or(Cause::Unknown)),
        };
        let own = situation.held.iter().filter(|(_, holder)| holder.node == situation.node);
        let domains: BTreeMap<_, _> = own.map(|(domain, _)| (domain.clone(), found(domain))).collect();
        let used = kept.guests.len() as u64 * (MEMORY + MEMORY / 128 + 2);
        Here {
            free: Some(ROOM.saturating_sub(used)),
            domains,
            checked: situation.needs_hash(),
            macs: BTreeSet::from([mac(id)]),
            unplugged: kept.unplugged.iter().map(|_| BRIDGE.to_owned()).collect(),
            time,
            ..Here::default()
        }
    }
}

/// The Ethernet address of a host's network card.
pub fn mac(id: u64) -> String {
    format!("02000000000{id}")
}
