//! The requests that programs send to the `cluster-join` daemon on their host, and its answers. They are about the
//! cluster's status, its locks, its key-value store, fencing and the configuration. Each is one line of JSON.

use serde::{Deserialize, Serialize};

use super::{
    AuditRecord, ConfEntry, ConfStored, FenceTested, Fences, KeyEntry, KeyEvent, KeyOwner, LockHolder, LockState, Mode,
    Status,
};

/// One line from a client.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Call {
    /// Chosen by the client, and repeated in the answer.
    pub id: u64,
    #[serde(flatten)]
    pub request: Request,
}

/// What a client can request.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(tag = "op", rename_all = "kebab-case")]
pub enum Request {
    /// Report the members, the quorum and what the cluster waits for. This works without a quorum too.
    Status,
    /// List all locks that are held or waited for, as this host last saw them.
    Locks,
    /// Take a lock. The answer comes once it is granted, and has its generation.
    Lock {
        resource: String,
        mode: Mode,
        /// Milliseconds to wait. Without this field there is no limit. With 0, the lock is refused at once if it is in
        /// use.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        wait_ms: Option<u64>,
        /// The lock belongs to this host and its boot, not to this connection. A repeated request for
        /// a sticky lock that this host holds in the same mode returns the same generation.
        #[serde(default)]
        sticky: bool,
        /// The name of a group of this host's sticky locks. Each session counts as a separate lock owner.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        session: Option<String>,
        /// A text about the holder, such as a pid and a command. Clients that are refused because of this lock see it.
        #[serde(default)]
        note: String,
    },
    /// Change the mode of a lock that this connection holds. With `sticky`, change a lock that this host holds.
    Convert {
        resource: String,
        mode: Mode,
        #[serde(default, skip_serializing_if = "Option::is_none")]
        wait_ms: Option<u64>,
        #[serde(default)]
        sticky: bool,
        #[serde(default, skip_serializing_if = "Option::is_none")]
        session: Option<String>,
        /// The new content of the resource's value block. It is written when a holder in PW or EX gives up that mode.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        value: Option<String>,
    },
    /// Release a lock.
    Unlock {
        resource: String,
        #[serde(default)]
        sticky: bool,
        #[serde(default, skip_serializing_if = "Option::is_none")]
        session: Option<String>,
        /// The new content of the resource's value block, as in `convert`.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        value: Option<String>,
    },
    /// Offer a sticky lock to the host `to`. This host keeps the lock until `to` accepts the offer.
    Offer { resource: String, to: String },
    /// Become the owner of a sticky lock offered to this host. The mode stays, the generation grows.
    Accept { resource: String, offer: u64 },
    /// Withdraw an offer. Fails with [`ErrorKind::NotHeld`] if it was accepted before.
    Retract { resource: String, offer: u64 },
    /// Cancel a waiting call of this connection; `call` is its id. That call is then answered with
    /// [`ErrorKind::Cancelled`], unless it has already succeeded or failed.
    Cancel { call: u64 },
    /// Set a key. With `if_revision`, set it only if it has this revision; 0 means that the key must not exist.
    Put {
        key: String,
        value: String,
        #[serde(default, skip_serializing_if = "Option::is_none")]
        if_revision: Option<u64>,
        #[serde(default)]
        owner: KeyOwner,
    },
    /// Delete a key.
    Delete {
        key: String,
        #[serde(default, skip_serializing_if = "Option::is_none")]
        if_revision: Option<u64>,
    },
    /// Read a key's value. With `stale`, the answer is what this host last saw, which needs no quorum.
    Get {
        key: String,
        #[serde(default)]
        stale: bool,
    },
    /// All keys that begin with `prefix`.
    Keys {
        prefix: String,
        #[serde(default)]
        stale: bool,
    },
    /// The changes after revision `after` of keys that begin with `prefix`. The answer waits for the
    /// first change. Refused with [`ErrorKind::Gone`] if some of the changes are no longer stored.
    Watch { prefix: String, after: u64 },
    /// Audit records after number `after`. With `wait`, the answer waits for the first one.
    Log {
        #[serde(default)]
        after: u64,
        #[serde(default)]
        wait: bool,
    },
    /// Pending and past fence operations, and the fence methods of each node.
    Fences,
    /// Fence a node. The answer comes when the node is fenced.
    Fence { node: String, why: String },
    /// Confirm, for the pending operation `operation`, that the run `incarnation` of a node is off.
    /// `newest` is for a node that starts alone: it also confirms that no other node has a newer log.
    FenceAck {
        node: String,
        operation: u64,
        incarnation: u64,
        #[serde(default)]
        newest: bool,
    },
    /// Ask a node's fence devices for the node's power status. With `really`, power-cycle the node.
    FenceTest {
        node: String,
        #[serde(default)]
        really: bool,
    },
    /// Run a node's unfence devices, and let it join again if it was kept out.
    Unfence { node: String },
    /// The configuration in force, or an earlier `version` if it is still stored.
    Conf {
        #[serde(default, skip_serializing_if = "Option::is_none")]
        version: Option<u32>,
    },
    /// The stored configurations, oldest first, without their texts.
    ConfHistory,
    /// Make this text the configuration. The answer comes when every member has it on its disk.
    ConfUpdate { text: String },
    /// Leave the cluster in an orderly way, so that this host is not fenced. `remove` also removes it
    /// from the configuration, `force` first releases the locks it holds. Then the daemon exits.
    Leave {
        #[serde(default)]
        remove: bool,
        #[serde(default)]
        force: bool,
    },
}

