//! The replicated state: the members, locks, keys, fencing and configuration. Every node applies the same commands in
//! the same order, and so has the same state.

pub mod audit;
mod clean_up;
mod command;
pub mod configured;
pub mod fence;
mod fence_calls;
mod fence_course;
#[cfg(test)]
mod fence_tests;
mod grace;
mod joined;
pub mod keys;
mod member;

use std::collections::BTreeMap;

use cluster_conf::NodeId;
use nines_proto::ctl::{ErrorKind, KeyOwner, Value};
use serde::{Deserialize, Serialize};

use crate::Incarnation;
use crate::lock::{Asked, CallId, Decided, Owner, Refusal, Table};
use audit::Audit;
use clean_up::Over;
pub use command::{Command, Op};
use configured::Configured;
use fence::{Fencing, News, Results};
use fence_course::Wanted;
pub use grace::GraceChange;
use keys::Keys;
pub use member::{HostBound, MemberRecord, Standing};

#[allow(clippy::trivially_copy_pass_by_ref)] // as serde calls it
fn is_false(flag: &bool) -> bool {
    !flag
}

/// The state that is equal on every node at the same point of the log.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct State {
    pub members: BTreeMap<NodeId, MemberRecord>,
    pub locks: Table,
    #[serde(default)]
    pub keys: Keys,
    #[serde(default)]
    pub audit: Audit,
    #[serde(default)]
    pub fencing: Fencing,
    #[serde(default)]
    pub configured: Configured,
    /// How often a node of a pair has gone on alone, and which node did so last.
    #[serde(default)]
    pub forced: (u64, NodeId),
    /// The change of the watchdog's `quorum_grace` that is under way.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub grace: Option<GraceChange>,
    /// The log has had such a change. Only nodes of 0.6.0 test it.
    #[serde(default, skip_serializing_if = "is_false")]
    pub has_changed_grace: bool,
}

/// What the local engine must do after a command is applied.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Effect {
    Decided(Decided),
    /// A new run of a node has joined, or the same run has come back.
    Joined {
        node: NodeId,
        incarnation: Incarnation,
        restarted: bool,
    },
    Lost {
        node: NodeId,
    },
    /// A node left in an orderly way.
    Left {
        node: NodeId,
    },
    /// A node of a pair went on alone.
    Forced,
    /// Another configuration is in force.
    Configured {
        version: u32,
    },
    /// A call was applied, now or earlier. Its node need not send it again.
    Taken {
        node: NodeId,
        seq: u64,
    },
    /// Earlier calls are missing. The node has to send all calls from number `wanted` on again.
    Gap {
        node: NodeId,
        wanted: u64,
    },
    Fence(News),
}

impl State {
    /// Reads the state from a snapshot.
    ///
    /// # Errors
    /// The bytes are not a state.
    pub fn decode(bytes: &[u8]) -> Result<Self, serde_json::Error> {
        serde_json::from_slice(bytes)
    }

    /// Writes the state for a snapshot.
    ///
    /// # Errors
    /// None in practice: every value of the state can be written as JSON.
    pub fn encode(&self) -> Result<Vec<u8>, serde_json::Error> {
        serde_json::to_vec(self)
    }

    /// Applies one command of the log, and appends to `effects` what the engine has to do about it.
    pub fn apply(&mut self, command: Command, effects: &mut Vec<Effect>) {
        let mut decided = Vec::new();
        match command {
            Command::Joined { node, incarnation, boot, store, unclean, changes_grace, time } => {
                self.joined(node, incarnation, boot, store, unclean, changes_grace, time, &mut decided, effects);
            }
            Command::Lost { node, incarnation, time } => {
                if let Some(member) = self.members.get_mut(&node)
                    && member.incarnation == incarnation
                    && member.is_present()
                {
                    member.standing = Standing::Lost;
                    member.since = time;
                    member.unfenced = None;
                    self.locks.stop_waiting(node, time, &mut decided);
                    let name = self.name_of(node);
                    self.audit.record(time, "lost", &name, "leader", &format!("incarnation {incarnation} is silent"));
                    effects.push(Effect::Lost { node });
                }
            }
            Command::Call { node, incarnation, seq, time, call } => {
                let Some(member) = self.members.get_mut(&node) else { return };
                // A call of a fenced run counts as never made.
                if member.incarnation != incarnation || member.is_fenced() || member.has_left() {
                    return;
                }
                // A lost node must not be granted anything. It sends the call again when it is back.
                if !member.is_present() {
                    effects.push(Effect::Gap { node, wanted: member.next_seq });
                    return;
                }
                if seq > member.next_seq {
                    effects.push(Effect::Gap { node, wanted: member.next_seq });
                    return;
                }
                effects.push(Effect::Taken { node, seq });
                if seq == member.next_seq {
                    member.next_seq += 1;
                    self.call(CallId { node, seq }, time, call, &mut decided, effects);
                }
            }
            Command::Configured { conf, time } => {
                if self.configured.current().is_none() {
                    // This cannot fail, because there is no earlier configuration that it could contradict.
                    let _ = self.configure(*conf, time, None, &mut decided, effects);
                }
            }
            Command::Voters { changes, who, time } => {
                for (kind, node) in changes {
                    let subject = self.name_of(node);
                    self.audit.record(time, &kind, &subject, &who, "");
                }
            }
            Command::Forced { forced, time } => self.went_on_alone(&forced, time, &mut decided, effects),
            Command::FenceAsked { node, name, incarnation, who, why, time } => {
                let mut results = Results { decided: &mut decided, effects };
                let asked = Wanted { node, name: &name, incarnation, who: &who, why: &why, time };
                self.fence_asked(asked, &mut results);
            }
            Command::FenceDone { operation, incarnation, end, time } => {
                let mut results = Results { decided: &mut decided, effects };
                self.fence_done(operation, incarnation, end, time, &mut results);
            }
            Command::Held { node, name, why, time } => {
                self.hold(node, &name, &why, false, time, &mut Results { decided: &mut decided, effects });
            }
        }
        self.settle_grace();
        effects.extend(decided.into_iter().map(Effect::Decided));
    }

