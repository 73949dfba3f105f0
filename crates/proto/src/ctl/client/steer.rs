//! The client's calls for administrators' commands: they list fence operations, read and replace cluster.conf, and make
//! this host leave the cluster.

use std::time::Duration;

use super::{Client, ClientError, REPLY_TIMEOUT};
use crate::ctl::{ConfEntry, ConfStored, Fences, Request, Value};

impl Client {
    /// Pending and past fence operations, and the fence methods of each node.
    ///
    /// # Errors
    /// As [`Client::call`].
    pub fn fences(&mut self) -> Result<Fences, ClientError> {
        match self.call(Request::Fences, Some(REPLY_TIMEOUT))? {
            Value::Fences(fences) => Ok(fences),
            other => Err(self.unexpected(&other)),
        }
    }

    /// The configuration in force, or an earlier `version`, with its text.
    ///
    /// # Errors
    /// As [`Client::call`].
    pub fn conf(&mut self, version: Option<u32>) -> Result<ConfEntry, ClientError> {
        match self.call(Request::Conf { version }, Some(REPLY_TIMEOUT))? {
            Value::Conf(entry) => Ok(entry),
            other => Err(self.unexpected(&other)),
        }
    }

    /// The stored configurations, oldest first, without their texts.
    ///
    /// # Errors
    /// As [`Client::call`].
    pub fn conf_history(&mut self) -> Result<Vec<ConfEntry>, ClientError> {
        match self.call(Request::ConfHistory, Some(REPLY_TIMEOUT))? {
            Value::ConfHistory(entries) => Ok(entries),
            other => Err(self.unexpected(&other)),
        }
    }

    /// Makes `text` the configuration. Returns its version, and for each node whether it was stored.
    ///
    /// # Errors
    /// As [`Client::call`].
    pub fn conf_update(
        &mut self,
        text: &str,
        deadline: Option<Duration>,
    ) -> Result<(u32, Vec<ConfStored>), ClientError> {
        match self.call(Request::ConfUpdate { text: text.into() }, deadline)? {
            Value::Updated { version, nodes } => Ok((version, nodes)),
            other => Err(self.unexpected(&other)),
        }
    }

    /// Lets this host leave the cluster in an orderly way. Then its daemon exits.
    ///
    /// # Errors
    /// As [`Client::call`].
    pub fn leave(&mut self, remove: bool, force: bool, deadline: Option<Duration>) -> Result<(), ClientError> {
        self.done(Request::Leave { remove, force }, deadline)
    }
}