impl Request {
    /// Whether this request changes nothing, so that a client with read access may send it.
    #[must_use]
    pub fn changes_nothing(&self) -> bool {
        matches!(
            self,
            Self::Status
                | Self::Locks
                | Self::Get { .. }
                | Self::Keys { .. }
                | Self::Watch { .. }
                | Self::Log { .. }
                | Self::Fences
                | Self::Conf { .. }
                | Self::ConfHistory
                | Self::Cancel { .. }
        )
    }
}

/// One line to a client.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Answer {
    /// The call's id; 0 for a line that could not be read as a call.
    pub id: u64,
    #[serde(flatten)]
    pub outcome: Outcome,
}

/// A [`Result`] that has the key `ok` or `error` in JSON.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Outcome {
    Ok(Value),
    Error(Failure),
}

impl From<Result<Value, Failure>> for Outcome {
    fn from(result: Result<Value, Failure>) -> Self {
        match result {
            Ok(value) => Self::Ok(value),
            Err(failure) => Self::Error(failure),
        }
    }
}

impl From<Outcome> for Result<Value, Failure> {
    fn from(outcome: Outcome) -> Self {
        match outcome {
            Outcome::Ok(value) => Ok(value),
            Outcome::Error(failure) => Err(failure),
        }
    }
}

/// The result of a successful call.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Value {
    Status(Box<Status>),
    Locks(Vec<LockState>),
    /// The lock is held. A later grant has a larger generation.
    Granted {
        generation: u64,
        /// The resource's value block: 32 bytes that the holders of its lock pass on to each other. The pair has the
        /// block as 64 hexadecimal digits, and whether it is valid. It becomes invalid when a holder in PW or EX dies.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        value: Option<(String, bool)>,
    },
    /// The offer's number, for `accept` and `retract`.
    Offered {
        offer: u64,
    },
    /// The revision that the change gave the key.
    Revision {
        revision: u64,
    },
    /// The key, if it exists, and the revision of the whole key space.
    Key {
        revision: u64,
        entry: Option<KeyEntry>,
    },
    Keys {
        revision: u64,
        entries: Vec<KeyEntry>,
    },
    /// Changes of keys. The next `watch` continues after `revision`.
    Events {
        revision: u64,
        events: Vec<KeyEvent>,
    },
    Log(Vec<AuditRecord>),
    Fences(Fences),
    /// The node is fenced.
    Fenced {
        operation: u64,
    },
    Tested(FenceTested),
    Conf(ConfEntry),
    ConfHistory(Vec<ConfEntry>),
    Updated {
        version: u32,
        nodes: Vec<ConfStored>,
    },
    /// The call has taken effect, and there is nothing to return.
    Done {},
}

/// Why a call was refused.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
#[error("{message}")]
pub struct Failure {
    pub kind: ErrorKind,
    /// A text for people, which names the object and the cause.
    pub message: String,
    /// Who has the lock, for [`ErrorKind::Busy`] and [`ErrorKind::Timeout`].
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub holders: Vec<LockHolder>,
}

/// Kinds of refusal, for programs to act on.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum ErrorKind {
    /// The line is not a call, or a field is out of range.
    Invalid,
    /// The cluster has no quorum. No lock is granted until the members have a majority of the votes again.
    Inquorate,
    /// The lock is in use and the caller did not want to wait.
    Busy,
    /// The lock was not granted within the time the caller wanted to wait.
    Timeout,
    /// The caller does not have this lock or offer.
    NotHeld,
    /// The daemon is stopping.
    Stopping,
    /// The caller may read but not change anything.
    Denied,
    /// The call was cancelled.
    Cancelled,
    /// The key's revision, or the configuration's version, is not the one that the caller expected.
    Changed,
    /// The requested data is no longer stored.
    Gone,
    /// No such key, node, version or operation.
    Unknown,
    /// Two holders would wait for each other to give up a mode.
    Deadlock,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lines_read_as_an_admin_would_type_them() {
        let call: Call =
            serde_json::from_str(r#"{"id":1,"op":"lock","resource":"V_vg","mode":"EX","wait_ms":0}"#).unwrap();
        let Request::Lock { resource, mode, wait_ms, sticky, note, .. } = call.request else { panic!("{call:?}") };
        assert_eq!((resource.as_str(), mode, wait_ms, sticky, note.as_str()), ("V_vg", Mode::Ex, Some(0), false, ""));
        let call: Call = serde_json::from_str(r#"{"op":"status","id":7}"#).unwrap();
        assert_eq!(call, Call { id: 7, request: Request::Status });
    }

    #[test]
    fn answers_carry_ok_or_error() {
        let answer = Answer { id: 3, outcome: Ok(Value::Granted { generation: 9, value: None }).into() };
        let line = serde_json::to_string(&answer).unwrap();
        assert_eq!(line, r#"{"id":3,"ok":{"granted":{"generation":9}}}"#);
        assert_eq!(serde_json::from_str::<Answer>(&line).unwrap(), answer);
    }
}
