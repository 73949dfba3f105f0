//! The state machine of a twin, the paused copy of a guest on another host. From the messages of the guest's host (the
//! feed) and the cluster's state, it decides whether the twin waits, runs or is destroyed. It has no clock, socket or
//! process, so that a test can try all orders of events.

/// What the cluster says about the domain. This host's knowledge may be late, so it can only make the twin end.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct View {
    /// The record of the domain's twin names this twin.
    pub is_recorded: bool,
    pub lock: Lock,
}

/// Who has the domain's cluster lock, which allows one host at a time to run the domain.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Lock {
    /// The guest's host has the domain's lock.
    Source,
    /// That host has it still, but is silent and about to be fenced.
    Lost,
    /// Nobody has it, and a failover is to be expected.
    Free,
    /// A command on this host is about to start the domain.
    Starting,
    /// The twin may be stale: somebody has booted or stopped the domain, or its lock was free for too long.
    Gone,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Event {
    /// A whole checkpoint has come.
    Commit,
    /// The connection to the feed has ended.
    Closed,
    /// The feed is silent, and this is what the cluster says.
    View(View),
    /// `xen-domctl` is about to start the domain on this host, so the twin must either run or end. With `may_run`, the
    /// command has the domain's lock and volumes, and has deleted the record that named this twin.
    Asked { may_run: bool },
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Action {
    Wait,
    /// Keep the checkpoint instead of the last one, and tell the feed.
    Confirm,
    /// Take no more checkpoints, and give the twin devices that do not work yet. That saves time after the fencing.
    Build,
    /// Finish the writes of the last checkpoint, and then let the guest go on.
    Run,
    Destroy,
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Hash)]
pub struct Machine {
    has_checkpoint: bool,
    /// [`Action::Build`] has been returned.
    is_built: bool,
    /// A missing record now means that the twin was given up. At first it does not, because the feed writes the record
    /// only after the first checkpoint.
    needs_record: bool,
}

impl Machine {
    pub fn step(&mut self, event: Event) -> Action {
        match event {
            Event::Commit if self.is_built => Action::Wait,
            Event::Commit => {
                self.has_checkpoint = true;
                Action::Confirm
            }
            Event::Asked { may_run: true } if self.has_checkpoint => Action::Run,
            Event::View(View { lock: Lock::Lost | Lock::Free, is_recorded: true })
                if self.has_checkpoint && !self.is_built =>
            {
                self.is_built = true;
                self.needs_record = true;
                Action::Build
            }
            Event::View(View { lock: Lock::Starting, .. }) => Action::Wait,
            Event::View(View { lock: Lock::Source, is_recorded: false }) if !self.needs_record => Action::Wait,
            Event::Closed | Event::View(View { lock: Lock::Source | Lock::Lost | Lock::Free, is_recorded: true }) => {
                self.needs_record = true;
                Action::Wait
            }
            Event::Asked { .. } | Event::View(_) => Action::Destroy,
        }
    }
}
