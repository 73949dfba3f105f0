//! The cluster lock `D_NAME` says which host has the domain NAME. It is exclusive and sticky: it belongs to the host, not
//! to a program.

use crate::ctl::{LockHolder, LockState, Mode};

const PREFIX: &str = "D_";

/// The name of a domain's lock.
#[must_use]
pub fn resource(domain: &str) -> String {
    format!("{PREFIX}{domain}")
}

/// Returns the domain's name from the name of its lock. `None`: this is not a domain's lock.
#[must_use]
pub fn domain(resource: &str) -> Option<&str> {
    resource.strip_prefix(PREFIX)
}

/// The domain that this lock belongs to, and its holder. `None`: not a domain's lock, or no host holds it.
#[must_use]
pub fn held(lock: &LockState) -> Option<(&str, &LockHolder)> {
    let holder = lock.granted.iter().find(|holder| holder.sticky && holder.mode == Mode::Ex)?;
    let name = domain(&lock.resource)?;
    Some((name, holder))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_host_with_the_exclusive_lock_has_a_domain() {
        let held_by = |resource: &str, mode: Mode, sticky: bool| {
            let node = "n1".to_owned();
            let session = None;
            let note = String::new();
            let holder = LockHolder { node, mode, generation: 1, since: 0, sticky, session, offered_to: None, note };
            let lock = LockState { resource: resource.into(), granted: vec![holder], waiting: Vec::new() };
            held(&lock).map(|(domain, holder)| format!("{domain} {}", holder.node))
        };
        assert_eq!(held_by("D_web", Mode::Ex, true).as_deref(), Some("web n1"));
        assert_eq!(held_by("D_web", Mode::Ex, false), None, "a program has taken the lock, for instance clvm-lock");
        assert_eq!(held_by("D_web", Mode::Cr, true), None);
        assert_eq!(held_by("V_vg", Mode::Ex, true), None);
    }
}
