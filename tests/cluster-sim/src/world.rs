//! The simulated world: the hosts, and the queue of events that happen to them.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet, BinaryHeap};

use cluster_conf::{Conf, NodeId};
use cluster_engine::engine::{Event, FilterFault, Verb};
use cluster_engine::log::Identity;

use nines_proto::ctl::Mode;

use cluster_conf::job::End;

use crate::check::Check;
use crate::clock::{Clock, MS, SECOND};
use crate::count::Counts;
use crate::disk::Disk;
use crate::filters::Filters;
use crate::host::Host;
use crate::kept::{self, Kept, Volume};
use crate::lost_majority;
use crate::net::{Arrivals, Way};
use crate::plan::{Faults, Plan};
use crate::random::Random;
use crate::seal::Seal;
use crate::trace::Trace;

#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Happening {
    /// A message arrives over a session. Copies of one message have the same `number`, and only the first copy is used.
    /// With the number 0, every copy is used.
    Packet {
        way: Way,
        link: u64,
        number: u64,
        bytes: Vec<u8>,
    },
    /// A node tries to open a session.
    Dial(Way),
    /// A node notices that a session ended.
    Down {
        way: Way,
        link: u64,
    },
    /// A daemon's timer fires.
    Timer {
        host: u64,
        run: u64,
    },
    /// A stopped daemon goes on.
    Resume {
        host: u64,
        run: u64,
    },
    /// A write has reached the disk.
    Written {
        host: u64,
        run: u64,
    },
    /// init starts the daemon. Ignored if the host has booted again in the meantime.
    Start {
        host: u64,
        boot: u64,
    },
    /// The host is switched on.
    Boot {
        host: u64,
    },
    /// A client notices that its daemon has ended.
    OrphanEnds {
        host: u64,
        number: u64,
    },
    HangUp {
        host: u64,
        connection: u64,
    },
    /// The destination of a migration accepts the domain's lock.
    Accept {
        host: u64,
        resource: String,
        offer: u64,
        mode: Mode,
    },
    /// The source of a migration has waited long enough for the destination.
    GiveUpMoving {
        host: u64,
        boot: u64,
        resource: String,
    },
    /// The daemon is told that its watchdog is armed.
    Armed {
        host: u64,
        run: u64,
    },
    /// The watchdog resets the host now, unless it was fed in the meantime.
    WatchdogEnds {
        host: u64,
        boot: u64,
    },
    /// A call of the hook that seals a host takes effect, even if the run of the daemon has ended.
    Hook {
        host: u64,
        boot: u64,
        run: u64,
        verb: Verb,
    },
    /// The daemon is told what the inspection of its filters has found.
    Inspected {
        host: u64,
        run: u64,
        result: Result<(), FilterFault>,
    },
    /// The daemon is told how the hook has ended.
    Sealed {
        host: u64,
        run: u64,
        is_done: bool,
    },
    /// A host's port at the switch works again.
    PortIsUp {
        host: u64,
    },
    /// All nodes reach each other again.
    PathsMended,
    /// A fence device cuts a host's power.
    PowerCut {
        host: u64,
    },
    /// The storage switch closes a host's port.
    PortCloses {
        host: u64,
    },
    /// The storage switch opens a host's port, because an agent on host `by` told it to. Ignored if that run of the
    /// daemon on `by` has ended, because its agents end with it.
    PortOpens {
        host: u64,
        by: u64,
        run: u64,
    },
    /// Fence agents have ended. The daemon is told, if it is still in the run that started them.
    Fenced {
        host: u64,
        run: u64,
        number: u64,
        end: End,
    },
    /// The daemon is told to end.
    Stopping {
        host: u64,
        run: u64,
    },
    /// The next step of an orderly shutdown.
    Shutdown {
        host: u64,
        run: u64,
        step: crate::shutdown::Step,
    },
    /// The daemon has ended.
    Ended {
        host: u64,
        run: u64,
    },
    /// The daemon has written a new cluster.conf. Without `text`, the disk was full.
    Stored {
        host: u64,
        run: u64,
        version: u32,
        text: Option<String>,
    },
    /// Everything that was left of an earlier boot is gone from the host.
    Cleaned {
        host: u64,
        boot: u64,
    },
    /// An administrator prepares a host that was added to the configuration.
    Prepare {
        host: u64,
    },
    /// An event of enrolled domains or their keepers. Ignored if the host has booted again in the meantime.
    Kept {
        host: u64,
        boot: u64,
        what: kept::What,
    },
    /// Another host dies, or all dead hosts return. See [`Plan::deaths_in_turn`].
    Death,
    /// The next step of a history with [`Plan::loses_majority`].
    LostMajority(lost_majority::Step),
    /// Clients do something, and perhaps a fault happens. This event repeats itself.
    Pulse,
}

