//! The model of one key: a register with compare-and-set.
//!
//! Revisions give the order of the changes that were answered. The revision of an unanswered change is known only if a
//! client read its value. The value identifies the change, because every change writes a different value.

use std::collections::BTreeMap;

use nines_proto::ctl::ErrorKind;

use crate::record::{Answered, Asked, History};
use crate::search::{Model, Op};

/// An event of one key.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum KeyEvent {
    /// A write of the key. `revision` is `None` if it is unknown.
    Put {
        value: String,
        if_revision: Option<u64>,
        revision: Option<u64>,
    },
    Delete {
        if_revision: Option<u64>,
        revision: Option<u64>,
    },
    /// A change was refused because the key has another revision.
    Changed {
        if_revision: Option<u64>,
    },
    /// A call was refused because the key does not exist.
    Missing,
    Get {
        entry: Option<(String, u64)>,
    },
}

#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub enum KeyState {
    Unknown,
    Absent,
    Value(String, u64),
    /// A value that was written without an answer, and that nobody read. Its revision is not known.
    Unseen(String),
}

impl KeyState {
    /// Whether the condition of a change is met.
    fn meets(&self, if_revision: Option<u64>) -> bool {
        match (if_revision, self) {
            (None, _) | (_, Self::Unknown) | (Some(0), Self::Absent) => true,
            (Some(wanted), Self::Value(_, revision)) => wanted == *revision,
            (Some(_), Self::Absent | Self::Unseen(_)) => false,
        }
    }

    fn exists(&self) -> bool {
        *self != Self::Absent
    }
}

/// The model of a key.
#[derive(Debug)]
pub struct Registers;

impl Model for Registers {
    type Event = KeyEvent;
    type State = KeyState;

    fn start() -> KeyState {
        KeyState::Absent
    }

    fn unknown() -> KeyState {
        KeyState::Unknown
    }

    fn apply(state: &KeyState, event: &KeyEvent) -> Option<KeyState> {
        match event {
            KeyEvent::Put { value, if_revision, revision } => match (state.meets(*if_revision), revision) {
                (true, Some(revision)) => Some(KeyState::Value(value.clone(), *revision)),
                (true, None) => Some(KeyState::Unseen(value.clone())),
                // The condition of the change is false. A change with a known revision has happened, so this order is
                // impossible. Any other change may have been refused.
                (false, Some(_)) => None,
                (false, None) => Some(state.clone()),
            },
            KeyEvent::Delete { if_revision, revision } => match (state.meets(*if_revision) && state.exists(), revision)
            {
                (true, _) => Some(KeyState::Absent),
                (false, Some(_)) => None,
                (false, None) => Some(state.clone()),
            },
            KeyEvent::Changed { if_revision } => {
                (*state == KeyState::Unknown || !state.meets(*if_revision)).then(|| state.clone())
            }
            KeyEvent::Missing => matches!(state, KeyState::Unknown | KeyState::Absent).then_some(KeyState::Absent),
            KeyEvent::Get { entry } => {
                let seen = match entry {
                    None => KeyState::Absent,
                    Some((value, revision)) => KeyState::Value(value.clone(), *revision),
                };
                (*state == KeyState::Unknown || *state == seen).then_some(seen)
            }
        }
    }

    fn rank(event: &KeyEvent) -> Option<u64> {
        match event {
            KeyEvent::Put { revision, .. } | KeyEvent::Delete { revision, .. } => *revision,
            _ => None,
        }
    }
}

/// The operations on each key, prepared for the search.
#[must_use]
pub fn by_key(history: &History) -> BTreeMap<String, Vec<Op<KeyEvent>>> {
    let mut seen: BTreeMap<(&str, &str), u64> = BTreeMap::new();
    for operation in &history.operations {
        if let (Asked::Get { key }, Some((_, Answered::Seen { entry: Some((value, revision)), .. }))) =
            (&operation.asked, &operation.answered)
        {
            seen.insert((key, value), *revision);
        }
    }
    let mut keys: BTreeMap<String, Vec<Op<KeyEvent>>> = BTreeMap::new();
    for (id, operation) in history.operations.iter().enumerate() {
        let answer = operation.answered.as_ref().map(|(_, answered)| answered);
        let heard = operation.answered.as_ref().map(|(at, _)| *at);
        let (key, returned, event) = match (&operation.asked, answer) {
            // These refusals have no effect and say nothing about the key.
            (_, Some(Answered::Refused(ErrorKind::Invalid | ErrorKind::Denied))) => continue,
            (
                Asked::Put { key, if_revision, .. } | Asked::Delete { key, if_revision },
                Some(Answered::Refused(ErrorKind::Changed)),
            ) => (key, heard, KeyEvent::Changed { if_revision: *if_revision }),
            (Asked::Delete { key, .. }, Some(Answered::Refused(ErrorKind::Unknown))) => (key, heard, KeyEvent::Missing),
            (Asked::Put { key, value, if_revision }, Some(Answered::Wrote { revision })) => {
                let value = value.clone();
                let if_revision = *if_revision;
                (key, heard, KeyEvent::Put { value, if_revision, revision: Some(*revision) })
            }
            // Without an answer, or with any other refusal, the change may still take effect.
            (Asked::Put { key, value, if_revision }, _) => {
                let revision = seen.get(&(key.as_str(), value.as_str())).copied();
                let value = value.clone();
                let if_revision = *if_revision;
                (key, None, KeyEvent::Put { value, if_revision, revision })
            }
            (Asked::Delete { key, if_revision }, Some(Answered::Wrote { revision })) => {
                (key, heard, KeyEvent::Delete { if_revision: *if_revision, revision: Some(*revision) })
            }
            (Asked::Delete { key, if_revision }, _) => {
                (key, None, KeyEvent::Delete { if_revision: *if_revision, revision: None })
            }
            (Asked::Get { key }, Some(Answered::Seen { entry, .. })) => {
                (key, heard, KeyEvent::Get { entry: entry.clone() })
            }
            _ => continue,
        };
        keys.entry(key.clone()).or_default().push(Op { id, called: operation.called, returned, eager: false, event });
    }
    keys
}
