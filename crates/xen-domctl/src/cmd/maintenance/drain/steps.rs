//! What the machines of node-drain ask for, and what they are told. A machine returns a list of actions, and gets the
//! result of the last one as its next event. All times are seconds.

use nines_cli::Exit;

use crate::cmd::maintenance::emptiness::Emptiness;

#[derive(Debug)]
pub enum Action {
    Say(String),
    /// Wait for a second.
    Pause,
    AskQuorum,
    /// Read this host's maintenance.
    Look,
    /// Note on disk whether node-drain has begun the maintenance, so that it ends after the boot.
    Mark(bool),
    /// Begin the maintenance, or have its failed moves tried again.
    Order,
    StartKeeper,
    StopKeeper,
    /// Cancel the migration of this domain, or all. A migration past its hand-over ignores that, and finishes.
    CallOff(Option<String>),
    ListRunning,
    ListOwned,
    /// Run a [`super::guest::Stop`] for each guest, side by side.
    Stop(Vec<(String, Kind)>),
    /// Wait until no xen-domctl command works on this domain, or on any.
    AwaitCommands(Option<String>),
    /// These four run the command of xen-domctl that has their name.
    Release(String),
    Unpause(String),
    Shutdown(String, u64),
    Destroy(String),
    /// Ask the guest with this id to shut down, or all guests, and wait that long.
    XlShutdown(Option<u32>, u64),
    XlDestroy(u32),
    /// Deactivate the volumes of clustered groups.
    Deactivate,
    End(Exit),
}

/// The result of an action. `None` in it means that there was no answer.
#[derive(Debug)]
pub enum Event {
    Done,
    Refused,
    Failed,
    /// This host's name, and whether the cluster has quorum.
    Quorum(Option<(String, bool)>),
    Looked(Option<Emptiness>),
    Running(Option<Vec<Running>>),
    Owned(Option<Vec<Owned>>),
}

/// A guest that xl lists.
#[derive(Debug, Clone)]
pub struct Running {
    pub name: String,
    pub id: u32,
    /// It is a temporary copy, which its migration removes.
    pub is_half_moved: bool,
}

/// A domain whose lock this host has.
#[derive(Debug)]
pub struct Owned {
    pub name: String,
    pub id: Option<u32>,
    pub kind: Kind,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Kind {
    Runs,
    Paused,
    Saved,
    /// xen-domctl has not started it.
    Stranger,
}
