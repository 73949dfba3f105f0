//! Decides whether two nodes can be a pair. In a pair, one node goes on alone when the other has left or is fenced.
//!
//! That needs working fence devices on both nodes. With a watchdog, it also needs a `quorum_grace` (the grace) that
//! lets the survivor fence the other node before its own watchdog resets it. A witness is a node that only votes.

use crate::bound::grace_of_pair;
use crate::fence::is_manual_agent;
use crate::{ClusterNode, Conf, NodeId};

impl Conf {
    /// Whether each of these nodes could fence the other one, and go on alone. Both need a power fence device, and a
    /// watchdog must leave time for the fencing.
    #[must_use]
    pub fn can_fence_each_other(&self, nodes: [NodeId; 2]) -> bool {
        let has_device = |node: &ClusterNode| {
            node.methods.iter().flat_map(|method| &method.devices).any(|device| !is_manual_agent(&device.agent))
        };
        let grace = grace_of_pair(self.fence_daemon.post_fail_delay);
        let has_time = self.watchdog.as_ref().is_none_or(|watchdog| watchdog.quorum_grace >= grace);
        let both_have_devices = nodes.into_iter().all(|node| self.node(node).is_some_and(has_device));
        self.may_pair(nodes) && has_time && both_have_devices
    }

    /// Whether two of the nodes could fence each other, if the grace left them the time.
    #[must_use]
    pub fn may_become_pair(&self) -> bool {
        let without_watchdog = Self { watchdog: None, ..self.clone() };
        let mut pairs = self.nodes.iter().flat_map(|one| self.nodes.iter().map(|other| [one.id, other.id]));
        pairs.any(|[one, other]| one < other && without_watchdog.can_fence_each_other([one, other]))
    }

    /// Whether it is safe to make a pair of these nodes. Neither may have an unfence device, or be a witness, which must
    /// never be the only survivor. Their fence delays must keep them from fencing each other at the same moment.
    fn may_pair(&self, nodes: [NodeId; 2]) -> bool {
        let is_fit = |node: &ClusterNode| node.votes > 0 && !node.witness && node.unfence.is_empty();
        let both_are_fit = nodes.into_iter().all(|node| self.node(node).is_some_and(is_fit));
        // Equal delays are safe, because the node with the lower id then fences first.
        let apart = (self.fence_delay(nodes[0]) - self.fence_delay(nodes[1])).abs();
        let delays_are_close = (f64::EPSILON..self.token.as_secs_f64()).contains(&apart);
        both_are_fit && !delays_are_close
    }

    /// How long the devices of the first method wait before they fence `node`, in seconds. If the two nodes of a pair
    /// have different delays, the delays decide which node survives.
    #[must_use]
    pub fn fence_delay(&self, node: NodeId) -> f64 {
        let method = self.node(node).and_then(|node| node.methods.first());
        let attributes = method.into_iter().flat_map(|method| &method.devices).flat_map(|device| &device.attributes);
        attributes.filter(|(name, _)| name == "delay").filter_map(|(_, value)| value.parse::<f64>().ok()).sum()
    }

    /// Whether the nodes that are left without `gone` are to get `two_node="1"`. With a watchdog, a pair that cannot
    /// fence resets its survivor, so only an administrator may ask for that.
    pub(crate) fn leaves_a_pair(&self, gone: NodeId) -> bool {
        let left: Vec<NodeId> = self.nodes.iter().map(|node| node.id).filter(|id| *id != gone).collect();
        let Ok(two) = <[NodeId; 2]>::try_from(left) else { return false };
        if self.watchdog.is_some() { self.can_fence_each_other(two) } else { self.may_pair(two) }
    }

    /// Whether a witness is one of a pair. It could go on alone, and keep the only host out.
    fn pairs_with_witness(&self) -> bool {
        self.two_node && self.nodes.iter().any(|node| node.witness)
    }

    /// What makes this configuration usable, if it has a watchdog and two voters that are no pair.
    #[must_use]
    pub fn remedy_for_two_voters(&self) -> &'static str {
        match &self.nodes[..] {
            [one, other] if self.can_fence_each_other([one.id, other.id]) => {
                "make them a pair with <cman two_node=\"1\" expected_votes=\"1\"/>"
            }
            [_, _] if self.may_become_pair() => {
                "make them a pair with <cman two_node=\"1\" expected_votes=\"1\"/>, and a quorum_grace that is 15 s \
                 longer than post_fail_delay"
            }
            _ => {
                "first add another vote (cluster-setup add --witness HOST), or take <watchdog> out of cluster.conf; \
                 for a dead node, cluster-setup replace OLD NEW; see \"Evacuate a host\" in fivenines-trouble(7)"
            }
        }
    }

    /// Why the cluster must not change from this configuration to `next`. Either a witness would become one of a pair.
    /// Or a watchdog would be left with two voters that are no pair, which lose their leases whenever one is off.
    #[must_use]
    pub fn refuse_two_voters(&self, next: &Self) -> Option<String> {
        let two: [NodeId; 2] = next.voters().try_into().ok()?;
        let [one, other] = two.map(|node| next.name_of(node));
        if next.pairs_with_witness() && !self.pairs_with_witness() {
            return Some(format!(
                "{one} and {other} cannot be a pair, because a witness must never go on alone: leave out two_node and \
                 expected_votes"
            ));
        }
        let lacks_time_to_fence = next.may_become_pair() && !next.can_fence_each_other(two);
        let is_working_pair = next.two_node && !lacks_time_to_fence;
        if self.voters().len() <= 2 || is_working_pair || next.watchdog.is_none() {
            return None;
        }
        Some(format!(
            "only {one} and {other} would vote, and a reboot of one would let the watchdog seal or reset the other with all its \
             guests: {}",
            next.remedy_for_two_voters()
        ))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const PAIR: &str = "<cman two_node='1' expected_votes='1'/>";
    const WATCHDOG: &str = "<watchdog device='/dev/watchdog' timeout='10' quorum_grace='15'/>";

    /// The first node is a witness. All nodes have a fence device.
    fn conf(head: &str, nodes: u64) -> Conf {
        let node = |id: u64| {
            let witness = u8::from(id == 1);
            let fence = "<fence><method name='m'><device name='d'/></method></fence>";
            format!("<clusternode name='n{id}' nodeid='{id}' witness='{witness}'>{fence}</clusternode>")
        };
        let nodes: String = (1..=nodes).map(node).collect();
        let text = format!(
            "<cluster name='c' config_version='1'>{head}<clusternodes>{nodes}</clusternodes>\
             <fencedevices><fencedevice name='d' agent='fence_x'/></fencedevices></cluster>"
        );
        Conf::parse("x", &text).unwrap()
    }

    #[test]
    fn a_witness_does_not_become_one_of_a_pair_and_the_advice_works() {
        let three = conf(WATCHDOG, 3);
        let pair = conf(PAIR, 2);
        assert!(three.refuse_two_voters(&pair).unwrap().contains("cannot be a pair"));
        assert_eq!(pair.refuse_two_voters(&pair), None, "such a cluster can still be changed");
        let refusal = three.refuse_two_voters(&conf(WATCHDOG, 2)).unwrap();
        assert!(refusal.contains("take <watchdog> out") && !refusal.contains("two_node"), "{refusal}");
        assert_eq!(three.refuse_two_voters(&conf("", 2)), None);
    }
}
