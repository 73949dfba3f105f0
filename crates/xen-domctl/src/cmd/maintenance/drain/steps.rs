//! The actions and events of node-drain's two state machines, [`super::host`] and [`super::guest`]. A machine returns a
//! list of actions, the driver carries them out, and the result of the last one is the machine's next event. All times
//! are seconds.

use nines_cli::Exit;

use crate::cmd::maintenance::emptiness::Emptiness;

/// What a machine tells the driver to do.
#[derive(Debug)]
pub enum Action {
    /// Log this message.
    Say(String),
    /// Wait for a second.
    Pause,
    AskQuorum,
    /// Read what still keeps this host from being empty. The answer is [`Event::Looked`].
    Look,
    /// Create the file which says that node-drain has begun the maintenance, or with `false` remove it. The file lets
    /// the maintenance end after the next boot.
    Mark(bool),
    /// Begin the maintenance, or have its failed moves tried again.
    Order,
    StartKeeper,
    StopKeeper,
    /// Cancel the migration of this domain, or all. A migration past its hand-over ignores that, and finishes.
    CallOff(Option<String>),
    /// List the guests that xl has.
    ListRunning,
    /// List the domains whose lock this host has.
    ListOwned,
    /// Run a [`super::guest::Stop`] for each guest, side by side.
    Stop(Vec<(String, Kind)>),
    /// Wait until no xen-domctl command works on this domain, or on any.
    AwaitCommands(Option<String>),
    /// Run `xen-domctl release` for this domain.
    Release(String),
    /// Run `xen-domctl unpause` for this domain.
    Unpause(String),
    /// Run `xen-domctl shutdown` for this domain, and wait that many seconds.
    Shutdown(String, u64),
    /// Run `xen-domctl destroy` for this domain.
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
    Quorum(Option<Quorum>),
    Looked(Option<Emptiness>),
    Running(Option<Vec<Running>>),
    Owned(Option<Vec<Owned>>),
}

/// The answer to [`Action::AskQuorum`].
#[derive(Debug)]
pub struct Quorum {
    /// This host's name.
    pub node: String,
    pub is_quorate: bool,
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

/// The state of a guest, which decides how it is stopped.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Kind {
    Runs,
    Paused,
    Saved,
    /// xen-domctl has not started it.
    Stranger,
}
