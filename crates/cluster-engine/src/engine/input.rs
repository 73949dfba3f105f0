//! The order in which a daemon reads its input and its clock. The real daemon and the simulated one both use it.
//!
//! A process can be held up between any two instructions, for any time. If it read the clock first, it could handle a
//! ping with a time at which that ping was not sent yet. A leader whose lease has long ended would then grant one.

use super::Now;

/// What a daemon reads in each turn of its main loop.
pub trait Sources {
    /// Messages, calls and the results of other threads.
    type Arrived;

    /// Takes all that has arrived so far.
    fn take_arrived(&mut self) -> Self::Arrived;

    fn read_clock(&mut self) -> Now;
}

/// Returns the input of one turn, and a time at which all of it had arrived.
pub fn read_input<S: Sources>(sources: &mut S) -> (S::Arrived, Now) {
    let arrived = sources.take_arrived();
    let now = sources.read_clock();
    (arrived, now)
}
