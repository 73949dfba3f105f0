//! The calls of clients that read the key-value store or the audit log, and the calls that wait for a change of either.
//! They are answered from this node's copy of the replicated state.

use nines_proto::ctl::{AuditRecord, ErrorKind, KeyEntry, KeyEvent, MAX_LINE, Value};

use super::{Calls, Refused, Reply};
use crate::engine::{Action, View};
use crate::state::State;
use crate::state::keys::Entry;

/// The largest number of this node's calls that wait for a change.
const MAX_WATCHES: usize = 1024;
/// The largest number of audit records, of changes, and of bytes in these changes, in one answer.
const MAX_RECORDS: usize = 512;
const MAX_EVENTS: usize = 1024;
const MAX_EVENT_BYTES: usize = 256 << 10;

/// Calls that wait for a change.
#[derive(Debug, Default)]
pub struct Watches {
    list: Vec<Watch>,
    /// All waiting calls have been checked up to this revision of the keys, and this audit record.
    seen_revision: u64,
    seen_record: u64,
}

#[derive(Debug)]
struct Watch {
    connection: u64,
    id: u64,
    wants: Wants,
}

#[derive(Debug)]
enum Wants {
    /// Changes after the revision `after`, of keys that begin with `prefix`.
    Changes { prefix: String, after: u64 },
    /// Audit records after the number `after`.
    Records { after: u64 },
}

impl Wants {
    /// What the call is about, for an error message.
    fn name(&self) -> &str {
        match self {
            Self::Changes { prefix, .. } if !prefix.is_empty() => prefix,
            Self::Changes { .. } => "keys",
            Self::Records { .. } => "the audit log",
        }
    }

    /// The answer to a call that waits for a change, or `None` if there is nothing for it yet. Changes that were
    /// checked once are not checked again.
    fn find_news(&mut self, state: &State) -> Option<Result<Value, Refused>> {
        let (prefix, after) = match self {
            Self::Records { after } => {
                let found = records(state, *after);
                return if found.is_empty() { None } else { Some(Ok(Value::Log(found))) };
            }
            Self::Changes { prefix, after } => (prefix, after),
        };

        let keys = &state.keys;
        let Some(behind) = keys.events(*after) else {
            let message =
                format!("{prefix}: the changes after revision {after} are no longer kept: list the keys again");
            return Some(Err((ErrorKind::Gone, message)));
        };
        let mut revision = keys.revision();
        let mut bytes = 0;
        let mut events = Vec::<KeyEvent>::new();
        for event in behind.filter(|event| event.key.starts_with(prefix.as_str())) {
            if events.len() == MAX_EVENTS || bytes > MAX_EVENT_BYTES {
                revision = events.last().map_or(revision, |event| event.revision);
                break;
            }
            bytes += event.key.len() + event.value.as_ref().map_or(0, String::len);
            events.push(event.clone());
        }

        if events.is_empty() {
            *after = revision.max(*after);
            return None;
        }
        Some(Ok(Value::Events { revision, events }))
    }
}

fn records(state: &State, after: u64) -> Vec<AuditRecord> {
    state.audit.after(after).take(MAX_RECORDS).cloned().collect()
}

impl Watches {
    /// The number of calls of `connection` that wait for a change.
    pub fn of(&self, connection: u64) -> usize {
        self.list.iter().filter(|watch| watch.connection == connection).count()
    }

    pub fn close(&mut self, connection: u64) {
        self.list.retain(|watch| watch.connection != connection);
    }

    /// Removes the call `id`. Returns whether it was waiting for a change.
    pub fn cancel(&mut self, connection: u64, id: u64) -> bool {
        let before = self.list.len();
        self.list.retain(|watch| watch.connection != connection || watch.id != id);
        before > self.list.len()
    }

    /// Removes all calls, and returns the connection and the id of each.
    pub fn take(&mut self) -> Vec<(u64, u64)> {
        std::mem::take(&mut self.list).into_iter().map(|watch| (watch.connection, watch.id)).collect()
    }
}

impl Calls {
    /// The changes after revision `after` of the keys that begin with `prefix`. If there are none yet, the call waits
    /// for the next one.
    pub fn watch_keys(
        &mut self,
        view: &View,
        connection: u64,
        id: u64,
        prefix: String,
        after: u64,
    ) -> Result<Reply, Refused> {
        self.watch(view, Watch { connection, id, wants: Wants::Changes { prefix, after } })
    }

    /// The audit records after number `after`. If there are none and `wait` is set, the call waits for the next record.
    pub fn read_log(
        &mut self,
        view: &View,
        connection: u64,
        id: u64,
        after: u64,
        wait: bool,
    ) -> Result<Reply, Refused> {
        if wait {
            return self.watch(view, Watch { connection, id, wants: Wants::Records { after } });
        }
        Ok(Reply::Now(Value::Log(records(&view.state, after))))
    }

    /// Answers a call at once if the change that it asks for has already happened. Otherwise the call waits.
    fn watch(&mut self, view: &View, mut watch: Watch) -> Result<Reply, Refused> {
        if let Some(answer) = watch.wants.find_news(&view.state) {
            return answer.map(Reply::Now);
        }
        let name = watch.wants.name();
        self.has_room(view, watch.connection, name)?;
        if self.watches.list.len() >= MAX_WATCHES {
            let message =
                format!("{name}: too many requests: {MAX_WATCHES} are already waiting for a change on this host");
            return Err((ErrorKind::Busy, message));
        }
        self.watches.list.push(watch);
        Ok(Reply::Later)
    }

    /// Answers the waiting calls for which a matching change has happened.
    pub fn serve_watches(&mut self, state: &State) -> Vec<Action> {
        if self.watches.seen_revision == state.keys.revision() && self.watches.seen_record == state.audit.last() {
            return Vec::new();
        }
        self.watches.seen_revision = state.keys.revision();
        self.watches.seen_record = state.audit.last();
        let mut actions = Vec::new();
        for mut watch in std::mem::take(&mut self.watches.list) {
            match watch.wants.find_news(state) {
                Some(answer) => actions.extend(Action::reply(watch.connection, watch.id, answer.map(Reply::Now))),
                None => self.watches.list.push(watch),
            }
        }
        actions
    }
}

impl View {
    pub(crate) fn key(&self, key: &str) -> Value {
        let keys = &self.state.keys;
        Value::Key { revision: keys.revision(), entry: keys.get(key).map(|of| self.key_entry(key, of)) }
    }

    /// The keys that begin with `prefix`, from this node's copy of the state.
    pub(crate) fn keys(&self, prefix: &str) -> Result<Value, Refused> {
        let keys = &self.state.keys;
        // In the answer, each entry takes about 80 bytes more than its key and value.
        let bytes: usize = keys.list(prefix).map(|(key, of)| key.len() + of.value.len() + 80).sum();
        if bytes > MAX_LINE {
            let message = format!("{prefix}: too many keys for one answer: ask for a longer prefix");
            return Err((ErrorKind::Invalid, message));
        }
        let entries = keys.list(prefix).map(|(key, of)| self.key_entry(key, of)).collect();
        Ok(Value::Keys { revision: keys.revision(), entries })
    }

    fn key_entry(&self, key: &str, entry: &Entry) -> KeyEntry {
        KeyEntry {
            key: key.to_owned(),
            value: entry.value.clone(),
            revision: entry.revision,
            owner: entry.owner.map(|owner| self.conf.name_of(owner.node)),
        }
    }
}
