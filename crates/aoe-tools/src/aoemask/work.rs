//! Edits the mask lists of targets over the network: reads a list, edits it, and reads it again, until every list meets
//! the goal or the timeout expires.
//!
//! Several servers can answer for one shelf and slot on one interface. The list of each is edited. If none answers, the
//! operation fails. Only a list that was read after the last edit is trusted: the answer to an edit can be lost, and an
//! answer that arrives can belong to an earlier edit.

use std::io;
use std::time::{Duration, Instant};

use nines_cli::log;
use nines_proto::aoe::Address;
use nines_proto::mac::Mac;

use super::goal::{Goal, Step};
use super::wire::{Content, Reply, ask_config, receive, send_mask};
use crate::exchange::{Port, USER_TAG};

/// A request is retransmitted if there is no answer after this time.
const RETRANSMIT_TIMEOUT: Duration = Duration::from_millis(200);
/// The search lasts at least this long, because a second server may answer for the same shelf and slot.
const MIN_SEARCH_TIME: Duration = Duration::from_millis(200);
/// If a list is still wrong after this many edits, the server is assumed to ignore edits.
const MAX_EDITS: u32 = 8;
/// The limit on servers that are remembered for one shelf and slot. More answers than this must be forged.
const MAX_SERVERS: usize = 16;

/// A shelf and slot at an interface.
#[derive(Debug)]
pub struct Target {
    pub port: usize,
    pub address: Address,
    /// The servers that answered for this shelf and slot.
    pub servers: Vec<Server>,
}

/// One Ethernet address that answers for a target, and the progress of editing its mask list.
#[derive(Debug)]
pub struct Server {
    pub mac: Mac,
    pub state: State,
    firmware: u16,
    /// The tag of the last request to read the mask list. An answer with another tag is stale.
    tag: u32,
    /// When that request was sent.
    asked: Instant,
    /// How many edits were sent.
    edits: u32,
}

/// The state of a mask list.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum State {
    /// Not finished. Contains the reason of the last refusal, if there was one.
    Pending(String),
    /// The mask list meets the goal. Contains the list.
    Done(Vec<Mac>),
    /// The goal cannot be reached. Contains the reason.
    Failed(String),
}

/// Edits the mask lists of all targets that are reached over the network.
#[derive(Debug)]
pub struct Editor<'a> {
    pub ports: &'a [Port],
    pub targets: Vec<Target>,
    goal: Goal,
    verbose: bool,
    /// The requests of this run have the tags from `first_tag` to `last_tag`.
    first_tag: u32,
    last_tag: u32,
}

impl<'a> Editor<'a> {
    #[must_use]
    pub fn new(ports: &'a [Port], targets: &[(usize, Address)], goal: Goal, verbose: bool, tag: u32) -> Self {
        let targets = targets.iter().map(|&(port, address)| Target { port, address, servers: Vec::new() }).collect();
        // Bit 31 is set in the tags of user programs: the kernel's driver ignores their answers. Bit 30 is clear, so
        // that the tag cannot overflow.
        let first_tag = tag & 0x3fff_ffff | USER_TAG;
        Self { ports, targets, goal, verbose, first_tag, last_tag: first_tag }
    }

    /// Edits the lists until every server is done or has failed, or until the deadline `until`.
    ///
    /// # Errors
    /// An interface fails.
    pub fn run(&mut self, until: Instant) -> anyhow::Result<()> {
        let started = Instant::now();
        let mut next_search = started;
        loop {
            let now = Instant::now();
            if now >= until || (now >= started + MIN_SEARCH_TIME && self.is_finished()) {
                return Ok(());
            }
            if now >= next_search {
                self.search()?;
                next_search = now + RETRANSMIT_TIMEOUT;
            }
            self.repeat_questions(now)?;
            if let Some(reply) = receive(self.ports, next_search.min(until).min(now + RETRANSMIT_TIMEOUT))? {
                self.handle(reply)?;
            }
        }
    }

