//! Applies two commands of the log to the replicated state: that a node has joined, and that a node of a pair has gone
//! on alone. Both may free the locks and keys of a run that has ended.

use cluster_conf::NodeId;
use nines_proto::ctl::FenceEnd;

use super::fence::Results;
use super::{Effect, MemberRecord, Over, Standing, State};
use crate::Incarnation;
use crate::lock::Decided;
use crate::log::Forced;

impl State {
    /// Applies [`super::Command::Joined`], which explains the arguments.
    #[allow(clippy::too_many_arguments)] // the fields of one command
    pub(super) fn joined(
        &mut self,
        node: NodeId,
        incarnation: Incarnation,
        boot: String,
        store: String,
        unclean: bool,
        changes_grace: bool,
        time: u64,
        decided: &mut Vec<Decided>,
        effects: &mut Vec<Effect>,
    ) {
        if self.configured.lacks(node) || self.configured.removed(&store).is_some() {
            return;
        }
        // Ignores a join that reuses the incarnation of a former run. The node has started over with an empty log: the
        // others tell it so, and it retries with a higher incarnation. A node that left also needs a higher
        // incarnation, because its join may have been proposed twice, and the second proposal may be decided after it
        // left.
        if self.members.get(&node).is_some_and(|member| {
            let is_back = !member.is_present() && !member.has_left() && member.boot == boot && member.store == store;
            incarnation < member.incarnation || (incarnation == member.incarnation && !is_back)
        }) {
            return;
        }
        let is_admitted = self.admit(node, &boot, unclean, time, &mut Results { decided, effects });
        if !is_admitted {
            return;
        }

        let known = self.members.get(&node);
        let former = known.map_or(Incarnation::NONE, |member| member.incarnation);
        let restarted = incarnation > former;
        let rebooted = known.is_none_or(|member| member.boot != boot);
        // When a daemon ends, its watchdog stays armed until another run in the same boot disarms it.
        let armed = !rebooted && known.is_some_and(|member| member.armed);
        let restarts_long = armed && known.is_some_and(|member| member.restarts_long);
        // An unfencing counts only for its own boot, because a late fence agent may have closed the port since.
        let last_unfenced = known.and_then(|member| member.unfenced.clone());
        let unfenced = if last_unfenced.as_ref() == Some(&boot) { last_unfenced } else { None };
        let bound = if restarted { None } else { known.and_then(|member| member.bound.clone()) };
        let next_seq = match known {
            Some(member) if !restarted => member.next_seq,
            _ => 1,
        };

        let name = self.name_of(node);
        let how = if restarted { "" } else { " is back" };
        self.audit.record(time, "joined", &name, "leader", &format!("incarnation {incarnation}{how}"));
        if restarted {
            let over = if rebooted { Over::Boot } else { Over::Run };
            let freed = self.clean_up(node, over, time, decided);
            if rebooted && freed > 0 {
                let why = format!("{freed} locks and keys of its former boot are free");
                self.audit.record(time, "recovered", &name, "leader", &why);
            }
        }
        let record = MemberRecord {
            standing: Standing::Member,
            since: time,
            incarnation,
            boot,
            store,
            next_seq,
            armed,
            held: None,
            waived: false,
            unfenced,
            restarts: false,
            restarts_long,
            changes_grace,
            bound,
        };
        self.members.insert(node, record);
        effects.push(Effect::Joined { node, incarnation, restarted });
    }

    /// How often a node of a pair has gone on alone.
    pub(crate) fn forced_epoch(&self) -> u64 {
        let (epoch, _) = self.forced;
        epoch
    }

    /// Applies [`super::Command::Forced`]: records that the survivor's peer is fenced.
    pub(super) fn went_on_alone(
        &mut self,
        forced: &Forced,
        time: u64,
        decided: &mut Vec<Decided>,
        effects: &mut Vec<Effect>,
    ) {
        if forced.epoch <= self.forced_epoch() {
            return;
        }
        self.forced = (forced.epoch, forced.node);
        let name = self.name_of(forced.node);
        let peer = self.name_of(forced.peer);
        let why = format!("{peer} (incarnation {}) is off: {}", forced.incarnation, forced.how);
        self.audit.record(time, "forced", &name, &forced.who, &why);
        let end = forced.end.clone().unwrap_or(FenceEnd::Acknowledged { who: forced.who.clone() });
        let node = forced.peer;
        let run = forced.incarnation;
        let who = &forced.who;
        let how = &forced.how;
        self.confirmed_outside(node, &peer, run, end, who, how, time, decided, effects);
        effects.push(Effect::Forced);
    }
}