    fn call(&mut self, id: CallId, time: u64, call: Op, decided: &mut Vec<Decided>, effects: &mut Vec<Effect>) {
        if matches!(call, Op::Lock { .. } | Op::Convert { .. } | Op::Accept { .. })
            && let Some(refusal) = self.never_granted(id.node)
        {
            return decided.push(Decided { call: id, result: Err(refusal) });
        }
        if let Op::Offer { to, .. } = call
            && let Some(refusal) = self.never_granted(to)
        {
            return decided.push(Decided { call: id, result: Err(refusal) });
        }
        let node = id.node;
        let seq = id.seq;
        let host = Owner::host(node);
        let owner = |connection, session| Owner { node, connection, session };
        let call = match self.fence_op(id, time, call, &mut Results { decided, effects }) {
            Ok(()) => return,
            Err(call) => call,
        };
        let locks = &mut self.locks;
        let result = match call {
            Op::Lock { resource, connection, session, mode, now_or_never, note } => {
                let resource = resource.as_str();
                let note = note.as_str();
                let owner = &owner(connection, session);
                locks.lock(Asked { resource, owner, mode, now_or_never, note, seq, time, value: None }, decided);
                return;
            }
            Op::Convert { resource, connection, session, mode, now_or_never, value } => {
                let resource = resource.as_str();
                let value = value.as_deref();
                let owner = &owner(connection, session);
                locks.convert(Asked { resource, owner, mode, now_or_never, note: "", seq, time, value }, decided);
                return;
            }
            Op::Withdraw { resource, call } => {
                locks.withdraw(&resource, CallId { node, seq: call }, time, decided);
                Ok(Value::Done {})
            }
            Op::Close { connection } => {
                locks.close(&Owner::connection(node, connection), time, decided);
                self.keys.close(keys::Owner { node, connection: Some(connection) });
                return;
            }
            Op::Unlock { resource, connection, session, value } => {
                locks.unlock(&resource, &owner(connection, session), value.as_deref(), time, decided)
            }
            Op::Offer { resource, to } if to == id.node => {
                let message = format!("{resource}: the lock cannot be offered to the host that holds it");
                Err(Refusal::new(ErrorKind::Invalid, message))
            }
            Op::Configure { conf } => self.configure(*conf, time, None, decided, effects),
            Op::Stored(stored) => {
                self.stored(id.node, stored);
                Ok(Value::Done {})
            }
            Op::ConfirmsGrace { version } => {
                self.confirm_grace(node, version);
                Ok(Value::Done {})
            }
            Op::Leave(leave) => self.leave(id.node, time, leave, decided, effects),
            Op::Offer { resource, to } => locks.offer(&resource, &host, to),
            Op::Accept { resource, offer } => locks.accept(&resource, &host, offer, time, decided),
            Op::Retract { resource, offer } => locks.retract(&resource, &host, offer),
            Op::Put { key, value, if_revision, owner, connection } => {
                let owner = match owner {
                    KeyOwner::Cluster => None,
                    KeyOwner::Host => Some(keys::Owner { node: id.node, connection: None }),
                    KeyOwner::Connection => Some(keys::Owner { node: id.node, connection: Some(connection) }),
                };
                let result = self.keys.put(&key, value, if_revision, owner);
                self.keys.ended(id.node, id.seq, &result);
                result.map(|revision| Value::Revision { revision })
            }
            Op::Delete { key, if_revision } => {
                let result = self.keys.delete(&key, if_revision);
                self.keys.ended(id.node, id.seq, &result);
                result.map(|revision| Value::Revision { revision })
            }
            // The caller's node then reads the state as it is at this point of the log.
            Op::Get { .. } | Op::Keys { .. } => Ok(Value::Done {}),
            Op::Fence { .. }
            | Op::FenceAck { .. }
            | Op::FenceTest { .. }
            | Op::FenceTested { .. }
            | Op::Unfence { .. }
            | Op::Armed { .. }
            | Op::Restarts { .. } => return,
        };
        decided.push(Decided { call: id, result });
    }
}
