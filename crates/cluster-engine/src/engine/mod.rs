//! The membership engine of one node: the consensus library, the replicated state, and the calls of this node's
//! clients. It has no clock, no socket and no disk. The caller passes it events with the time at which they happened,
//! and carries out the actions and writes that it returns.
//!
//! ```text
//! read_input();  step(event)...;  turn() may return a write;  take_actions();  when the write is durable: written()
//! ```
//!
//! A turn is one pass through that line. Events go on during a write: `stall.rs` says what waits for it. A call is a
//! request of a client on this host. A greeting ([`Hello`]) is the first message of each session between two nodes.
//!
//! Each subdirectory of this module is a part of the engine. A part reads the `View`, changes only its own fields, and
//! returns actions. The other files of this module carry out these actions.

mod agents;
mod apply;
mod calls;
mod configuration;
mod consensus;
mod ending;
mod fence_calls;
mod fencing;
mod forced;
mod former;
mod greeting;
mod holding;
mod input;
mod lease;
mod membership;
mod old_copies;
mod pair;
mod peers;
mod pings;
mod probe;
mod quorum;
mod ready;
mod restored;
mod shorten;
mod stall;
mod start;
mod status;
mod step;
mod take;
mod view;
mod way_back;

use calls::Calls;
use std::collections::BTreeMap;
use std::time::Duration;

use cluster_conf::NodeId;
use cluster_conf::job::{End, Job};
use fencing::Fencer;
use lease::Leases;
use membership::Membership;
use nines_proto::ctl::{Answer, Call};
use old_copies::OldCopies;
use pair::Pair;
use peers::Paths;
use quorum::Lead;
use ready::Writes;
use shorten::Limits;
use stall::Stall;
use step::Time;
use view::View;
use way_back::WayBack;

use crate::log::Identity;
use crate::peer::Hello;
use crate::state::State;
pub use former::Survivor;
pub use input::{Sources, read_input};
pub use lease::{Deadline, FilterFault, Inspection, Reset, SealCall, Verb, Watchdog};
pub use probe::Probe;
pub use shorten::LogLength;

/// How long a stopping daemon keeps running to hand the leadership over to another node.
const HANDOVER_TIMEOUT: Duration = Duration::from_millis(500);
/// How long it keeps running to announce its restart, if that gains time. An election or a slow disk may lie in between.
const ANNOUNCE_TIMEOUT: Duration = Duration::from_secs(3);

/// The time of an event.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Now {
    /// Milliseconds on a clock that never jumps.
    pub ms: u64,
    /// Seconds since 1970, for the log's records and for messages.
    pub unix: u64,
}

/// The client that sent a call.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Caller {
    /// The number of the client's connection to the control socket.
    pub connection: u64,
    /// Whether the client may change anything. If not, it may only read.
    pub may_change_state: bool,
    /// The client's name in the audit log, such as `uid 0`.
    pub who: String,
}

/// An input to the engine.
#[allow(clippy::large_enum_variant)] // the large one is a greeting, which is rare, and few events wait at a time
#[derive(Debug)]
pub enum Event {
    /// Time has passed.
    Tick,
    /// A session with another node opened over the network `ring`. `link` is the session's number.
    PeerUp { link: u64, ring: usize, hello: Hello },
    /// The session `link` ended.
    PeerDown { link: u64, node: NodeId },
    /// A message of another node arrived over the session `link`.
    Message { link: u64, node: NodeId, bytes: Vec<u8> },
    /// Another node has ended its sessions with this node, because its configuration `version` lacks this node. In that
    /// node's log, up to the entry `applied`, this node is neither a voter nor a learner.
    Dropped { version: u32, applied: u64 },
    /// A node that has the cluster's key was refused a session because of this greeting.
    Refused(Box<Hello>),
    /// A client on this host sent a call. Only a client that `may_change_state` may change anything.
    Call { caller: Caller, call: Call },
    /// A client's connection closed.
    Closed { connection: u64 },
    /// A job that [`Action::Fence`] started has ended.
    Fenced { number: u64, end: End },
    /// The answer to [`Watchdog::Arm`]: the watchdog is open, or the reason why it cannot be opened.
    Armed(Result<(), String>),
    /// The program that [`Action::Seal`] started has ended. `Err`: why it has failed.
    Sealed(Result<(), String>),
    /// The answer to [`Deadline::Inspect`]. `Ok`: the filters are in place, and cut this host off when they close.
    Inspected(Result<(), FilterFault>),
    /// The result of [`Action::Configuration`]. `Ok`: the file is on the disk; the text names other problems, and is
    /// empty if there are none. `Err`: why the file could not be written.
    Stored { version: u32, result: Result<String, String> },
    /// The host shuts down, while others may stay. The daemon should go on until [`Engine::may_depart`].
    Departs,
    /// The daemon is about to end.
    Stop,
}

