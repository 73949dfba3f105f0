//! Keeps the locks of programs that outlive a restart of the daemon. A run is the time between two such restarts.
//!
//! When the new run joins, the cluster frees everything that connections of the former run held. So while a program
//! still uses one of these locks, this daemon acts as the former run: the host stays a member, votes, and keeps its
//! lease and its locks. New calls of clients wait, because each run counts its calls from the start. When the last of
//! these programs has ended, this run joins as itself.
//!
//! The other nodes need not know about this: they only see that the former run was silent for a moment.

use std::fmt;

use cluster_conf::NodeId;
use nines_proto::ctl::{Note, NoteKind};

use super::{Engine, View};
use crate::Incarnation;

/// The former run that this daemon stands in for, if there is one.
#[derive(Debug, Default)]
pub struct Former {
    /// The run that gave the programs their locks. `None` when all of them have ended.
    run: Option<Incarnation>,
    programs: Vec<Survivor>,
}

/// A program that still uses locks although its connection has ended.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Survivor {
    Process {
        pid: i32,
        name: String,
    },
    /// The search for such programs has no result yet.
    Unknown,
}

impl Survivor {
    /// The programs for a message: `pid 17 (dd), pid 18 (sh)`.
    #[must_use]
    pub fn list(programs: &[Self]) -> String {
        descriptions(programs).join(", ")
    }

    fn pid(&self) -> Option<i32> {
        match self {
            Self::Process { pid, .. } => Some(*pid),
            Self::Unknown => None,
        }
    }
}

impl fmt::Display for Survivor {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Process { pid, name } => write!(f, "pid {pid} ({name})"),
            Self::Unknown => f.write_str("a program"),
        }
    }
}

fn descriptions(programs: &[Survivor]) -> Vec<String> {
    programs.iter().map(Survivor::to_string).collect()
}

impl Former {
    /// The former run that this daemon stands in for.
    pub fn run(&self) -> Option<Incarnation> {
        self.run
    }

    /// The programs as texts, for the greeting to other nodes.
    pub fn descriptions(&self) -> Vec<String> {
        descriptions(&self.programs)
    }
}

impl View {
    /// Whether this daemon stands in for a former run.
    pub(super) fn acts_as_former_run(&self) -> bool {
        self.former.run.is_some()
    }

    /// The offset that is added to the time stamps in pings. The former run used another clock, so an answer to one of
    /// its pings must not count now.
    pub(super) fn first_stamp(&self) -> u64 {
        if self.acts_as_former_run() { self.identity.incarnation.0 << 40 } else { 0 }
    }

    /// The reason why this host's calls must wait, if programs of a former run still use locks.
    pub(super) fn former_reason(&self) -> Option<String> {
        if !self.acts_as_former_run() {
            return None;
        }
        let who = Survivor::list(&self.former.programs);
        Some(format!("{who} still uses locks of a former run of cluster-join: this host gets no others yet"))
    }

    pub(super) fn former_notes(&self) -> Vec<Note> {
        let Some(what) = self.former_reason() else { return self.former_elsewhere() };
        let pids: Vec<_> = self.former.programs.iter().filter_map(Survivor::pid).map(|pid| pid.to_string()).collect();
        let note = Note::new(NoteKind::Programs, what + "; wait for its end, or kill it");
        // An alert may be read on another host, where these numbers are those of other programs.
        vec![if pids.is_empty() { note } else { note.with(format!("on {}: ps -f {}", self.name(), pids.join(" "))) }]
    }

    /// Notes about programs on other hosts that still use locks of a former run.
    fn former_elsewhere(&self) -> Vec<Note> {
        let mut notes = Vec::new();
        for node in self.peers.nodes() {
            let Some(who) = self.outliving(node) else { continue };
            let name = self.conf.name_of(node);
            let what = format!("{name}: {who} still uses locks of a former run of cluster-join");
            let command = format!("on {name}: cluster-stat");
            notes.push(Note::new(NoteKind::Programs, what).about(name).with(command));
        }
        notes
    }

    /// The programs of `node` that outlived a run of its daemon.
    pub(super) fn outliving(&self, node: NodeId) -> Option<String> {
        let programs =
            if node == self.me() { self.former.descriptions() } else { self.peers.hello(node)?.outliving.clone() };
        if programs.is_empty() { None } else { Some(programs.join(", ")) }
    }
}

impl Engine {
    /// Says which programs still use locks of a former run of the daemon in this boot. When none is left, this run
    /// joins. Call this before the first event, and later only with fewer programs than before.
    pub fn set_former_programs(&mut self, programs: Vec<Survivor>) {
        let waits = !programs.is_empty();
        if waits && self.view.former.run.is_none() {
            // This node's log may not have reached the former run yet. Then a greeting of another node, or the log,
            // supplies its number later.
            let known = self.view.member(self.view.me()).map_or(Incarnation::NONE, |member| member.incarnation);
            self.view.former.run = Some(known.min(Incarnation(self.view.identity.incarnation.0.saturating_sub(1))));
            self.log(format!(
                "{} still uses locks of the previous cluster-join: they stay held, and this host gets no new locks",
                Survivor::list(&programs)
            ));
            self.reconnect();
        } else if !waits && self.view.former.run.is_some() {
            self.view.former.run = None;
            self.log("the clients of the previous cluster-join have ended: their locks are released");
            self.reconnect();
        }
        self.view.former.programs = programs;
    }

    /// The serial number of the present greeting. A daemon that acts as a former run uses higher numbers than that run
    /// can have used.
    pub(super) fn greeting_number(&self) -> u64 {
        if self.view.acts_as_former_run() {
            (self.view.identity.incarnation.0 << 32) + self.greeting
        } else {
            self.greeting
        }
    }

    /// Handles the news that the cluster knows the run `incarnation` of this node. Returns true if this daemon acts as
    /// a former run and `incarnation` is earlier than its own run. The daemon then acts as the latest known former run.
    pub(super) fn finds_former(&mut self, incarnation: Incarnation) -> bool {
        let Some(run) = self.view.former.run else { return false };
        if incarnation >= self.view.identity.incarnation {
            return false;
        }
        if incarnation > run {
            self.view.former.run = Some(incarnation);
            self.reconnect();
        }
        true
    }
}
