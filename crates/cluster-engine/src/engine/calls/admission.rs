//! Decides whether a call, which is a request of a client on the control socket, is accepted. That depends on who sent
//! it, and on how many calls already wait. The limits keep clients from filling the daemon's memory.

use std::collections::BTreeSet;

use nines_proto::ctl::{ErrorKind, Request};

use super::request::subject;
use super::{Calls, Refused};
use crate::engine::{Caller, View};

/// The largest number of calls of one connection that are not answered yet.
const MAX_PER_CONNECTION: usize = 256;
/// The largest number of connections that wait for a lock. The control socket accepts more, so that clients can still
/// connect to release a lock.
const MAX_WAITING: usize = 448;
/// The largest number of this node's calls that are not in the log yet, and of bytes in their values.
const MAX_UNAPPLIED: usize = 8192;
const MAX_UNAPPLIED_BYTES: usize = 16 << 20;

/// Whether the client may make this request at all.
pub(crate) fn permitted(caller: &Caller, request: &Request) -> Result<(), Refused> {
    if caller.may_change_state || request.changes_nothing() {
        return Ok(());
    }
    let what = subject(request).map(|subject| format!("{subject}: ")).unwrap_or_default();
    Err((ErrorKind::Denied, format!("{what}only root and cluster-join's own user may change something")))
}

impl Calls {
    /// Checks that one more call of `connection` may wait for an answer. `name` is the subject of the call.
    pub fn has_room(&self, view: &View, connection: u64, name: &str) -> Result<(), Refused> {
        let busy = |message: String| Err((ErrorKind::Busy, format!("{name}: {message}")));
        if view.stopping {
            return Err((ErrorKind::Stopping, format!("{name}: cluster-join is stopping")));
        }
        let waiting = self.waiting.values().filter(|call| call.connection == connection).count();
        if waiting + self.watches.of(connection) >= MAX_PER_CONNECTION {
            return busy(format!("too many requests: {MAX_PER_CONNECTION} are already waiting on this connection"));
        }
        if self.unapplied.len() >= MAX_UNAPPLIED || self.unapplied_bytes >= MAX_UNAPPLIED_BYTES {
            return busy(format!("too many requests: {} are already waiting on this host", self.unapplied.len()));
        }
        Ok(())
    }

    /// Checks that `connection` may wait for the lock `name`. At most `MAX_WAITING` connections may wait for locks.
    pub fn may_wait(&self, connection: u64, name: &str) -> Result<(), Refused> {
        if self.waiting.len() < MAX_WAITING {
            return Ok(());
        }
        let waiting: BTreeSet<u64> = self.waiting.values().map(|call| call.connection).collect();
        if waiting.len() < MAX_WAITING || waiting.contains(&connection) {
            return Ok(());
        }
        Err((
            ErrorKind::Busy,
            format!("{name}: too many requests: {MAX_WAITING} programs of this host are already waiting"),
        ))
    }
}
