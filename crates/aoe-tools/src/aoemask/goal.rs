//! Decides how fence_aoemask must edit a target's mask list to deny or admit a host. No I/O.
//!
//! A target serves the hosts on its list, or everybody if the list is empty. So the last host on a list is never
//! deleted, and a single host cannot be denied while the list is empty.

use nines_proto::aoe::mask::{Directive, Verb};
use nines_proto::mac::Mac;

use super::vblade;

/// The wanted final state of every mask list.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Goal {
    /// None of these addresses is served.
    Deny(Vec<Mac>),
    /// All of these addresses are served.
    Admit(Vec<Mac>),
    /// The list is read but not changed.
    Read,
}

/// The next step towards a [`Goal`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Step {
    /// The mask list already meets the goal.
    Done,
    /// Send these directives in one message.
    Edit(Vec<Directive>),
    /// The goal cannot be reached. Contains the reason.
    Refuse(String),
}

/// Whether the target is Coraid's vblade, which needs special edits. The firmware version in its config answers is
/// 4000h plus the number of its release.
#[must_use]
pub fn is_vblade(firmware: u16) -> bool {
    firmware >> 8 == 0x40
}

impl Goal {
    /// Returns the next step for a target with this mask list and firmware version.
    #[must_use]
    pub fn step(&self, list: &[Mac], firmware: u16) -> Step {
        match self {
            Self::Read => Step::Done,
            Self::Deny(victims) => {
                let listed = victims.iter().any(|victim| list.contains(victim));
                if list.is_empty() {
                    Step::Refuse(
                        "its mask list is empty, so it serves everybody: start it with -m and all hosts".into(),
                    )
                } else if !listed {
                    Step::Done
                } else if list.iter().all(|mac| victims.contains(mac) || !vblade::is_host(*mac)) {
                    Step::Refuse("no other host is on its mask list, and an empty list serves everybody".into())
                } else {
                    edit(list, firmware, victims, &[], Verb::Delete)
                }
            }
            // An empty list serves everybody. Adding this host to an empty list would lock all other hosts out.
            Self::Admit(hosts) if list.is_empty() || hosts.iter().all(|host| list.contains(host)) => Step::Done,
            Self::Admit(hosts) => edit(list, firmware, &[], hosts, Verb::Add),
        }
    }
}

/// The edit that removes `remove` and adds `add`. One of them is empty, and `verb` is the directive for the other.
fn edit(list: &[Mac], firmware: u16, remove: &[Mac], add: &[Mac], verb: Verb) -> Step {
    if is_vblade(firmware) {
        return match vblade::plan(list, remove, add) {
            Some(directives) => Step::Edit(directives),
            None => Step::Refuse("vblade's mask list has no room left for the edit: restart that vblade".into()),
        };
    }
    let macs = remove.iter().chain(add);
    let needed = macs.filter(|mac| if verb == Verb::Delete { list.contains(mac) } else { !list.contains(mac) });
    Step::Edit(needed.map(|mac| Directive { verb, mac: *mac }).collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    const A: Mac = Mac([2, 0, 0, 0, 0, 1]);
    const B: Mac = Mac([2, 0, 0, 0, 0, 2]);
    const C: Mac = Mac([2, 0, 0, 0, 0, 3]);

    #[test]
    fn only_victims_on_the_list_are_deleted() {
        let deny = Goal::Deny(vec![B, C]);
        let delete = Directive { verb: Verb::Delete, mac: B };
        assert_eq!(deny.step(&[A, B], 1), Step::Edit(vec![delete]));
        assert_eq!(deny.step(&[A], 1), Step::Done);
    }

    #[test]
    fn the_last_host_is_never_deleted_and_an_empty_list_is_refused() {
        assert!(matches!(Goal::Deny(vec![A]).step(&[], 1), Step::Refuse(_)));
        assert!(matches!(Goal::Deny(vec![A, B]).step(&[A, B], 1), Step::Refuse(_)));
        assert!(matches!(Goal::Deny(vec![A]).step(&[A, vblade::NOBODY], 0x4019), Step::Refuse(_)));
        assert_eq!(Goal::Admit(vec![A]).step(&[], 1), Step::Done);
    }

    #[test]
    fn a_host_that_is_on_the_list_is_not_added_again() {
        let add = Directive { verb: Verb::Add, mac: B };
        assert_eq!(Goal::Admit(vec![A, B]).step(&[A], 1), Step::Edit(vec![add]));
        assert_eq!(Goal::Admit(vec![A, B]).step(&[B, A], 1), Step::Done);
    }
}