    fn is_finished(&self) -> bool {
        let finished = |server: &Server| !matches!(server.state, State::Pending(_));
        self.targets.iter().all(|target| !target.servers.is_empty() && target.servers.iter().all(finished))
    }

    fn next_tag(&mut self) -> u32 {
        self.last_tag += 1;
        self.last_tag
    }

    /// Broadcasts a config query for each target, to find all servers that answer for its shelf and slot.
    fn search(&mut self) -> io::Result<()> {
        for at in 0..self.targets.len() {
            let tag = self.next_tag();
            let Target { port, address, .. } = self.targets[at];
            ask_config(&self.ports[port], Mac::BROADCAST, address, tag)?;
        }
        Ok(())
    }

    fn repeat_questions(&mut self, now: Instant) -> io::Result<()> {
        for target in 0..self.targets.len() {
            for server in 0..self.targets[target].servers.len() {
                let known = &self.targets[target].servers[server];
                if matches!(known.state, State::Pending(_)) && now >= known.asked + RETRANSMIT_TIMEOUT {
                    self.ask_list(target, server)?;
                }
            }
        }
        Ok(())
    }

    fn ask_list(&mut self, target: usize, server: usize) -> io::Result<()> {
        let tag = self.next_tag();
        let Target { port, address, servers } = &mut self.targets[target];
        let server = &mut servers[server];
        server.tag = tag;
        server.asked = Instant::now();
        send_mask(&self.ports[*port], server.mac, *address, &[], tag)
    }

    fn handle(&mut self, reply: Reply) -> io::Result<()> {
        let Reply { port, server: mac, address, tag, content } = reply;
        let Some(target) = self.targets.iter().position(|target| target.port == port && target.address == address)
        else {
            return Ok(());
        };
        let known = self.targets[target].servers.iter().position(|server| server.mac == mac);
        match (known, content) {
            (None, Content::Firmware(firmware))
                if self.targets[target].servers.len() < MAX_SERVERS
                    && (self.first_tag..=self.last_tag).contains(&tag) =>
            {
                let state = State::Pending(String::new());
                let asked = Instant::now();
                self.targets[target].servers.push(Server { mac, state, firmware, tag: 0, asked, edits: 0 });
                self.ask_list(target, self.targets[target].servers.len() - 1)
            }
            (Some(server), Content::List(list)) if self.targets[target].servers[server].tag == tag => {
                self.next_step(target, server, list)
            }
            (Some(server), Content::Refused(why)) if self.targets[target].servers[server].tag == tag => {
                let server = &mut self.targets[target].servers[server];
                if matches!(server.state, State::Pending(_)) {
                    server.state = State::Pending(why);
                }
                Ok(())
            }
            _ => Ok(()),
        }
    }

    /// Decides what to do with a server. `list` must have been read after the last edit.
    fn next_step(&mut self, target: usize, at: usize, list: Vec<Mac>) -> io::Result<()> {
        let Target { port, address, servers } = &mut self.targets[target];
        let server = &mut servers[at];
        let State::Pending(_) = server.state else { return Ok(()) };
        if self.verbose {
            let shown: Vec<String> = list.iter().map(Mac::to_string).collect();
            log(format_args!("{address} at {} of {}: serves {}", server.mac, self.ports[*port].name, shown.join(" ")));
        }
        match self.goal.step(&list, server.firmware) {
            Step::Done => server.state = State::Done(list),
            Step::Refuse(why) => server.state = State::Failed(why),
            Step::Edit(_) if server.edits >= MAX_EDITS => {
                server.state = State::Failed(format!("its mask list is still wrong after {MAX_EDITS} edits"));
            }
            Step::Edit(edit) => {
                server.edits += 1;
                let mac = server.mac;
                let address = *address;
                let port = *port;
                let tag = self.next_tag();
                send_mask(&self.ports[port], mac, address, &edit, tag)?;
                // Read the list again at once. The server handles frames in order, so the answer includes the edit.
                return self.ask_list(target, at);
            }
        }
        Ok(())
    }
}
