//! A task for fence agents, and its result. The cluster's engine creates the task, and the crate `fence` runs it. The
//! types are here because both depend on this crate.

use crate::{Device, Method};

/// A task for the agents of one node.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Job {
    /// A number that the caller chooses. The job's [`End`] is reported with it.
    pub number: u64,
    /// The node's name in cluster.conf, which agents get as `nodename`.
    pub node: String,
    pub action: Action,
}

/// What the agents should do.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Action {
    /// Switch the node off, at least briefly. Methods are tried in order until all devices of one method succeed.
    Fence(Vec<Method>),
    /// Ask the devices for the node's state. With `true`, power-cycle the node with the first method.
    Test(Vec<Method>, bool),
    /// Restore the node's power or access.
    Unfence(Vec<Device>),
}

/// The result of a job.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum End {
    /// The agents of `method` have succeeded. `what` describes what they did, for the administrator.
    Done { method: String, what: String },
    /// No method succeeded, so the node's state is unknown. `what` has the reason for each method.
    Failed { what: String },
}