#[derive(Debug, PartialEq, Eq)]
struct Due {
    at: u64,
    number: u64,
    what: Happening,
}

impl Ord for Due {
    fn cmp(&self, other: &Self) -> std::cmp::Ordering {
        (self.at, self.number).cmp(&(other.at, other.number))
    }
}

impl PartialOrd for Due {
    fn partial_cmp(&self, other: &Self) -> Option<std::cmp::Ordering> {
        Some(self.cmp(other))
    }
}

/// A history, with everything that belongs to the simulated cluster.
#[derive(Debug)]
pub struct World {
    pub(crate) plan: Plan,
    pub(crate) faults: Faults,
    pub(crate) random: Random,
    /// Random numbers for changes of the configuration. They have their own generator, so that the rest of a history is
    /// the same with and without such changes.
    pub(crate) admin_random: Random,
    /// The longest grace that an administrator has asked for.
    pub(crate) longest_grace: std::time::Duration,
    /// Random numbers for programs and some of the faults. They have their own generator, so that the rest of a history
    /// is the same with and without them.
    pub(crate) extra_random: Random,
    /// The present true time, in microseconds.
    pub(crate) time: u64,
    /// The last result of [`Self::number`].
    numbers: u64,
    queue: BinaryHeap<Reverse<Due>>,
    pub(crate) hosts: Vec<Host>,
    /// The open sessions, each with its number.
    pub(crate) links: BTreeMap<Way, u64>,
    /// The directed paths on which a node is about to open a session.
    pub(crate) dialling: BTreeSet<Way>,
    /// The directed paths that drop all messages.
    pub(crate) cut: BTreeSet<Way>,
    /// Pairs of nodes that do not reach each other, the lower id first.
    pub(crate) severed: BTreeSet<(u64, u64)>,
    /// For each pair of nodes, when they were last unable to talk to each other.
    pub(crate) last_apart: BTreeMap<(u64, u64), u64>,
    /// When messages arrived, by sender and receiver.
    pub(crate) arrivals: BTreeMap<(u64, u64), Arrivals>,
    /// The numbers of the messages that have arrived. A later copy with the same number is ignored.
    pub(crate) arrived: BTreeSet<u64>,
    /// Hosts whose port at the switch is down.
    pub(crate) unplugged: BTreeSet<u64>,
    /// Hosts that stay off until `switch_on` is called for them.
    pub(crate) kept_off: BTreeSet<u64>,
    pub(crate) conf: Conf,
    /// The volumes of enrolled domains.
    pub(crate) volumes: BTreeMap<String, Volume>,
    /// The data on the two legs of the host-mirrored volume.
    pub(crate) legs: [kept::Disk; 2],
    /// The host that is in maintenance, and since when. `last_maintained` has the previous host, and when its
    /// maintenance ended.
    pub(crate) maintained: Option<(u64, u64)>,
    pub(crate) last_maintained: Option<(u64, u64)>,
    /// The host whose quorum was checked last. The hosts are checked in turn.
    pub(crate) last_checked: u64,
    /// The faults are over, and clients make no new requests.
    pub(crate) healing: bool,
    /// When the last of the slow writes ends.
    pub(crate) stalls_end: u64,
    pub check: Check,
    pub trace: Trace,
    pub counts: Counts,
}

