//! The part of the replicated state that is about cluster.conf: the present version and earlier ones, which nodes have
//! it on their disks, and which logs belong to removed nodes. Also applies the commands that change it or let a node
//! leave.

use std::collections::{BTreeMap, VecDeque};

use cluster_conf::{Conf, NodeId, hash};
use nines_proto::ctl::{ErrorKind, Value, utc};
use serde::{Deserialize, Serialize};

use super::fence::Results;
use super::{Effect, MemberRecord, Over, Standing, State};
use crate::lock::{Decided, Refusal};
use crate::ms;

/// The number of configurations that are kept.
const MAX_HISTORY: usize = 16;
/// The number of removed nodes whose logs are remembered.
const MAX_REMOVED: usize = 256;

/// A configuration to be committed. The node that proposes it extracts the facts that the state needs. So nodes with
/// different versions of this program agree, even if they would read the text differently.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Proposed {
    pub version: u32,
    pub text: String,
    /// The nodes with their ids. This is not a map: JSON would turn the ids into strings, which cannot be read back
    /// inside a command.
    pub nodes: Vec<(NodeId, NodeFacts)>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub watchdog: Option<WatchdogFacts>,
    /// The watchdog's `quorum_grace` changes, which may happen while watchdogs are armed. An entry without this flag is
    /// refused then. Old logs have such entries, and must give the same state whenever they are read.
    #[serde(default, skip_serializing_if = "super::is_false")]
    pub is_gradual: bool,
    pub who: String,
}

/// The settings that decide when an armed host has certainly been reset.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct WatchdogFacts {
    pub device: String,
    pub timeout_ms: u64,
    pub grace_ms: u64,
    pub lease_ms: u64,
}

impl WatchdogFacts {
    fn of(conf: &Conf) -> Option<Self> {
        let watchdog = conf.watchdog.as_ref()?;
        let timeout_ms = ms(watchdog.timeout);
        let grace_ms = ms(watchdog.quorum_grace);
        Some(Self { device: watchdog.device.clone(), timeout_ms, grace_ms, lease_ms: ms(conf.token) })
    }

    /// Whether it is safe to change to `next`: a host that is still armed with these settings must be reset no later
    /// than the other nodes expect under `next`.
    fn allows(&self, next: Option<&Self>) -> bool {
        let Some(next) = next else { return false };
        let is_same =
            self.device == next.device && self.timeout_ms == next.timeout_ms && self.grace_ms == next.grace_ms;
        is_same && self.lease_ms <= next.lease_ms
    }
}

impl Proposed {
    #[must_use]
    pub fn of(conf: &Conf, who: impl Into<String>) -> Self {
        let facts = conf
            .nodes
            .iter()
            .map(|node| (node.id, NodeFacts { name: node.name.clone(), votes: node.votes, witness: node.witness }));
        let text = conf.text.clone();
        let watchdog = WatchdogFacts::of(conf);
        Self { version: conf.version, text, nodes: facts.collect(), watchdog, is_gradual: false, who: who.into() }
    }
}

/// What the state knows of a configured node.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct NodeFacts {
    pub name: String,
    pub votes: u32,
    pub witness: bool,
}

/// A configuration that is or was in force.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Configuration {
    pub version: u32,
    pub text: String,
    pub hash: String,
    pub who: String,
    pub time: u64,
}

/// What a node reported about the newest configuration that it was given.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Stored {
    pub version: u32,
    /// Whether the configuration is on the node's disk. If so, `why` names other problems.
    pub ok: bool,
    pub why: String,
}

/// The log of a removed node, which must not come back.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Removed {
    pub node: NodeId,
    pub name: String,
    pub version: u32,
    pub time: u64,
}

/// What the replicated state knows about the configuration.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Configured {
    /// The configurations that are kept, oldest first.
    history: VecDeque<Configuration>,
    /// The nodes of the newest configuration.
    nodes: BTreeMap<NodeId, NodeFacts>,
    #[serde(default)]
    watchdog: Option<WatchdogFacts>,
    /// The last report of each node about its file.
    stored: BTreeMap<NodeId, Stored>,
    /// The removed nodes, by the name of their log.
    removed: BTreeMap<String, Removed>,
}

impl Configured {
    /// The configuration in force, once one is committed.
    #[must_use]
    pub fn current(&self) -> Option<&Configuration> {
        self.history.back()
    }

