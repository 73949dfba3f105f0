//! Handles the control request `settle`, which is answered when all disk requests that arrived before it have ended.
//!
//! A domain that starts on this host uses the disk directly, not through this target. So it waits for `settle` first,
//! or a delayed write of another host could overwrite its data.

use std::time::{Duration, Instant};

use nines_proto::aoe::Address;

use super::exports::Exports;
use super::requests::{Request, Requests};
use crate::control::Ticket;

/// After this many turns of the event loop, all frames that arrived before a `settle` request have been read, even if
/// new frames keep coming.
const MAX_TURNS: u32 = 10_000;

/// The longest time between two turns of the event loop while frames from before a `settle` may still be unread.
const POLL_INTERVAL: Duration = Duration::from_millis(10);

/// The clients that wait for the answer to `settle`.
#[derive(Debug, Default)]
pub(super) struct Settling {
    clients: Vec<Waiting>,
}

/// One `settle` request that is not answered yet.
#[derive(Debug)]
struct Waiting {
    ticket: Ticket,
    /// The exports that the client has asked about.
    addresses: Vec<Address>,
    /// The turns of the event loop since the request, counted towards `MAX_TURNS`.
    turns: u32,
    /// The time by which all frames that arrived before the `settle` had been read. `None`: some may still be unread.
    received: Option<Instant>,
}

impl Settling {
    pub fn wait(&mut self, ticket: Ticket, addresses: Vec<Address>) {
        self.clients.push(Waiting { ticket, addresses, turns: 0, received: None });
    }

    /// Call this after each turn of the event loop. `is_idle`: no frames wait to be received. `holds_for` says whether
    /// received frames are held back for an export that is not served yet.
    pub fn turned(&mut self, is_idle: bool, holds_for: impl Fn(Address) -> bool) {
        let is_held = |waiting: &Waiting| waiting.addresses.iter().any(|address| holds_for(*address));
        for waiting in self.clients.iter_mut().filter(|waiting| waiting.received.is_none() && !is_held(waiting)) {
            waiting.turns += 1;
            if is_idle || waiting.turns >= MAX_TURNS {
                waiting.received = Some(Instant::now());
            }
        }
    }

    /// The time until the event loop must run again, even without an event. `None`: no `settle` needs that.
    pub fn due_in(&self) -> Option<Duration> {
        self.clients.iter().any(|waiting| waiting.received.is_none()).then_some(POLL_INTERVAL)
    }

    /// Removes and returns the clients that can get their answer now.
    pub fn settled(&mut self, requests: &Requests, exports: &Exports) -> Vec<Ticket> {
        let is_done = |waiting: &Waiting| {
            let Some(received) = waiting.received else { return false };
            let is_selected = |request: &Request| waiting.addresses.contains(&exports[request.export()].address());
            !requests.any(|request| request.arrived() <= received && is_selected(request))
        };
        self.clients.extract_if(.., |waiting| is_done(waiting)).map(|waiting| waiting.ticket).collect()
    }
}
