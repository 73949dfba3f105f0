//! Counts, by cause, the sessions, messages and clients that this daemon has refused or dropped since its start.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, Ordering};

/// The causes that are counted. The list is fixed, so that other hosts cannot make it grow and fill the memory.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Cause {
    /// A session did not open, because the other side has another key.
    Key,
    /// A session did not open, because the other side belongs to another cluster.
    Cluster,
    /// A session did not open, because the other side is not a node of this cluster, or not the expected one.
    Node,
    /// A session did not open, because the other side sent something that is not a greeting.
    Malformed,
    /// A session did not open, because the other side sent a recorded greeting again.
    Replayed,
    /// A session did not open, because the other side sent nothing, or only a part of its greeting.
    Silent,
    /// A connection was ended or refused, because too many connections had not sent a valid greeting yet.
    Crowd,
    /// A session was ended, because a record was altered, replayed, reordered or left out.
    Record,
    /// A node sent a malformed message.
    Message,
    /// A message was dropped, because the send queue for its node was full.
    Dropped,
    /// A client was disconnected: it sent a line without an end, it did not read its answers, or there were too many
    /// clients.
    HungUp,
}

const NAMES: [(Cause, &str); 11] = [
    (Cause::Key, "refused-key"),
    (Cause::Cluster, "refused-cluster"),
    (Cause::Node, "refused-node"),
    (Cause::Malformed, "refused-malformed"),
    (Cause::Replayed, "refused-replayed"),
    (Cause::Silent, "refused-silent"),
    (Cause::Crowd, "refused-crowd"),
    (Cause::Record, "records-refused"),
    (Cause::Message, "messages-malformed"),
    (Cause::Dropped, "messages-dropped"),
    (Cause::HungUp, "clients-hung-up"),
];

/// One number for each [`Cause`].
#[derive(Debug, Default)]
pub struct Counters([AtomicU64; NAMES.len()]);

impl Counters {
    pub fn add(&self, cause: Cause) {
        self.0[cause as usize].fetch_add(1, Ordering::Relaxed);
    }

    /// All counters, for [`nines_proto::ctl::Status::counters`].
    #[must_use]
    pub fn list(&self) -> BTreeMap<String, u64> {
        let counts = self.0.iter().map(|count| count.load(Ordering::Relaxed));
        NAMES.iter().zip(counts).map(|((_, name), count)| ((*name).to_owned(), count)).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_cause_counts_under_its_own_name() {
        for (index, (cause, name)) in NAMES.iter().enumerate() {
            assert_eq!(*cause as usize, index);
            let counters = Counters::default();
            counters.add(*cause);
            let list = counters.list();
            assert_eq!((list.len(), list[*name], list.values().sum::<u64>()), (NAMES.len(), 1, 1));
        }
    }
}