    /// The configurations that are kept, oldest first.
    pub fn history(&self) -> impl Iterator<Item = &Configuration> {
        self.history.iter()
    }

    #[must_use]
    pub fn node(&self, id: NodeId) -> Option<&NodeFacts> {
        self.nodes.get(&id)
    }

    #[must_use]
    pub fn stored(&self, id: NodeId) -> Option<&Stored> {
        self.stored.get(&id)
    }

    pub(super) fn is_witness(&self, node: NodeId) -> bool {
        self.nodes.get(&node).is_some_and(|facts| facts.witness)
    }

    #[must_use]
    pub fn grace_ms(&self) -> Option<u64> {
        Some(self.watchdog.as_ref()?.grace_ms)
    }

    /// The removed node that the log `store` belonged to.
    #[must_use]
    pub fn removed(&self, store: &str) -> Option<&Removed> {
        self.removed.get(store)
    }

    /// Whether a configuration is in force and lacks the node `id`. Such a node cannot be a member.
    #[must_use]
    pub fn lacks(&self, id: NodeId) -> bool {
        !self.nodes.is_empty() && !self.nodes.contains_key(&id)
    }
}

impl State {
    /// A node's name in the configuration in force.
    #[must_use]
    pub fn name_of(&self, node: NodeId) -> String {
        self.configured.nodes.get(&node).map_or_else(|| format!("node {node}"), |facts| facts.name.clone())
    }

    /// The names of the sticky locks and keys of `node`. With `all`, also the locks and keys of its connections.
    #[must_use]
    pub fn held_by(&self, node: NodeId, all: bool) -> Vec<String> {
        let list = self.locks.list();
        let mine = list.filter(|(_, granted, _)| {
            granted.iter().any(|grant| grant.owner.node == node && (all || grant.owner.connection.is_none()))
        });
        let locks = mine.map(|(resource, _, _)| format!("the lock {resource}"));
        let keys = self.keys.list("").filter(|(_, entry)| {
            entry.owner.is_some_and(|owner| owner.node == node && (all || owner.connection.is_none()))
        });
        locks.chain(keys.map(|(key, _)| format!("the key {key}"))).collect()
    }

    /// Puts a configuration in force, and forgets the nodes that it removes. A removed node must not hold locks or
    /// keys. The exception is the node `leaving`, which releases them in the same step.
    pub(super) fn configure(
        &mut self,
        conf: Proposed,
        time: u64,
        leaving: Option<NodeId>,
        decided: &mut Vec<Decided>,
        effects: &mut Vec<Effect>,
    ) -> Result<Value, Refusal> {
        let Proposed { version, text, nodes, watchdog, is_gradual, who } = conf;
        let nodes: BTreeMap<NodeId, NodeFacts> = nodes.into_iter().collect();
        if let Some(current) = self.configured.current().filter(|current| current.version >= version) {
            let message = format!(
                "version {version} is not above {}, which is in force since {} by {}: set config_version to {} or more",
                current.version,
                utc(current.time),
                current.who,
                u64::from(current.version) + 1
            );
            return Err(Refusal::new(ErrorKind::Changed, message));
        }
        let gone: Vec<NodeId> = self.members.keys().filter(|id| !nodes.contains_key(id)).copied().collect();
        for id in gone.iter().filter(|id| Some(**id) != leaving) {
            let held = self.held_by(*id, true);
            if !held.is_empty() {
                let name = self.name_of(*id);
                let message = format!(
                    "version {version} lacks {name}, which holds {}: `cluster-leave --remove' there, or fence it first",
                    few(&held)
                );
                return Err(Refusal::new(ErrorKind::Busy, message));
            }
        }

        let mut present = self.configured.watchdog.clone();
        let mut grace_change = None;
        if is_gradual && let (Some(present), Some(next)) = (&mut present, &watchdog) {
            grace_change = Some((present.grace_ms, next.grace_ms));
            // Only the other settings have to stay as they are.
            present.grace_ms = next.grace_ms;
        }
        if present.is_some_and(|present| !present.allows(watchdog.as_ref())) {
            self.check_nobody_is_armed(version, &nodes)?;
            self.grace = None;
        } else if let Some((from_ms, to_ms)) = grace_change {
            self.change_grace(version, from_ms, to_ms);
        }

        let hash = hash(&text);
        self.audit.record(time, "configured", &format!("version {version}"), &who, &format!("hash {hash}"));
        for (id, facts) in nodes.iter().filter(|(id, _)| !self.configured.nodes.contains_key(id)) {
            self.audit.record(time, "added", &facts.name, &who, &format!("nodeid {id} of version {version}"));
        }
        for (id, facts) in self.configured.nodes.iter().filter(|(id, _)| !nodes.contains_key(id)) {
            self.audit.record(time, "removed", &facts.name, &who, &format!("nodeid {id} is not in version {version}"));
        }
        let pending = self.fencing.all_pending().map(|operation| operation.node);
        for id in pending.filter(|id| !nodes.contains_key(id)).collect::<Vec<_>>() {
            // Cancels a pending fencing: the removed node has no name, so no administrator could acknowledge it.
            self.cancel_fencing(id, &format!("version {version} lacks it"), time, &mut Results { decided, effects });
        }
        for id in gone {
            let name = self.name_of(id);
            // The log of a node that never joined is not known.
            if let Some(member) = self.members.remove(&id)
                && !member.store.is_empty()
            {
                self.configured.removed.insert(member.store, Removed { node: id, name, version, time });
            }
            self.configured.stored.remove(&id);
            // The removed node holds nothing, but its queued requests could still be granted. Those locks would never
            // be released.
            self.clean_up(id, Over::Boot, time, decided);
        }
        while self.configured.removed.len() > MAX_REMOVED {
            let oldest = self.configured.removed.iter().min_by_key(|(_, removed)| removed.version);
            let Some(oldest) = oldest.map(|(store, _)| store.clone()) else { break };
            self.configured.removed.remove(&oldest);
        }
        self.configured.nodes = nodes;
        self.configured.watchdog = watchdog;
        self.configured.history.push_back(Configuration { version, text, hash, who, time });
        if self.configured.history.len() > MAX_HISTORY {
            self.configured.history.pop_front();
        }
        effects.push(Effect::Configured { version });
        Ok(Value::Updated { version, nodes: Vec::new() })
    }

