//! The client's calls for the cluster's locks. A lock belongs to the client's connection, or it is **sticky**: then it
//! belongs to the host, and outlives the program that took it.

use std::time::Duration;

use super::{Client, ClientError, REPLY_TIMEOUT};
use crate::ctl::{LockState, Mode, Request, Value};

/// The owner of a lock, which decides how long the lock lasts.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Whose<'a> {
    /// This connection, until it closes.
    Connection,
    /// This host, until the lock is released or the host is known to be off or rebooted.
    Host,
    /// A session of this host. The lock lasts as long as a lock of [`Whose::Host`], but other sessions do not share it.
    Session(&'a str),
}

impl Whose<'_> {
    fn sticky(self) -> bool {
        self != Self::Connection
    }

    fn session(self) -> Option<String> {
        match self {
            Self::Session(name) => Some(name.to_owned()),
            Self::Connection | Self::Host => None,
        }
    }
}

/// A lock that is held.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Granted {
    /// The number of this grant. A later grant has a larger one.
    pub generation: u64,
    /// The resource's value block, which its holders share, and whether it is valid: see [`Value::Granted`].
    pub value: Option<(String, bool)>,
}

impl Client {
    /// Lists all locks that are held or waited for.
    ///
    /// # Errors
    /// As [`Client::call`].
    pub fn locks(&mut self) -> Result<Vec<LockState>, ClientError> {
        match self.call(Request::Locks, Some(REPLY_TIMEOUT))? {
            Value::Locks(locks) => Ok(locks),
            other => Err(self.unexpected(&other)),
        }
    }

    /// Describes a lock and its holder, for the message that a waiting command prints.
    #[must_use]
    pub fn describe_lock_holder(socket: Option<&std::path::Path>, resource: &str) -> String {
        let locks = Self::connect(socket).and_then(|mut client| client.locks()).unwrap_or_default();
        let mut holders = locks.into_iter().filter(|lock| lock.resource == resource).flat_map(|lock| lock.granted);
        match holders.next() {
            None => format!("the cluster's lock {resource}"),
            Some(holder) if holder.note.is_empty() => {
                format!("the cluster's lock {resource}, which {} holds", holder.node)
            }
            Some(holder) => format!("the cluster's lock {resource}, which {} holds ({})", holder.node, holder.note),
        }
    }

    /// Takes a lock for this connection and returns its generation.
    ///
    /// # Errors
    /// As [`Client::call`].
    pub fn lock(&mut self, resource: &str, mode: Mode, wait_ms: Option<u64>, note: &str) -> Result<u64, ClientError> {
        self.lock_as(Whose::Connection, resource, mode, wait_ms, note).map(|granted| granted.generation)
    }

    /// Takes a lock for this host, which keeps it after the connection closes.
    ///
    /// # Errors
    /// As [`Client::call`].
    pub fn lock_sticky(
        &mut self,
        resource: &str,
        mode: Mode,
        wait_ms: Option<u64>,
        note: &str,
    ) -> Result<u64, ClientError> {
        self.lock_as(Whose::Host, resource, mode, wait_ms, note).map(|granted| granted.generation)
    }

    /// Changes the mode of a sticky lock of this host.
    ///
    /// # Errors
    /// As [`Client::call`].
    pub fn convert_sticky(&mut self, resource: &str, mode: Mode, wait_ms: Option<u64>) -> Result<u64, ClientError> {
        self.convert_as(Whose::Host, resource, mode, wait_ms, None).map(|granted| granted.generation)
    }

    /// # Errors
    /// As [`Client::call`].
    pub fn unlock(&mut self, resource: &str) -> Result<(), ClientError> {
        self.unlock_as(Whose::Connection, resource, None, None)
    }

    /// # Errors
    /// As [`Client::call`].
    pub fn unlock_sticky(&mut self, resource: &str) -> Result<(), ClientError> {
        self.unlock_as(Whose::Host, resource, None, None)
    }

    /// Takes a lock owned by `whose`.
    ///
    /// # Errors
    /// As [`Client::call`].
    pub fn lock_as(
        &mut self,
        whose: Whose<'_>,
        resource: &str,
        mode: Mode,
        wait_ms: Option<u64>,
        note: &str,
    ) -> Result<Granted, ClientError> {
        let sticky = whose.sticky();
        let session = whose.session();
        self.granted(Request::Lock { resource: resource.into(), mode, wait_ms, sticky, session, note: note.into() })
    }

    /// Changes the mode of a held lock. `value` becomes the resource's value block; only a holder in
    /// PW or EX may set it.
    ///
    /// # Errors
    /// As [`Client::call`].
    pub fn convert_as(
        &mut self,
        whose: Whose<'_>,
        resource: &str,
        mode: Mode,
        wait_ms: Option<u64>,
        value: Option<&str>,
    ) -> Result<Granted, ClientError> {
        let sticky = whose.sticky();
        let session = whose.session();
        let value = value.map(str::to_owned);
        self.granted(Request::Convert { resource: resource.into(), mode, wait_ms, sticky, session, value })
    }

    /// Releases a lock. `value` is used as in [`Client::convert_as`].
    ///
    /// # Errors
    /// As [`Client::call`].
    pub fn unlock_as(
        &mut self,
        whose: Whose<'_>,
        resource: &str,
        value: Option<&str>,
        deadline: Option<Duration>,
    ) -> Result<(), ClientError> {
        let sticky = whose.sticky();
        let session = whose.session();
        let value = value.map(str::to_owned);
        self.done(Request::Unlock { resource: resource.into(), sticky, session, value }, deadline)
    }

    fn granted(&mut self, request: Request) -> Result<Granted, ClientError> {
        match self.call(request, None)? {
            Value::Granted { generation, value } => Ok(Granted { generation, value }),
            other => Err(self.unexpected(&other)),
        }
    }
}