/// The index of a host in `World::hosts`.
pub(crate) fn at(id: u64) -> usize {
    usize::try_from(id - 1).unwrap_or_default()
}

impl World {
    #[must_use]
    pub fn new(plan: Plan, traced: bool) -> Self {
        let mut world = Self::scripted(plan, traced);
        world.after(100 * MS, Happening::Pulse);
        if world.plan.deaths_in_turn {
            world.after(3 * SECOND, Happening::Death);
        }
        if world.plan.loses_majority {
            world.after(3 * SECOND, Happening::LostMajority(lost_majority::Step::FirstDeath));
        }
        world
    }

    /// A history for a script: the hosts start, but clients and faults come only from the script.
    #[must_use]
    pub fn scripted(plan: Plan, traced: bool) -> Self {
        let mut random = Random::new(plan.seed);
        let conf = plan.conf.clone();
        let faults = plan.faults;
        let plan_seed = plan.seed;
        let spare = plan.reconfigures.then_some(conf.nodes.len() as u64 + 1);
        let hosts = conf.nodes.iter().map(|node| node.id.0).chain(spare).map(|id| {
            let identity = Identity::new(&conf, NodeId(id), format!("s{id}"));
            let drift_ppm =
                if faults.clock_drift { i64::try_from(random.below(2001)).unwrap_or(1000) - 1000 } else { 0 };
            Host {
                id,
                boot: 1,
                on: true,
                clock: Clock { drift_ppm, wall: 0 },
                disk: Disk::new(identity),
                backup: None,
                daemon: None,
                clients: BTreeMap::new(),
                programs: BTreeMap::new(),
                session_calls: BTreeMap::new(),
                session_locks: BTreeMap::new(),
                port_open: !plan.storage_switch,
                had_access: !plan.storage_switch,
                watched_revision: 0,
                leftovers: Vec::new(),
                kept: Kept::default(),
                next_connection: 1,
                domains: BTreeMap::new(),
                orphans: Vec::new(),
                orphans_until: 0,
                watchdog: None,
                seal: Seal::default(),
                filters: Filters::default(),
                file: conf.text.clone(),
                version: 0,
                leaving: false,
                outside: conf.node(NodeId(id)).is_none(),
                majority_at: 0,
                stalled_until: 0,
            }
        });
        let hosts = hosts.collect();
        let mut world = Self {
            plan,
            faults,
            random,
            admin_random: Random::new(!plan_seed),
            longest_grace: std::time::Duration::ZERO,
            extra_random: Random::new(plan_seed ^ 0x6b65_7973),
            time: MS,
            numbers: 0,
            queue: BinaryHeap::new(),
            hosts,
            links: BTreeMap::new(),
            dialling: BTreeSet::new(),
            cut: BTreeSet::new(),
            severed: BTreeSet::new(),
            last_apart: BTreeMap::new(),
            arrivals: BTreeMap::new(),
            arrived: BTreeSet::new(),
            unplugged: BTreeSet::new(),
            kept_off: BTreeSet::new(),
            volumes: kept::volumes(conf.nodes.len() as u64),
            legs: Default::default(),
            maintained: None,
            last_maintained: None,
            conf,
            last_checked: 0,
            healing: false,
            stalls_end: 0,
            check: Check::default(),
            trace: Trace::new(traced),
            counts: Counts::default(),
        };
        for host in 1..=world.conf.nodes.len() as u64 {
            let after = world.random.below(200 * MS);
            world.after(after, Happening::Start { host, boot: 1 });
            world.keepers_start(host);
        }
        world
    }

    pub(crate) fn host(&mut self, id: u64) -> &mut Host {
        &mut self.hosts[at(id)]
    }

    pub(crate) fn ids(&self) -> std::ops::RangeInclusive<u64> {
        1..=self.hosts.len() as u64
    }

