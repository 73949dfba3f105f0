//! One host: its power, clocks and disk, the daemon, its clients and its domains.

use std::collections::{BTreeMap, VecDeque};

use cluster_engine::engine::{Engine, Event, Now};
use cluster_engine::peer::Hello;
use nines_proto::ctl::Mode;

use crate::clock::Clock;
use crate::disk::Disk;
use crate::filters::Filters;
use crate::hold_up::HoldUp;
use crate::kept::Kept;
use crate::programs::Program;
use crate::seal::Seal;
use crate::sessions::{Key, SessionCall, SessionLock};
use crate::writer::Job;

#[derive(Debug)]
pub struct Host {
    pub id: u64,
    /// The number of this boot. The boot id that the daemon reports contains it.
    pub boot: u64,
    /// The host has power.
    pub on: bool,
    pub clock: Clock,
    pub disk: Disk,
    /// No write to `disk` ends before this time.
    pub stalled_until: u64,
    /// An old copy of `disk`.
    pub backup: Option<Disk>,
    pub daemon: Option<Daemon>,
    /// Clients that use locks, by connection.
    pub clients: BTreeMap<u64, Client>,
    /// Programs that use keys, by connection.
    pub programs: BTreeMap<u64, Program>,
    /// Calls about locks of named sessions that wait for an answer, by connection.
    pub session_calls: BTreeMap<u64, SessionCall>,
    /// The programs that run under locks of named sessions.
    pub session_locks: BTreeMap<Key, SessionLock>,
    /// The highest key revision that a watch has reported to any program on this host.
    pub watched_revision: u64,
    /// The domains, by the resource of their sticky lock.
    pub domains: BTreeMap<String, Domain>,
    /// The enrolled domains on this host. Only some histories have any.
    pub kept: Kept,
    /// The number of the next connection to the daemon.
    pub next_connection: u64,
    /// Clients that have not noticed yet that their daemon has ended, by their number from `Storage::add_writer`.
    pub orphans: Vec<u64>,
    /// The time at which the last client in `orphans` notices that its daemon has ended.
    pub orphans_until: u64,
    pub watchdog: Option<Watchdog>,
    pub seal: Seal,
    pub filters: Filters,
    /// The storage switch lets this host write to the disks.
    pub port_open: bool,
    /// The host's port at the storage switch has been open at some time in this boot.
    pub had_access: bool,
    /// Leftovers of an earlier boot, such as domains. They keep the host from joining, unless an admin allows it.
    pub leftovers: Vec<String>,
    /// The text of the host's cluster.conf.
    pub file: String,
    /// The version of the configuration that the daemon knew when it was last checked.
    pub version: u32,
    /// The host was told to leave the cluster, so its clients make no more requests.
    pub leaving: bool,
    /// The configuration in force does not contain the host.
    pub outside: bool,
    /// When the host could last talk to a majority of the voters.
    pub majority_at: u64,
}

impl Host {
    /// Whether the host runs in this boot, and can reach the storage.
    pub fn is_alive(&self, boot: u64, time: u64) -> bool {
        self.on && self.boot == boot && !self.is_cut_off(time)
    }

    /// Whether only the cluster's messages leave the host and reach it, whatever its programs do.
    pub fn is_cut_off(&self, time: u64) -> bool {
        self.seal.is_whole || self.filters.are_closed(time)
    }

    /// Returns the number of a new connection to the daemon.
    pub fn new_connection(&mut self) -> u64 {
        self.next_connection += 1;
        self.next_connection - 1
    }
}

/// The armed watchdog of a host. All times are true time.
#[derive(Debug, Clone, Copy)]
pub struct Watchdog {
    /// The run of the daemon that armed the watchdog.
    pub run: u64,
    /// Until when the daemon may feed the watchdog.
    pub until: u64,
    /// When the watchdog resets the host, unless it is fed before.
    pub fires: u64,
}

/// A run of the daemon.
#[derive(Debug)]
pub struct Daemon {
    pub engine: Engine,
    /// A number that no other run of any host has.
    pub run: u64,
    /// The true time at which this run started.
    pub started: u64,
    /// When the daemon last read its events, by its own clock.
    pub read_at: Now,
    /// When the daemon's timer fires next. 0: the timer is not set.
    pub timer: u64,
    /// The daemon is stopped for a while. Its events wait in `inbox`.
    pub stopped: bool,
    pub inbox: Vec<Event>,
    pub hold_up: HoldUp,
    /// The writes that have not reached the disk yet, and whether the first of them is slow.
    pub writing: VecDeque<Job>,
    pub is_waiting: bool,
    /// The greeting for sessions that open during a write, and when it was made.
    pub hello: (Hello, u64),
    /// When the daemon was last checked: the last entry that it had applied, its term, and whether it was the leader.
    pub applied: u64,
    pub term: u64,
    pub led: bool,
    /// The nodes with which the daemon keeps sessions.
    pub wired: Vec<u64>,
    /// The engine has asked the daemon to exit.
    pub stop_requested: bool,
}

/// A client that asks for one lock, holds it, may convert it, and gives it back.
#[derive(Debug, Clone)]
pub struct Client {
    pub resource: String,
    pub mode: Mode,
    pub sticky: bool,
    pub state: ClientState,
}

/// What a client is doing. In most states it waits for the answer to a call.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ClientState {
    Asking,
    /// Has withdrawn its request, and stays connected.
    Cancelled,
    /// Holds the lock, with this number from `Storage::add_writer`.
    Holding(u64),
    /// Holds the lock, and has asked for another mode.
    Converting(u64, Mode),
    Returning,
    /// Has asked the daemon to take the host out of the cluster.
    Leaving,
    /// Offers a domain's lock to the host with this number.
    Offering(u64),
    Accepting,
    /// Retracts the offer with this number.
    Retracting(u64),
}

/// A domain. It runs under a sticky lock until it is stopped, moves away, or its host is off.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Domain {
    pub mode: Mode,
    pub generation: u64,
    /// The domain's number from `Storage::add_writer`. `None` while the domain is paused for a migration.
    pub number: Option<u64>,
    /// The number of the offer that hands the domain's lock to another host. `None` until the number is known.
    pub offer: Option<u64>,
}
