//! The client's calls for the cluster's replicated key-value store, and for its audit log.
//!
//! Each change of a key gets the next **revision**, a number that all keys share. A writer can name the revision that
//! it has read, so that its change is refused if another host was faster.

use std::time::Duration;

use super::{Client, ClientError, REPLY_TIMEOUT};
use crate::ctl::{AuditRecord, KeyEntry, KeyEvent, KeyOwner, Request, Value};

impl Client {
    /// Sets a key and returns its new revision. With `if_revision`, the call is refused with
    /// [`crate::ctl::ErrorKind::Changed`] unless the key has that revision; 0 means that it does not exist.
    ///
    /// # Errors
    /// As [`Client::call`].
    pub fn put(
        &mut self,
        key: &str,
        value: &str,
        if_revision: Option<u64>,
        owner: KeyOwner,
    ) -> Result<u64, ClientError> {
        self.revision(Request::Put { key: key.into(), value: value.into(), if_revision, owner }, None)
    }

    /// Deletes a key and returns the revision of this change. Refused with
    /// [`crate::ctl::ErrorKind::Unknown`] if there is no such key.
    ///
    /// # Errors
    /// As [`Client::call`].
    pub fn delete(&mut self, key: &str, if_revision: Option<u64>) -> Result<u64, ClientError> {
        self.revision(Request::Delete { key: key.into(), if_revision }, None)
    }

    /// Sets a key of the whole cluster, or deletes it if there is no `value`, and returns the revision of this change.
    /// `revision` is that of the value to be replaced, or 0 if there is no such key. If somebody else has changed the
    /// key since, the call is refused with [`crate::ctl::ErrorKind::Changed`] or [`crate::ctl::ErrorKind::Unknown`].
    ///
    /// # Errors
    /// As [`Client::call`]. After [`ClientError::Slow`] the key may still be changed.
    pub fn replace(&mut self, key: &str, value: Option<String>, revision: u64) -> Result<u64, ClientError> {
        let key = key.to_owned();
        let if_revision = Some(revision);
        let request = match value {
            Some(value) => Request::Put { key, value, if_revision, owner: KeyOwner::Cluster },
            None => Request::Delete { key, if_revision },
        };
        self.revision(request, Some(REPLY_TIMEOUT))
    }

    fn revision(&mut self, request: Request, deadline: Option<Duration>) -> Result<u64, ClientError> {
        match self.call(request, deadline)? {
            Value::Revision { revision } => Ok(revision),
            other => Err(self.unexpected(&other)),
        }
    }

    /// The revision of the newest change of any key, and the key `key` if it exists. This needs a majority.
    ///
    /// # Errors
    /// As [`Client::call`].
    pub fn current_key(&mut self, key: &str) -> Result<(u64, Option<KeyEntry>), ClientError> {
        self.entry(Request::Get { key: key.into(), stale: false })
    }

    /// As [`Client::current_key`], but the answer is what this host last saw, and needs no majority.
    ///
    /// # Errors
    /// As [`Client::call`].
    pub fn last_seen_key(&mut self, key: &str) -> Result<(u64, Option<KeyEntry>), ClientError> {
        self.entry(Request::Get { key: key.into(), stale: true })
    }

    fn entry(&mut self, request: Request) -> Result<(u64, Option<KeyEntry>), ClientError> {
        match self.call(request, Some(REPLY_TIMEOUT))? {
            Value::Key { revision, entry } => Ok((revision, entry)),
            other => Err(self.unexpected(&other)),
        }
    }

    /// Returns the current revision and all keys that begin with `prefix`, sorted. This needs a majority. Pass the
    /// revision to [`Client::watch`] to get the later changes.
    ///
    /// # Errors
    /// As [`Client::call`].
    pub fn current_keys(&mut self, prefix: &str) -> Result<(u64, Vec<KeyEntry>), ClientError> {
        self.entries(Request::Keys { prefix: prefix.into(), stale: false })
    }

    /// As [`Client::current_keys`], but the answer is what this host last saw, and needs no majority.
    ///
    /// # Errors
    /// As [`Client::call`].
    pub fn last_seen_keys(&mut self, prefix: &str) -> Result<(u64, Vec<KeyEntry>), ClientError> {
        self.entries(Request::Keys { prefix: prefix.into(), stale: true })
    }

    fn entries(&mut self, request: Request) -> Result<(u64, Vec<KeyEntry>), ClientError> {
        match self.call(request, Some(REPLY_TIMEOUT))? {
            Value::Keys { revision, entries } => Ok((revision, entries)),
            other => Err(self.unexpected(&other)),
        }
    }

    /// Waits for changes after revision `after` of keys that begin with `prefix`. Returns the revision for the next
    /// call, and the changes. Without a change within `deadline` the error is [`ClientError::Slow`].
    /// [`crate::ctl::ErrorKind::Gone`] means that some changes are not stored any more: start again with
    /// [`Client::current_keys`].
    ///
    /// # Errors
    /// As [`Client::call`].
    pub fn watch(
        &mut self,
        prefix: &str,
        after: u64,
        deadline: Option<Duration>,
    ) -> Result<(u64, Vec<KeyEvent>), ClientError> {
        let id = self.ask(Request::Watch { prefix: prefix.into(), after })?;
        match self.wait_or_cancel(id, deadline)? {
            Value::Events { revision, events } => Ok((revision, events)),
            other => Err(self.unexpected(&other)),
        }
    }

    /// Audit records after number `after`, oldest first, at most 512 at a time. With `wait`, the call
    /// waits for the first one, and fails with [`ClientError::Slow`] if there is none within `deadline`.
    ///
    /// # Errors
    /// As [`Client::call`].
    pub fn log(&mut self, after: u64, wait: bool, deadline: Option<Duration>) -> Result<Vec<AuditRecord>, ClientError> {
        let id = self.ask(Request::Log { after, wait })?;
        match self.wait_or_cancel(id, deadline)? {
            Value::Log(records) => Ok(records),
            other => Err(self.unexpected(&other)),
        }
    }

    /// Waits for the answer to the request `id`, and cancels the request at the deadline.
    fn wait_or_cancel(&mut self, id: u64, deadline: Option<Duration>) -> Result<Value, ClientError> {
        let answer = self.wait_for(id, deadline);
        if matches!(answer, Err(ClientError::Slow { .. })) {
            self.cancel(id)?;
        }
        answer
    }
}