/// Something that the caller of the engine has to do.
#[derive(Debug, Clone, PartialEq)]
pub enum Action {
    /// Send this message to another node.
    Send {
        to: NodeId,
        bytes: Vec<u8>,
    },
    /// Answer a client's call.
    Answer {
        connection: u64,
        answer: Answer,
    },
    /// Print this message for the administrator.
    Log(String),
    /// Write this identity to the disk durably, before any later write. The answer is [`Engine::identity_written`].
    Identity(Identity),
    /// End all sessions, and open new ones with the present greeting.
    Reconnect,
    /// Run the fence agents of this job, and report the result as [`Event::Fenced`].
    Fence(Job),
    Watchdog(Watchdog),
    /// Run the program that seals this host (blocks its network traffic), after any call of it that an earlier run has
    /// left.
    Seal(SealCall),
    Deadline(Deadline),
    /// Record on the disk that this host is about to be reset, and why. `None` removes the record.
    Reset(Option<Reset>),
    /// Write this text to cluster.conf durably, and look up the addresses of its nodes.
    Configuration {
        version: u32,
        text: String,
    },
    /// Look up the addresses of the nodes in this configuration.
    Find(String),
    /// Keep sessions with these nodes, and with no others.
    Wire(Vec<NodeId>),
    /// End the daemon in an orderly way, as after a signal.
    Stop,
    /// End this process at once, for this reason.
    Exit(String),
}

/// One node of the cluster. The fields of each part, such as `leases`, are private to that part.
pub struct Engine {
    view: View,
    time: Time,
    writes: Writes,
    stall: Stall,
    limits: Limits,
    lead: Lead,
    way_back: WayBack,
    membership: Membership,
    old_copies: OldCopies,
    calls: Calls,
    leases: Leases,
    fencer: Fencer,
    pair: Pair,
    paths: Paths,
    /// A random number, which makes the nodes' election times differ.
    seed: u64,
    /// This node's log has no entries yet.
    has_empty_log: bool,
    /// When this run made the call which says that its host shuts down.
    departure_announced_at: Option<u64>,
    /// The serial number of this run's present greeting. It grows each time the greeting changes.
    greeting: u64,
    /// The number of messages from other nodes that could not be read.
    malformed: u64,
    /// How many writes of this host were refused because the keys were full. The log gets fewer and fewer of them.
    overflows: u64,
    /// The actions that the caller has not taken yet.
    out: Vec<Action>,
}

impl std::fmt::Debug for Engine {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Engine").field("node", &self.view.me()).finish_non_exhaustive()
    }
}

