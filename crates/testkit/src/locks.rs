//! Locks as cluster-join lists them.

use nines_proto::ctl::{LockHolder, LockState, Mode};

/// The host `node` with a sticky, exclusive lock, such as that of a domain.
#[must_use]
pub fn holder(node: &str) -> LockHolder {
    LockHolder {
        node: node.into(),
        mode: Mode::Ex,
        generation: 1,
        since: 0,
        sticky: true,
        session: None,
        offered_to: None,
        note: String::new(),
    }
}

/// A lock with one holder, for which nobody waits.
#[must_use]
pub fn held(resource: &str, holder: LockHolder) -> LockState {
    LockState { resource: resource.into(), granted: vec![holder], waiting: Vec::new() }
}
