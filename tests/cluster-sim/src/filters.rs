//! The filters that close by themselves. The kernel runs them, so they work while the daemon is stopped, held up or gone.

use std::time::Duration;

use cluster_conf::{Bound, NodeId};
use cluster_engine::engine::{Deadline, Event, FilterFault, Inspection};

use crate::check::Fencing;
use crate::clock::MS;
use crate::world::{Happening, World, at};

/// The deadline of one run of the daemon, in true time.
#[derive(Debug, Clone, Copy, Default)]
struct Variable {
    run: u64,
    until: u64,
}

/// The filters of one boot of a host.
#[derive(Debug, Clone, Copy, Default)]
pub struct Filters {
    /// What the daemon has last written.
    written: Variable,
    /// What the filters on the NICs read, if there are any.
    attached: Option<Variable>,
    /// The host has a NIC that takes no filter.
    has_leak: bool,
}

impl Filters {
    pub fn are_closed(&self, time: u64) -> bool {
        !self.has_leak && self.attached.is_some_and(|variable| time >= variable.until)
    }

    fn write(&mut self, variable: Variable) {
        self.written = variable;
        if self.attached.is_some_and(|attached| attached.run == variable.run) {
            self.attached = Some(variable);
        }
    }
}

impl World {
    /// Hosts without such filters never answer an inspection, so their histories have no call about the bound.
    pub(crate) fn deadline_order(&mut self, id: u64, order: &Deadline) {
        let host = &self.hosts[at(id)];
        let (true, Some(daemon)) = (self.plan.has_filters, &host.daemon) else { return };
        let run = daemon.run;
        match order {
            Deadline::Set { until_ms } => {
                let until = host.clock.when(daemon.started, *until_ms);
                if daemon.engine.conf_state().voters != [id] {
                    self.check_deadline(id, until);
                }
                self.host(id).filters.write(Variable { run, until });
            }
            Deadline::Open => {
                self.trace.note(self.time, || format!("n{id}'s filters are removed"));
                let filters = &mut self.host(id).filters;
                filters.write(Variable { run, until: u64::MAX });
                filters.attached = None;
            }
            Deadline::Inspect(inspection) => self.inspect(id, run, inspection),
        }

        // A device that lies has a host fenced that knows nothing of it.
        let host = &self.hosts[at(id)];
        if !host.is_cut_off(self.time) && !self.plan.false_successes {
            self.check.record(Fencing::f12_fenced_stays_sealed(id, host.seal.is_counted_as_reset));
        }
    }

    fn check_deadline(&mut self, id: u64, until: u64) {
        let Some(bound) = Bound::of(&self.conf) else { return };
        let logged = Duration::from_millis(self.check.replay.state.configured.grace_ms().unwrap_or(0));
        let longest = Bound { grace: bound.grace.max(self.longest_grace).max(logged), ..bound };
        let span = longest.lease + longest.until_filters_close() + Duration::from_millis(2);
        let span = u64::try_from(span.as_micros()).unwrap_or(u64::MAX);
        let verdict = self.check.fencing.f8_lease_from_its_proof(id, until, span + span / 500);
        self.check.record(verdict);
    }

    fn inspect(&mut self, id: u64, run: u64, inspection: &Inspection) {
        let refuses = self.faults.dead_devices && self.extra_random.one_in(3);
        let filters = &mut self.host(id).filters;
        let may_begin = !refuses && !inspection.is_inherited;
        if may_begin || filters.attached.is_some() {
            let is_written = filters.written.run == run;
            filters.attached = Some(if is_written { filters.written } else { Variable { run, until: 0 } });
        }
        let result = if filters.has_leak {
            Err(FilterFault::Leaks("a NIC takes no filter".into()))
        } else if refuses {
            Err(FilterFault::Unfit("the hook refuses".into()))
        } else {
            Ok(())
        };
        let took = self.hook_time();
        self.after(took, Happening::Inspected { host: id, run, result });
    }

    /// The node has answered a ping: with an echo, or as the leader.
    pub(crate) fn note_support(&mut self, id: u64) {
        let host = &self.hosts[at(id)];
        let (true, Some(daemon)) = (self.plan.has_filters, &host.daemon) else { return };
        let decided_at = host.clock.when(daemon.started, daemon.read_at.ms);
        self.check.fencing.note_support(id, daemon.engine.probe().term, decided_at);
    }

    /// Checks the time from which a new leader counts the leases of earlier leaders.
    pub(crate) fn check_succession(&mut self, id: u64) {
        let host = &self.hosts[at(id)];
        let Some(daemon) = &host.daemon else { return };
        let Some(ended_ms) = daemon.engine.earlier_terms_ended() else { return };
        let probe = daemon.engine.probe();
        if !probe.leads || !self.check.fencing.is_new_succession(id, probe.term) {
            return;
        }
        self.counts.increment("leaders that count from reports");
        let ended = host.clock.when(daemon.started, ended_ms) + 3 * MS;
        let voters = daemon.engine.conf_state().voters;
        let verdict = self.check.fencing.f13_earlier_terms_have_ended(id, probe.term, ended, &voters);
        self.check.record(verdict);
    }

    /// All programs of the host stand still for `ms` milliseconds, and its kernel goes on.
    pub fn hang_programs(&mut self, id: u64, ms: u64) {
        self.pause_daemon(id, ms * MS);
    }

    /// Kills the daemon, and starts it again after `ms` milliseconds.
    pub fn kill_daemon(&mut self, id: u64, ms: u64) {
        self.lose_daemon(id);
        let boot = self.host(id).boot;
        self.after(ms * MS, Happening::Start { host: id, boot });
    }

    /// Tells the daemon to end, and gives it all the time that it asks for. No other one starts.
    pub fn stop_daemon(&mut self, id: u64) {
        self.step(id, Event::Stop);
        let Some(daemon) = &self.hosts[at(id)].daemon else { return };
        let timeout_ms = cluster_engine::ms(daemon.engine.ending_timeout());
        self.run_for(timeout_ms);
        self.hand_watchdog_over(id, Self::lose_daemon);
    }

    /// The host gets a NIC that takes no filter.
    pub fn add_leak(&mut self, id: u64) {
        self.host(id).filters.has_leak = true;
    }

    #[must_use]
    pub fn are_filters_closed(&self, id: u64) -> bool {
        self.hosts[at(id)].filters.are_closed(self.time)
    }

    /// Whether the log has the short bound for this host.
    #[must_use]
    pub fn has_short_bound(&self, id: u64) -> bool {
        self.check.replay.state.members.get(&NodeId(id)).is_some_and(|member| member.has_short_bound())
    }
}
