//! Creates the engine from the log on this node's disk, and sets up the raft library. The library is set up again when
//! the node replaces its log.

use std::collections::BTreeMap;

use cluster_conf::{Conf, NodeId};
use raft::eraftpb::ConfState;
use raft::{Config, RawNode};

use super::calls::Calls;
use super::fencing::Fencer;
use super::former::Former;
use super::lease::Leases;
use super::membership::Membership;
use super::old_copies::OldCopies;
use super::pair::Pair;
use super::peers::{Paths, Peers};
use super::quorum::Lead;
use super::ready::Writes;
use super::shorten::Limits;
use super::stall::Stall;
use super::step::Time;
use super::view::View;
use super::way_back::WayBack;
use super::{Engine, Now};
use crate::log::{Identity, Loaded, Store};
use crate::peer::is_valid_conf_state;
use crate::state::State;

/// Ticks of the consensus library in one token time.
pub(super) const TICKS_PER_TOKEN: u32 = 20;

/// The voters and learners before the first entry of the log.
pub(super) fn initial_conf_state(identity: &Identity) -> ConfState {
    let voters = NodeId::numbers(&identity.voters);
    let learners = NodeId::numbers(&identity.learners);
    ConfState { voters, learners, ..ConfState::default() }
}

fn raw_node(id: NodeId, applied: u64, store: Store) -> anyhow::Result<RawNode<Store>> {
    let ticks = TICKS_PER_TOKEN as usize;
    let config = Config {
        id: id.0,
        election_tick: ticks,
        heartbeat_tick: ticks / 4,
        min_election_tick: ticks,
        max_election_tick: ticks + ticks / 2,
        applied,
        max_size_per_msg: 1 << 20,
        max_inflight_msgs: 256,
        check_quorum: true,
        pre_vote: true,
        batch_append: true,
        max_committed_size_per_ready: 16 << 20,
        ..Config::default()
    };
    Ok(RawNode::new(&config, store, &slog::Logger::root(slog::Discard, slog::o!()))?)
}

impl Engine {
    /// Creates an engine from the state that was loaded from the disk.
    ///
    /// # Errors
    /// Log and snapshot do not belong together.
    pub fn new(
        conf: Conf,
        identity: Identity,
        boot: String,
        loaded: Loaded,
        seed: u64,
        now: Now,
    ) -> anyhow::Result<Self> {
        let loaded = if identity.start_over { Loaded::default() } else { loaded };
        let mut conf_state = initial_conf_state(&identity);
        let mut state = State::default();
        let mut applied = 0;
        if let Some(snapshot) = &loaded.snapshot {
            anyhow::ensure!(
                is_valid_conf_state(snapshot.get_metadata().get_conf_state()),
                "the snapshot of the cluster's log has an invalid list of voters"
            );
            conf_state = snapshot.get_metadata().get_conf_state().clone();
            applied = snapshot.get_metadata().index;
            state = State::decode(snapshot.get_data())?;
        }

        let batch = loaded.log.number;
        let store = Store::new(conf_state, loaded)?;
        let mut old_copies = OldCopies::default();
        old_copies.note(store.entries());
        old_copies.applied(applied);
        let has_empty_log = store.last() == 0;
        let raw = raw_node(identity.node, applied, store)?;
        let token_ms = u64::try_from(conf.token.as_millis())?;
        let view = View {
            peers: Peers::new(&conf, identity.node, now),
            grace_at_start: conf.watchdog.as_ref().map(|watchdog| watchdog.quorum_grace),
            conf,
            token_ms,
            was_pair: false,
            identity,
            boot,
            leftovers: Vec::new(),
            former: Former::default(),
            addresses: BTreeMap::new(),
            raw,
            state,
            state_at: applied,
            was_admitted: false,
            leaving: None,
            stopping: false,
        };

        let mut engine = Self {
            time: Time::new(now),
            writes: Writes::new(batch),
            stall: Stall::default(),
            limits: Limits::default(),
            lead: Lead::new(now),
            way_back: WayBack::default(),
            membership: Membership::new(&view.conf),
            old_copies,
            calls: Calls::default(),
            leases: Leases::new(now),
            fencer: Fencer::default(),
            pair: Pair::default(),
            paths: Paths::default(),
            view,
            seed,
            has_empty_log,
            departure_announced_at: None,
            greeting: 0,
            malformed: 0,
            overflows: 0,
            out: Vec::new(),
        };

        engine.spread_elections();
        engine.set_priority();
        if let Some(current) = engine.view.state.configured.current().cloned()
            && current.version >= engine.view.conf.version
        {
            engine.adopt(now, current.version, &current.text);
        }
        engine.update_sessions(now);
        Ok(engine)
    }

    /// Continues as if the engine had started with this log on its disk.
    pub(super) fn rebuild(&mut self, conf_state: ConfState, loaded: Loaded, applied: u64) -> anyhow::Result<()> {
        let batch = loaded.log.number;
        let store = Store::new(conf_state, loaded)?;
        self.writes.restart(batch);
        self.view.raw = raw_node(self.view.me(), applied, store)?;
        self.set_priority();
        self.spread_elections();
        Ok(())
    }

    /// Sets the addresses of the nodes on each network that they share with this one.
    pub fn set_addresses(&mut self, addresses: BTreeMap<NodeId, Vec<String>>) {
        self.view.addresses = addresses;
    }

    /// Sets this host's leftovers: things that only a member may have, such as active volumes. While there are any, the
    /// cluster does not let a new boot of the host join.
    pub fn set_leftovers(&mut self, leftovers: Vec<String>) {
        self.view.leftovers = leftovers;
        self.greeting += 1;
    }

    /// Sets the leftovers of a running daemon, which greets the other nodes again.
    pub fn change_leftovers(&mut self, leftovers: Vec<String>) {
        self.view.leftovers = leftovers;
        self.reconnect();
    }
}
