//! A client for the targets on this host: the programs aoe-vblade and nvme-disks, which export its disks. Through their
//! control sockets it lists the exports, denies and admits hosts, and waits for late writes.

use std::fmt::Display;
use std::path::{Path, PathBuf};
use std::time::Duration;

use nines_proto::aoe::client::{Client, sockets};
use nines_proto::aoe::control::{Answer, FOLDER, Request};
pub use nines_proto::aoe::control::{Export, Refused};
use nines_proto::mac::Mac;
use nines_sys::poll::Polling;

use crate::nvme;

/// How long a target may take to finish its queued requests.
pub const SETTLE_TIMEOUT: Duration = Duration::from_secs(20);

/// A target, given by the path of its control socket.
#[derive(Debug, Clone)]
pub struct Target(pub PathBuf);

impl Target {
    /// The targets that have a socket on this host.
    ///
    /// # Errors
    /// The folder of the sockets cannot be read.
    pub fn all() -> Result<Vec<Self>, String> {
        Ok(sockets(Path::new(FOLDER)).map_err(|error| error.to_string())?.into_iter().map(Self).collect())
    }

    /// Whether this is nvme-disks. Its disks are served by the kernel, which goes on even when nvme-disks is killed.
    fn is_in_kernel(&self) -> bool {
        self.0 == nvme::socket()
    }

    /// The name under which this target denies or admits a host. `owner` is a MAC address or a node name, see
    /// [`crate::Disk::owner`]. `None`: that kind of name belongs to the other transport.
    #[must_use]
    pub fn initiator(&self, owner: &str) -> Option<String> {
        match (owner.parse::<Mac>(), self.is_in_kernel()) {
            (Ok(mac), false) => Some(mac.to_string()),
            (Err(_), true) => Some(owner.to_owned()),
            _ => None,
        }
    }

    /// Sends a request. `None`: the target has exited, and left its socket behind. Each request has its own connection,
    /// so that a late answer is not mistaken for the next one.
    fn ask(&self, request: &Request, limit: Duration) -> Result<Option<Answer>, String> {
        // nvme-disks may be restarting.
        let restart = Polling::new(limit, Duration::from_millis(100));
        loop {
            let result = match Client::connect(&self.0, limit) {
                Ok(mut client) => match client.ask(request) {
                    Ok(Answer::Error { error }) if self.is_in_kernel() => return Err(error),
                    Ok(answer) => return Ok(Some(answer)),
                    Err(error) => Err(error.to_string()),
                },
                Err(error) if self.is_in_kernel() => Err(format!("nvme-disks does not run: {error}")),
                Err(_) => Ok(None),
            };
            if !self.is_in_kernel() || !restart.again() {
                return result;
            }
        }
    }

    /// The exports that are served, and those that have the wrong disk.
    ///
    /// # Errors
    /// The target does not answer.
    pub fn exports(&self, limit: Duration) -> Result<(Vec<Export>, Vec<Refused>), String> {
        match self.ask(&Request::Exports, limit)? {
            Some(Answer::Exports { exports, refused }) => Ok((exports, refused)),
            _ => Ok(Default::default()),
        }
    }

    /// Shuts a host out. Returns when none of its writes can land any more.
    ///
    /// # Errors
    /// That is not certain after `limit`.
    pub fn deny(&self, export: &str, initiator: &str, limit: Duration) -> Result<(), String> {
        let export = Some(export.to_owned());
        match self.ask(&Request::Deny { export: export.clone(), mac: initiator.into() }, limit)? {
            Some(Answer::Done) => Ok(()),
            // A target that cannot save the denial enforces it, but does not wait for pending writes.
            Some(_) => self.ask(&Request::Settle { export }, limit).map(drop),
            None => Err("the daemon that exports the disk has just ended".into()),
        }
    }

    /// Undoes [`Self::deny`]. Returns whether that is saved.
    ///
    /// # Errors
    /// The target does not answer.
    pub fn admit(&self, export: &str, initiator: &str, limit: Duration) -> Result<bool, String> {
        let answer = self.ask(&Request::Admit { export: Some(export.into()), mac: initiator.into() }, limit)?;
        Ok(answer == Some(Answer::Done))
    }

    /// Waits for the writes that their senders have given up, to one export or to all.
    ///
    /// # Errors
    /// The target may still write. It is no error if aoe-vblade no longer has the export.
    pub fn settle(&self, export: Option<&str>) -> Result<(), String> {
        let request = Request::Settle { export: export.map(str::to_owned) };
        self.ask(&request, SETTLE_TIMEOUT).map(drop).map_err(|why| self.may_write(why))
    }

    pub(crate) fn may_write(&self, why: impl Display) -> String {
        let socket = self.0.display();
        format!("{socket}: this target may still write what other hosts have sent; if it hangs, start it again: {why}")
    }
}