    /// Returns a number that nothing else in this history has.
    pub(crate) fn number(&mut self) -> u64 {
        self.numbers += 1;
        self.numbers
    }

    pub(crate) fn after(&mut self, span: u64, what: Happening) {
        let at = self.time + span;
        let number = self.number();
        self.queue.push(Reverse(Due { at, number, what }));
    }

    /// Runs the history until the time `until`, or until a promise is broken.
    pub(crate) fn run_until(&mut self, until: u64) {
        while self.check.violation.is_none() {
            match self.queue.peek() {
                Some(Reverse(due)) if due.at <= until => {}
                _ => {
                    self.time = until;
                    return;
                }
            }
            let Some(Reverse(due)) = self.queue.pop() else { return };
            self.time = due.at;
            self.happen(due.what);
        }
    }

    fn happen(&mut self, what: Happening) {
        match what {
            Happening::Packet { way, link, number, bytes } => self.arrive(way, link, number, bytes),
            Happening::Dial(way) => self.dial(way),
            Happening::Down { way, link } => self.step(way.to, Event::PeerDown { link, node: NodeId(way.from) }),
            Happening::Timer { host, run } => self.timer(host, run),
            Happening::Resume { host, run } => self.resume_daemon(host, run),
            Happening::Written { host, run } => self.written(host, run),
            Happening::Start { host, boot } => self.start(host, boot),
            Happening::Boot { host } => self.boot(host),
            Happening::OrphanEnds { host, number } => self.orphan_ends(host, number),
            Happening::HangUp { host, connection } => self.hang_up(host, connection),
            Happening::Accept { host, resource, offer, mode } => self.accept(host, resource, offer, mode),
            Happening::GiveUpMoving { host, boot, resource } => self.give_up_moving(host, boot, resource),
            Happening::Armed { host, run } => self.report(host, run, Event::Armed(Ok(()))),
            Happening::WatchdogEnds { host, boot } => self.watchdog_ends(host, boot),
            Happening::Hook { host, boot, run, verb } => self.hook_acts(host, boot, run, verb),
            Happening::Sealed { host, run, is_done } => {
                self.report(host, run, Event::Sealed(if is_done { Ok(()) } else { Err("it has failed".into()) }));
            }
            Happening::Inspected { host, run, result } => self.report(host, run, Event::Inspected(result)),
            Happening::PortIsUp { host } => self.plug_in(host),
            Happening::PathsMended => self.severed.clear(),
            Happening::PowerCut { host } => self.power_cut(host),
            Happening::PortCloses { host } => self.port_closes(host),
            Happening::PortOpens { host, by, run } => self.port_opens(host, by, run),
            Happening::Fenced { host, run, number, end } => self.report(host, run, Event::Fenced { number, end }),
            Happening::Stopping { host, run } => self.stopping(host, run),
            Happening::Shutdown { host, run, step } => self.go_on_shutting_down(host, run, step),
            Happening::Ended { host, run } => self.ended(host, run),
            Happening::Stored { host, run, version, text } => self.stored(host, run, version, text),
            Happening::Prepare { host } => self.prepare(host),
            Happening::Cleaned { host, boot } => self.cleaned(host, boot),
            Happening::Kept { host, boot, what } => self.kept_happens(host, boot, what),
            Happening::Death => self.next_death(),
            Happening::LostMajority(step) => self.lose_majority(step),
            Happening::Pulse => self.pulse(),
        }
    }

    /// Runs the whole history. First there are faults, for as long as the plan says. After that there are none, and
    /// every request must get its answer.
    pub fn run(&mut self) {
        self.run_until(self.plan.length_ms * MS);
        if self.check.violation.is_none() {
            if self.plan.kept { self.keepers_come_to_rest() } else { self.heal() }
        }
        self.counts.add("configurations changed", self.check.membership.changes());
        self.counts.increment("histories");
        self.counts.add("simulated seconds", self.time / SECOND);
    }
}
