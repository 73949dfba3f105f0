//! Decides what is to be done, from what was seen. Nothing here uses a clock, a disk or the cluster, so the simulator
//! runs this code too. [`rounds`] is the entry point: it keeps the state between two passes of the main loop, and calls
//! the other modules.

pub mod cluster_view;
pub(crate) mod failing_moves;
pub mod gates;
pub(crate) mod guest_md;
pub mod legs;
pub mod rounds;
pub mod silent_disks;
pub mod slow_copies;
pub(crate) mod stalled_resyncs;
