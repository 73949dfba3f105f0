//! The state machine of a feed, the thread that sends a guest's checkpoints to its twin. It has no clock, socket or
//! process, so that a test can try all orders of events.
//!
//! After `Copy` and `Hold`, the steps from `Checkpoint` to `Record` repeat for each epoch (the time between two
//! checkpoints). A failure leads to `GiveUp`, and the steps from there on let the guest run without a twin. The guest's
//! **output** is its disk writes and its network packets.

#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum Step {
    /// Send all memory once, while the guest runs.
    Copy,
    /// Begin to hold the guest's output.
    Hold,
    /// Take the next checkpoint, and end the epoch while the guest is suspended for it.
    Checkpoint,
    /// Send the checkpoint with the epoch's writes, and wait until the twin has it.
    Commit,
    /// Make the epoch's writes durable.
    ReleaseWrites,
    /// Let the epoch's packets leave the host.
    ReleasePackets,
    /// Write the cluster's record of the twin, which allows the twin to run after a failover.
    Record,
    /// Delete that record, while this host still has the domain's lock.
    GiveUp,
    /// Make all buffered writes durable, and stop buffering.
    ReleaseAllWrites,
    /// Let all held packets leave, and stop holding them.
    ReleaseAllPackets,
    /// Wait until xl has ended, and make sure that it has not left the guest suspended.
    Resume,
    Done,
}

impl Step {
    pub const FIRST: Self = Self::Copy;
    /// Where a new daemon goes on with the feed of a killed one.
    pub const AFTER_KILL: Self = Self::GiveUp;

    /// The step after this one. A step that has failed may have had its effect all the same.
    pub fn next(self, has_worked: bool) -> Self {
        match (self, has_worked) {
            (Self::Copy, true) => Self::Hold,
            (Self::Hold | Self::Record, true) => Self::Checkpoint,
            (Self::Checkpoint, true) => Self::Commit,
            (Self::Commit, true) => Self::ReleaseWrites,
            // A packet may tell a client that a write is durable.
            (Self::ReleaseWrites, true) => Self::ReleasePackets,
            (Self::ReleasePackets, true) => Self::Record,
            (Self::GiveUp, true) => Self::ReleaseAllWrites,
            (Self::ReleaseAllWrites, true) => Self::ReleaseAllPackets,
            (Self::ReleaseAllPackets, true) => Self::Resume,
            // xen-keeper restarts a guest that stays suspended.
            (Self::Resume | Self::Done, _) => Self::Done,
            (Self::ReleaseAllWrites | Self::ReleaseAllPackets, false) => self,
            (_, false) => Self::GiveUp,
        }
    }
}