    /// Refuses the new watchdog settings of `version` if one of the members may have armed its watchdog with the old
    /// ones. `nodes` are those of that version.
    fn check_nobody_is_armed(&self, version: u32, nodes: &BTreeMap<NodeId, NodeFacts>) -> Result<(), Refusal> {
        let armed = self.members.iter().filter(|(_, member)| member.armed);
        let armed: Vec<String> = armed.map(|(id, _)| self.name_of(*id)).collect();
        if !armed.is_empty() {
            let message = format!(
                "version {version} changes the <watchdog>, or the token that it goes by, while the watchdog of {} is \
                 armed: have everything there give back its locks and keys, and try again ten seconds later",
                few(&armed)
            );
            return Err(Refusal::new(ErrorKind::Busy, message));
        }

        // A node that was cut off may have armed its watchdog with the old settings, and may come back with them.
        let is_lost =
            |(id, member): &(&NodeId, &MemberRecord)| nodes.contains_key(id) && member.standing == Standing::Lost;
        let lost: Vec<String> = self.members.iter().filter(is_lost).map(|(id, _)| self.name_of(*id)).collect();
        if !lost.is_empty() {
            let message = format!(
                "version {version} changes the <watchdog>, or the token that it goes by, while {} is lost and may have \
                 armed it: start or fence what is lost, or leave it out of this version",
                few(&lost)
            );
            return Err(Refusal::new(ErrorKind::Busy, message));
        }
        Ok(())
    }

    pub(super) fn stored(&mut self, node: NodeId, stored: Stored) {
        let newer = |known: &Stored| known.version <= stored.version;
        if self.configured.stored.get(&node).is_none_or(newer) {
            self.configured.stored.insert(node, stored);
        }
    }

