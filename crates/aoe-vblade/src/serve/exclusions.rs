//! Delays the answer to "exclude this host" until none of that host's requests can touch a disk any more.
//!
//! A host is excluded when it is denied, or left out of the mask list. Its queued requests are dropped, but those that
//! the disk already works on have to end first. fence_aoemask(8) takes the answer as proof that the host is fenced.

use nines_proto::aoe::{Command, Header};
use nines_proto::mac::Mac;

use super::exports::Exports;
use super::outbox::Reply;
use super::requests::{Request, Requests};
use crate::control::Ticket;
use crate::export::ExportId;

/// Which requests are excluded.
#[derive(Debug)]
pub(super) struct Excluded {
    pub exports: Vec<ExportId>,
    /// The host whose requests are excluded. `None`: every host that the mask list leaves out.
    pub host: Option<Mac>,
}

impl Excluded {
    fn covers(&self, exports: &Exports, request: &Request) -> bool {
        let export = request.export();
        let host = request.host();
        if !self.exports.contains(&export) {
            return false;
        }
        match self.host {
            Some(excluded) => excluded == host,
            None => !exports[export].target.serves(host),
        }
    }

    /// Drops the excluded requests that have not begun.
    pub fn withdraw(&self, requests: &mut Requests, exports: &mut Exports) {
        requests.withdraw(exports, |exports, request| self.covers(exports, request));
    }

    fn is_done(&self, requests: &Requests, exports: &Exports) -> bool {
        !requests.any(|request| self.covers(exports, request))
    }
}

/// The requester that gets an answer when an exclusion is complete.
#[derive(Debug)]
enum Requester {
    /// A client of the control socket.
    Client(Ticket),
    /// A host that has asked for the mask list or changed it.
    Host(Reply),
}

/// The exclusions that are not complete yet.
#[derive(Debug, Default)]
pub(super) struct Exclusions {
    /// Each exclusion, and who waits for it.
    waiting: Vec<(Excluded, Requester)>,
}

impl Exclusions {
    /// Remembers the ticket. [`settle`](Self::settle) returns it as soon as no excluded request is left.
    pub fn wait(&mut self, ticket: Ticket, excluded: Excluded) {
        self.waiting.push((excluded, Requester::Client(ticket)));
    }

    /// Queues a reply to a host. A reply with the mask list tells the host that all unlisted hosts are excluded. So
    /// such a reply waits until their requests have ended.
    pub fn reply(&mut self, requests: &mut Requests, exports: &mut Exports, reply: Reply) {
        let Reply { export, interface, frame, length } = reply;
        let header = Header::parse(&requests.frames.bytes(frame)[..length]);
        if header.is_ok_and(|(header, _)| header.command == Command::Mask) {
            let excluded = Excluded { exports: vec![export], host: None };
            excluded.withdraw(requests, exports);
            if !excluded.is_done(requests, exports) {
                // Waiting replies may use an eighth of the frames. Further replies are dropped, and their hosts retry.
                if self.waiting.len() < requests.frames.count() / 8 {
                    self.waiting.push((excluded, Requester::Host(reply)));
                } else {
                    requests.frames.release(frame);
                }
                return;
            }
        }
        requests.outbox.queue(interface, frame, length);
    }

    /// Whether nobody waits for an exclusion.
    pub fn is_empty(&self) -> bool {
        self.waiting.is_empty()
    }

    /// For each exclusion that is complete, queues the reply to the host or returns the ticket of the control client.
    pub fn settle(&mut self, requests: &mut Requests, exports: &Exports) -> Vec<Ticket> {
        let done: Vec<_> = self.waiting.extract_if(.., |(excluded, _)| excluded.is_done(requests, exports)).collect();
        let mut tickets = Vec::new();
        for (_, asker) in done {
            match asker {
                Requester::Client(ticket) => tickets.push(ticket),
                Requester::Host(Reply { interface, frame, length, .. }) => {
                    requests.outbox.queue(interface, frame, length);
                }
            }
        }
        tickets
    }
}