/// Mixes the bits of `number`, so that similar numbers give very different results.
fn mix(number: u64) -> u64 {
    let number = (number ^ (number >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    let number = (number ^ (number >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
    number ^ (number >> 31)
}

impl Engine {
    /// Opens new sessions, because the greeting that was sent in the present sessions is out of date.
    fn reconnect(&mut self) {
        self.greeting += 1;
        self.out.push(Action::Reconnect);
    }

    fn log(&mut self, line: impl Into<String>) {
        self.out.push(Action::Log(line.into()));
    }

    /// The latest time for the next [`Event::Tick`]. It is one tick later than necessary, because another event usually
    /// comes first and saves the daemon a wake-up. If the tick comes much later than this, the engine concludes that
    /// the whole process was paused.
    ///
    /// The deadlines of calls do not count here, because calls are checked at ticks only. Otherwise a call whose time
    /// is over, but which cannot be withdrawn, would wake the daemon again and again.
    #[must_use]
    pub fn deadline_ms(&self) -> u64 {
        self.time.next_tick() + self.view.tick_ms()
    }

    /// Whether this node is the leader. If the leader stops, the other nodes must first elect a new one.
    #[must_use]
    pub fn leads(&self) -> bool {
        self.view.leads()
    }

    /// Whether the daemon should wait before it ends: this node still leads, will soon disarm its watchdog, or has
    /// calls that are not decided.
    #[must_use]
    pub fn is_ending(&self) -> bool {
        self.view.leads() || self.leases.is_disarming(&self.view) || !self.calls.is_idle()
    }

    /// For how long the daemon may go on after [`Event::Stop`]. It is worth waiting for the log if that gives the watchdog
    /// more time, or opens the filters.
    #[must_use]
    pub fn ending_timeout(&self) -> Duration {
        if self.view.restarts_long() || self.leases.withdraws_short_bound() {
            ANNOUNCE_TIMEOUT
        } else {
            HANDOVER_TIMEOUT
        }
    }

    /// Whether the client of this connection holds a lock or a key, or has an undecided call that may give it one.
    #[must_use]
    pub fn may_hold(&self, connection: u64) -> bool {
        self.calls.may_hold(&self.view, connection)
    }

    /// Sets how long the watchdog stays armed after this host has released its last lock or key. The default is
    /// `DISARM_DELAY_MS`.
    pub fn set_linger(&mut self, linger_ms: u64) {
        self.leases.set_linger(linger_ms);
    }

    /// Says that an earlier run in this boot may have sealed the host. The seal is removed when the host is a member.
    pub fn found_sealed(&mut self) {
        self.leases.found_sealed();
    }

    /// Whether this host may be running past the time at which the others count it as reset.
    #[must_use]
    pub fn is_sealed(&self) -> bool {
        self.leases.is_sealed()
    }

    /// Whether this host is sealed, or is past the deadline of filters on which the others rely.
    #[must_use]
    pub fn may_count_as_fenced(&self) -> bool {
        self.leases.may_count_as_fenced()
    }

    /// The time from which this leader counts the leases of earlier leaders, if it need not count from its election.
    #[must_use]
    pub fn earlier_terms_ended(&self) -> Option<u64> {
        self.leases.earlier_terms_ended()
    }

    /// The watchdog of the configuration in force.
    #[must_use]
    pub fn watchdog(&self) -> Option<&cluster_conf::Watchdog> {
        self.view.conf.watchdog.as_ref()
    }

    /// Whether the log lists this host's watchdog as armed.
    #[must_use]
    pub fn counts_as_armed(&self) -> bool {
        self.view.is_armed(self.view.me())
    }

    /// The replicated state as of the last entry applied here.
    #[must_use]
    pub fn state(&self) -> &State {
        &self.view.state
    }

    /// The last log entry that this node has applied.
    #[must_use]
    pub fn applied(&self) -> u64 {
        self.view.applied()
    }

    /// The greeting that this node sends in new sessions. It may be renewed only while [`Engine::is_durable`].
    #[must_use]
    pub fn hello(&self) -> Hello {
        let view = &self.view;
        let mut known = BTreeMap::new();
        let mut boots = BTreeMap::new();
        for (node, run) in self.old_copies.last_runs(view) {
            known.insert(node, (run.incarnation, run.store.to_owned()));
            boots.insert(node, run.boot.to_owned());
        }
        // A node whose log is an old copy is listed with an empty log name. No real log has that name, so the node sees
        // that its log is not the log that the cluster knows.
        for (node, incarnation) in self.old_copies.lacking_entries() {
            known.insert(node, (incarnation, String::new()));
        }

        Hello {
            protocol: crate::peer::PROTOCOL,
            cluster: view.conf.name.clone(),
            config_version: view.conf.version,
            node: view.me(),
            incarnation: view.run(),
            greeting: self.greeting_number(),
            both_ways: true,
            shrinks: true,
            tells_log: true,
            changes_grace: true,
            hears_stalls: true,
            has_changed_grace: view.state.has_changed_grace,
            version: env!("CARGO_PKG_VERSION").into(),
            boot: view.boot.clone(),
            store: view.identity.store.clone(),
            leftovers: view.leftovers.clone(),
            outliving: view.former.descriptions(),
            voters: view.identity.voters.clone(),
            learners: view.identity.learners.clone(),
            nodes: self.membership.session_nodes().iter().copied().chain([view.me()]).collect(),
            voting: view.voters_and_outgoing(),
            forced: (view.identity.forced.epoch, view.identity.forced.node),
            last: view.raw.store().last(),
            commit: view.raw.raft.raft_log.committed,
            applied: view.state_at,
            known,
            boots,
        }
    }
}
