//! The invariants ("promises") that must hold in every simulated history. Each has a function whose name begins with a
//! letter for the subject and a number, such as `f8`. M stands for membership, C for consensus, F for fencing, L for
//! locks, and D for enrolled domains.

pub mod consensus;
pub mod domains;
pub mod fencing;
pub mod keys;
pub mod legs;
pub mod locks;
pub mod membership;
pub mod queues;
pub mod replay;
pub mod sum;
pub mod values;

pub use consensus::Consensus;
pub use domains::Domains;
pub use fencing::Fencing;
pub use keys::Keys;
pub use legs::Legs;
pub use locks::{Held, Storage};
pub use membership::Membership;
pub use replay::{Replay, Truth};
pub use values::Values;

/// A violation of an invariant.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Violation {
    /// The name of the check function that found the violation.
    pub invariant: &'static str,
    pub what: String,
}

/// The result of a check: `Ok` if the invariant holds.
pub type Verdict = Result<(), Violation>;

/// Returns an error with the text `what` if `holds` is false.
pub(crate) fn must(invariant: &'static str, holds: bool, what: impl FnOnce() -> String) -> Verdict {
    if holds { Ok(()) } else { Err(Violation { invariant, what: what() }) }
}

/// All checks, and the facts that they collect during a history.
#[derive(Debug, Default)]
pub struct Check {
    pub violation: Option<Violation>,
    pub consensus: Consensus,
    pub fencing: Fencing,
    pub membership: Membership,
    pub storage: Storage,
    pub replay: Replay,
    pub values: Values,
    pub keys: Keys,
    pub domains: Domains,
    pub legs: Legs,
}

impl Check {
    /// Keeps a violation, if it is the first one.
    pub fn record(&mut self, verdict: Verdict) {
        if let Err(violation) = verdict {
            self.violation.get_or_insert(violation);
        }
    }
}
