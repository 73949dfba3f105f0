//! Builds locks and members for tests, in the form in which cluster-join lists them.

use nines_proto::ctl::{LockHolder, LockState, Member, MemberState, Mode, Role};

/// A lock holder on host `node` with a sticky, exclusive lock, such as the lock of a domain.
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

/// A node with one vote, in its first run.
#[must_use]
pub fn member(name: &str, state: MemberState) -> Member {
    let name = name.into();
    let address = "127.0.0.1:5405".into();
    let boot = String::new();
    Member {
        id: 1,
        name,
        address,
        votes: 1,
        state,
        since: None,
        incarnation: 1,
        role: Role::Voter,
        witness: false,
        links: Vec::new(),
        detour: false,
        boot,
        version: None,
    }
}