    /// A node leaves in an orderly way. It need not be fenced, and its locks and keys are freed.
    pub(super) fn leave(
        &mut self,
        node: NodeId,
        time: u64,
        leave: Leave,
        decided: &mut Vec<Decided>,
        effects: &mut Vec<Effect>,
    ) -> Result<Value, Refusal> {
        let name = self.name_of(node);
        // The locks of clients count too: the clients would go on using them after they are granted to another node.
        let held = self.held_by(node, true);
        if !held.is_empty() && !leave.force {
            let message = format!(
                "{name} holds {}: give that back first; --force releases it even if it is in use, and other hosts \
                 may then write to the same disks",
                few(&held)
            );
            return Err(Refusal::new(ErrorKind::Busy, message));
        }

        let how = if held.is_empty() { String::new() } else { format!("gave back {}", few(&held)) };
        let who = leave.who;
        match leave.conf {
            Some(conf) => {
                self.configure(*conf, time, Some(node), decided, effects)?;
            }
            None => {
                let Some(member) = self.members.get_mut(&node) else {
                    return Err(Refusal::new(ErrorKind::Unknown, format!("{name} is no member of the cluster")));
                };
                member.standing = Standing::Left;
                member.since = time;
                member.unfenced = None;
                // The node closes its watchdog as soon as it knows that it has left.
                member.armed = false;
                self.cancel_fencing(node, "it left", time, &mut Results { decided, effects });
            }
        }

        self.clean_up(node, Over::Boot, time, decided);
        self.audit.record(time, "left", &name, &who, &how);
        effects.push(Effect::Left { node });
        Ok(Value::Done {})
    }

    /// The refusal for a node that may never get a lock, which is a witness. `None` for any other node.
    pub(super) fn never_granted(&self, node: NodeId) -> Option<Refusal> {
        if !self.configured.is_witness(node) {
            return None;
        }
        let message = format!("{} is a witness: it votes and holds no locks", self.name_of(node));
        Some(Refusal::new(ErrorKind::Invalid, message))
    }
}

/// The options of a node's request to leave the cluster.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Leave {
    /// Leave even if the node holds locks or keys, and release them.
    pub force: bool,
    /// The configuration without the node, if it is to be removed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub conf: Option<Box<Proposed>>,
    pub who: String,
}

