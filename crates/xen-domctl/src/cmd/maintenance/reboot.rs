//! `xen-domctl maintenance NODE --may-reboot`: tells rolling-upgrade whether the cluster can spare the host's vote.

use nines_cli::{Exit, No};
use xen_plan::Situation;

use crate::cluster::Cluster;

/// Why the host must not reboot now.
#[derive(Debug, PartialEq, Eq)]
enum Objection {
    /// The cluster has no majority, or would have none because another voter is missing.
    NoMajority,
    /// The other host would lose its majority, and its watchdog would reset it.
    ResetsOthers,
}

pub fn check(cluster: &mut Cluster, situation: &Situation, node: &str) -> anyhow::Result<Exit> {
    let fences = cluster.client.fences()?;
    let is_another_armed = fences.nodes.iter().any(|other| other.armed && other.node != node);
    let why = match objection(situation, node, is_another_armed) {
        None => return Ok(Exit::Ok),
        Some(Objection::NoMajority) => format!("the cluster would have no majority without {node}: see cluster-stat"),
        Some(Objection::ResetsOthers) => format!(
            "without {node} the watchdog would reset the other voter: add a third vote, or see 'Evacuate a host' in \
             fivenines-trouble(7)"
        ),
    };
    Err(No(why).into())
}

/// If no voter is missing, waiting would gain nothing. Then the majority may end for the time of the reboot, unless that
/// lets a watchdog reset another host.
fn objection(situation: &Situation, node: &str, is_another_armed: bool) -> Option<Objection> {
    if !situation.quorate {
        return Some(Objection::NoMajority);
    }
    if !situation.forecast_without(node).ends_majority {
        return None;
    }
    if situation.voters.iter().any(|voter| !situation.is_member(voter)) {
        return Some(Objection::NoMajority);
    }
    if is_another_armed { Some(Objection::ResetsOthers) } else { None }
}

#[cfg(test)]
mod tests {
    use nines_proto::ctl::MemberState;
    use xen_plan::Node;

    use super::*;

    /// Each letter is a node. `w` has no vote.
    fn cluster(members: &str, lost: &str) -> Situation {
        let mut situation = Situation { quorate: true, ..Situation::default() };
        for (name, id) in members.chars().chain(lost.chars()).zip(1..) {
            let node = Node {
                id,
                state: if lost.contains(name) { MemberState::Lost } else { MemberState::Member },
                since: None,
                boot: String::new(),
                met: true,
                report: None,
                maintenance: None,
                daemons: Default::default(),
            };
            situation.nodes.insert(name.into(), node);
            if name != 'w' {
                situation.voters.insert(name.into());
            }
        }
        situation
    }

    #[test]
    fn a_reboot_waits_for_a_missing_voter_whose_vote_would_be_needed() {
        assert_eq!(objection(&cluster("abc", ""), "b", true), None);
        assert_eq!(objection(&cluster("abcd", "e"), "b", true), None);
        assert_eq!(objection(&cluster("ab", "c"), "b", false), Some(Objection::NoMajority));
        assert_eq!(objection(&cluster("abw", "c"), "w", true), None);
        let inquorate = Situation { quorate: false, ..cluster("ab", "cde") };
        assert_eq!(objection(&inquorate, "b", false), Some(Objection::NoMajority));
    }

    #[test]
    fn of_two_voters_that_are_no_pair_none_reboots_while_the_other_is_armed() {
        assert_eq!(objection(&cluster("ab", ""), "b", true), Some(Objection::ResetsOthers));
        assert_eq!(objection(&cluster("ab", ""), "b", false), None);
        assert_eq!(objection(&cluster("abw", ""), "w", true), None);
        assert_eq!(objection(&Situation { is_pair: true, ..cluster("ab", "") }, "b", true), None);
    }
}