/// The first few of `names`, for a message.
pub fn few(names: &[String]) -> String {
    let more = if names.len() > 3 { format!(" and {} more", names.len() - 3) } else { String::new() };
    format!("{}{more}", names[..names.len().min(3)].join(", "))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Incarnation;
    use crate::state::{Command, Op};
    use cluster_conf::ClusterNode;
    use nines_proto::ctl::Mode;

    fn conf(version: u32, ids: &[u64]) -> Proposed {
        let conf = Conf::plain("c", ids.iter().map(|id| ClusterNode::plain(NodeId(*id), format!("n{id}"))).collect());
        Proposed { version, ..Proposed::of(&conf, "uid 0 on n1") }
    }

    fn joined(state: &mut State, node: u64) {
        let boot = "b".into();
        let store = format!("s{node}");
        let join = Command::Joined {
            node: NodeId(node),
            incarnation: Incarnation(1),
            boot,
            store,
            unclean: false,
            changes_grace: true,
            time: 1,
        };
        state.apply(join, &mut Vec::new());
    }

    /// Applies the next call of `node`. Returns its number and its effects.
    fn submit(state: &mut State, node: u64, time: u64, call: Op) -> (u64, Vec<Effect>) {
        let node = NodeId(node);
        let mut effects = Vec::new();
        let seq = state.members[&node].next_seq;
        state.apply(Command::Call { node, incarnation: Incarnation(1), seq, time, call }, &mut effects);
        (seq, effects)
    }

    fn call(state: &mut State, node: u64, call: Op) -> Result<Value, Refusal> {
        let (seq, effects) = submit(state, node, 2, call);
        let own = effects.into_iter().find_map(|effect| match effect {
            Effect::Decided(decided) if decided.call.node == NodeId(node) && decided.call.seq == seq => {
                Some(decided.result)
            }
            _ => None,
        });
        own.unwrap()
    }

    fn formed() -> State {
        let mut state = State::default();
        state.apply(Command::Configured { conf: Box::new(conf(1, &[1, 2, 3])), time: 1 }, &mut Vec::new());
        (1..=3).for_each(|node| joined(&mut state, node));
        state
    }

    fn lock(resource: &str, connection: Option<u64>) -> Op {
        request(resource.into(), connection, true)
    }

    fn request(resource: String, connection: Option<u64>, now_or_never: bool) -> Op {
        Op::Lock { resource, connection, session: None, mode: Mode::Ex, now_or_never, note: String::new() }
    }

    #[test]
    fn versions_only_grow_and_the_last_sixteen_are_kept() {
        let mut state = formed();
        let update =
            |state: &mut State, version| call(state, 1, Op::Configure { conf: Box::new(conf(version, &[1, 2, 3])) });
        assert_eq!(update(&mut state, 1).unwrap_err().kind, ErrorKind::Changed);
        for version in 2..=20 {
            update(&mut state, version).unwrap();
        }
        let versions: Vec<u32> = state.configured.history().map(|conf| conf.version).collect();
        assert_eq!(versions, (5..=20).collect::<Vec<u32>>());
        assert_eq!(update(&mut state, 20).unwrap_err().kind, ErrorKind::Changed);
        let again = State::decode(&state.encode().unwrap()).unwrap();
        assert_eq!(again, state);
    }

    #[test]
    fn a_removed_node_is_remembered_by_its_log_and_comes_back_with_another_only() {
        let mut state = formed();
        call(&mut state, 1, Op::Configure { conf: Box::new(conf(2, &[1, 2])) }).unwrap();
        assert!(!state.members.contains_key(&NodeId(3)));
        joined(&mut state, 3);
        assert!(!state.members.contains_key(&NodeId(3)), "not in the configuration");
        call(&mut state, 1, Op::Configure { conf: Box::new(conf(3, &[1, 2, 3])) }).unwrap();
        joined(&mut state, 3);
        assert!(!state.members.contains_key(&NodeId(3)), "its log was removed");
        assert_eq!(state.configured.removed("s3").map(|removed| removed.version), Some(2));
        let boot = "b".into();
        let store = "another".into();
        let join = Command::Joined {
            node: NodeId(3),
            incarnation: Incarnation(1),
            boot,
            store,
            unclean: false,
            changes_grace: true,
            time: 1,
        };
        state.apply(join, &mut Vec::new());
        assert!(state.members[&NodeId(3)].is_present());
    }

    #[test]
    fn a_node_that_holds_something_is_not_removed_over_its_head() {
        let mut state = formed();
        call(&mut state, 3, lock("r", Some(5))).unwrap();
        let refusal = call(&mut state, 1, Op::Configure { conf: Box::new(conf(2, &[1, 2])) }).unwrap_err();
        assert!(refusal.message.contains("n3, which holds the lock r"), "{}", refusal.message);
        assert_eq!(state.configured.current().map(|conf| conf.version), Some(1));
    }

    #[test]
    fn who_leaves_gives_nothing_to_others_that_a_client_still_uses() {
        let mut state = formed();
        call(&mut state, 3, lock("r", Some(5))).unwrap();
        let leave = |force| Op::Leave(Leave { force, conf: None, who: "uid 0".into() });
        let refusal = call(&mut state, 3, leave(false)).unwrap_err();
        assert!(refusal.message.contains("holds the lock r: give that back first"), "{}", refusal.message);
        call(&mut state, 3, leave(true)).unwrap();
        assert!(state.members[&NodeId(3)].has_left());
    }

    #[test]
    fn a_watchdog_is_not_changed_while_it_is_armed() {
        let mut state = formed();
        let facts = |timeout_ms, lease_ms| {
            Some(WatchdogFacts { device: "/dev/watchdog".into(), timeout_ms, grace_ms: 0, lease_ms })
        };
        let update = |state: &mut State, version, watchdog| {
            let conf = Proposed { watchdog, ..conf(version, &[1, 2, 3]) };
            call(state, 1, Op::Configure { conf: Box::new(conf) })
        };
        let arm =
            |state: &mut State, armed| call(state, 3, Op::Armed { name: "n3".into(), armed, bound: None }).unwrap();
        update(&mut state, 2, facts(5000, 1000)).unwrap();
        arm(&mut state, true);
        for other in [None, facts(4000, 1000), facts(6000, 1000), facts(5000, 900)] {
            let refusal = update(&mut state, 3, other).unwrap_err();
            assert!(refusal.kind == ErrorKind::Busy && refusal.message.contains("the watchdog of n3 is armed"));
        }
        // A longer lease is allowed: the others only wait longer, so a host with the old lease is reset in time.
        update(&mut state, 3, facts(5000, 2000)).unwrap();
        arm(&mut state, false);
        update(&mut state, 4, facts(4000, 1000)).unwrap();
        update(&mut state, 5, None).unwrap();
    }

    #[test]
    fn a_removed_node_waits_for_nothing_any_more() {
        let mut state = formed();
        call(&mut state, 1, lock("r", Some(5))).unwrap();
        submit(&mut state, 3, 2, request("r".into(), Some(6), false));
        call(&mut state, 1, Op::Configure { conf: Box::new(conf(2, &[1, 2])) }).unwrap();
        let call = Op::Unlock { resource: "r".into(), connection: Some(5), session: None, value: None };
        self::call(&mut state, 1, call).unwrap();
        assert_eq!(state.locks.list().count(), 0, "granted to a node that is no more");
    }

    #[test]
    fn the_fencing_of_a_removed_node_ends_and_whoever_waits_for_it_is_told() {
        let mut state = formed();
        let name = "n3".to_owned();
        let who = "uid 0 on n1".to_owned();
        let why = "a test".to_owned();
        let (seq, _) = submit(&mut state, 1, 2, Op::Fence { node: NodeId(3), name, who, why });
        assert!(state.fencing.pending(NodeId(3)).is_some());
        let (_, effects) = submit(&mut state, 1, 3, Op::Configure { conf: Box::new(conf(2, &[1, 2])) });
        assert_eq!(state.fencing.all_pending().count(), 0);
        let told = effects.iter().any(
            |effect| matches!(effect, Effect::Decided(decided) if decided.call.seq == seq && decided.result.is_err()),
        );
        assert!(told, "{effects:?}");
    }

    #[test]
    fn nothing_is_begun_about_a_node_that_was_removed_in_the_meantime() {
        let mut state = formed();
        call(&mut state, 1, Op::Configure { conf: Box::new(conf(2, &[1, 2])) }).unwrap();
        let name = "n3".to_owned();
        let who = "uid 0 on n1".to_owned();
        let why = "a test".to_owned();
        let ask = Op::Fence { node: NodeId(3), name: name.clone(), who: who.clone(), why: why.clone() };
        assert_eq!(call(&mut state, 1, ask).unwrap_err().kind, ErrorKind::Unknown);
        let asked = Command::FenceAsked {
            node: NodeId(3),
            name: name.clone(),
            incarnation: Incarnation(0),
            who,
            why: why.clone(),
            time: 3,
        };
        for command in [asked, Command::Held { node: NodeId(3), name, why, time: 3 }] {
            state.apply(command, &mut Vec::new());
        }
        assert_eq!(state.fencing.all_pending().count(), 0);
        assert_eq!(state.members.keys().copied().collect::<Vec<_>>(), [1, 2].map(NodeId));
    }

    #[test]
    fn who_leaves_gives_back_what_it_holds_or_stays() {
        let mut state = formed();
        let leave = |force, conf| Op::Leave(Leave { force, conf, who: "uid 0 on n3".into() });
        call(&mut state, 3, lock("kept", None)).unwrap();
        call(&mut state, 3, lock("client", Some(1))).unwrap();
        assert_eq!(call(&mut state, 3, leave(false, None)).unwrap_err().kind, ErrorKind::Busy);
        assert!(state.members[&NodeId(3)].is_present());
        call(&mut state, 3, leave(true, None)).unwrap();
        assert!(state.members[&NodeId(3)].has_left() && !state.members[&NodeId(3)].is_present());
        assert_eq!(state.locks.list().count(), 0);
        joined(&mut state, 3);
        assert!(state.members[&NodeId(3)].has_left(), "its joining was proposed before it left");
        // A call that was sent before the node left has no effect any more.
        submit(&mut state, 3, 3, lock("late", None));
        assert_eq!(state.locks.list().count(), 0);
        let kinds: Vec<String> = state.audit.after(0).map(|record| record.kind.clone()).collect();
        assert_eq!(kinds.last().map(String::as_str), Some("left"));
        call(&mut state, 2, leave(false, Some(Box::new(conf(2, &[1, 3]))))).unwrap();
        assert!(state.configured.lacks(NodeId(2)) && state.configured.removed("s2").is_some());
    }

    #[test]
    fn a_witness_is_granted_nothing() {
        let mut state = formed();
        let mut next = conf(2, &[1, 2, 3]);
        next.nodes[2].1.witness = true;
        call(&mut state, 1, Op::Configure { conf: Box::new(next) }).unwrap();
        assert!(call(&mut state, 3, lock("r", None)).unwrap_err().message.contains("witness"));
        call(&mut state, 1, lock("r", None)).unwrap();
        let refusal = call(&mut state, 1, Op::Offer { resource: "r".into(), to: NodeId(3) }).unwrap_err();
        assert!(refusal.message.contains("n3 is a witness"));
    }
}
