//! Builds the answers to the clients that only ask: the cluster's status for `cluster-stat`, the list of locks, and the
//! list of fencings.

use std::collections::BTreeMap;

use cluster_conf::NodeId;
use nines_proto::ctl::{Fences, LinkState, LockState, Member, MemberState, Role, Status, VERSION};

use super::{Engine, Now, View};

/// Converts a number of nodes to the type in the control protocol. A cluster has few nodes, so each number fits.
fn count(number: usize) -> u32 {
    u32::try_from(number).unwrap_or(u32::MAX)
}

impl View {
    /// The state of a node according to the log. Without a majority the log cannot change, so the state then depends on
    /// whether this node hears the node.
    fn member_status(&self, now: Now, id: NodeId, quorate: bool) -> Member {
        let node = self.conf.nodes.iter().find(|node| node.id == id);
        let record = self.member(id);
        let heard = id == self.me() || self.present(now, id);
        let (state, since) = match (record, self.fence_state(now, id)) {
            (Some(member), Some(state)) => (state, Some(member.since)),
            (Some(member), _) if member.is_present() && (quorate || heard) => (MemberState::Member, Some(member.since)),
            (Some(member), _) if member.is_present() => {
                (MemberState::Lost, Some(self.peers.last_heard(id).unwrap_or(member.since)))
            }
            (Some(member), _) if member.has_left() => (MemberState::Left, Some(member.since)),
            (Some(member), _) => (MemberState::Lost, Some(member.since)),
            (None, _) => (MemberState::Absent, None),
        };

        let version = if id == self.me() {
            Some(env!("CARGO_PKG_VERSION").into())
        } else {
            self.peers.hello(id).map(|hello| hello.version.clone())
        };
        Member {
            id: id.0,
            name: self.conf.name_of(id),
            address: self.link_address(id, 0),
            votes: node.map_or(0, |node| node.votes),
            state,
            role: self.role(id),
            witness: node.is_some_and(|node| node.witness),
            links: self.links(id),
            detour: false,
            since,
            incarnation: record.map_or(0, |member| member.incarnation.0),
            boot: record.map(|member| member.boot.clone()).unwrap_or_default(),
            version,
        }
    }

    fn links(&self, id: NodeId) -> Vec<LinkState> {
        let addresses = self.addresses.get(&id).into_iter().flatten();
        let links = self.peers.links(id).iter().zip(addresses);
        links.map(|(link, address)| LinkState { address: address.clone(), up: link.up, since: link.since }).collect()
    }

    fn role(&self, id: NodeId) -> Role {
        if self.voters_and_outgoing().contains(&id) {
            Role::Voter
        } else if self.learners().contains(&id) {
            Role::Learner
        } else {
            Role::None
        }
    }

    pub(super) fn locks(&self) -> Vec<LockState> {
        let list = self.state.locks.list();
        list.map(|(resource, granted, waiting)| LockState {
            resource: resource.to_owned(),
            granted: self.named(&granted),
            waiting: self.named(&waiting),
        })
        .collect()
    }
}

impl Engine {
    /// Why the status does not call this node quorate.
    fn why_not_quorate(&self, now: Now) -> Option<String> {
        let view = &self.view;
        if let Some(reason) = self.why_blocked(now) {
            Some(reason)
        } else if let Some(reason) = view.former_reason() {
            Some(reason)
        } else if let Some(reason) = view.contested_reason(now) {
            Some(reason)
        } else if view.leader().is_none() {
            Some("electing a leader".into())
        } else if !view.admitted() {
            Some("joining: the leader has not entered this node yet".into())
        } else {
            self.leases.lease_overdue(now, view)
        }
    }

    pub(super) fn status(&self, now: Now) -> Status {
        let view = &self.view;
        let reason = self.why_not_quorate(now);
        let leader = if reason.is_none() { view.leader() } else { None };
        Status {
            version: VERSION,
            cluster: view.conf.name.clone(),
            config_version: view.conf.version,
            node: view.name(),
            quorate: reason.is_none(),
            votes: count(view.votes_present(now)),
            votes_needed: count(view.votes_needed()),
            votes_expected: count(view.voters().len()),
            pair: view.peer_of_pair().is_some(),
            leader: leader.map(|leader| view.conf.name_of(leader)),
            term: view.raw.raft.term,
            applied: view.applied(),
            members: view.conf.nodes.iter().map(|node| view.member_status(now, node.id, reason.is_none())).collect(),
            reason,
            counters: BTreeMap::from([("messages-malformed".to_owned(), self.malformed)]),
            fill: Some(view.state.keys.fill()),
            danger: view.danger_notes(now),
            notes: [
                self.leases.notes(),
                self.stall_notes(now),
                view.former_notes(),
                view.departure_notes(now),
                self.fencer.unfence_notes(view),
                self.fencer.notes(now, view, &self.leases),
                self.fencer.boot_notes(now, view, !self.calls.is_empty()),
                self.pair.notes(now, view, &self.fencer),
                self.way_out(now).into_iter().collect(),
                self.membership.notes(now, view),
                view.link_notes(),
                self.paths.notes(now, view),
            ]
            .concat(),
        }
    }

    pub(super) fn fences(&self, now: Now) -> Fences {
        // Without a majority, one node of a pair fences the other one although no log entry orders that.
        let outside =
            if self.why_blocked(now).is_some() { self.pair.pending(now, &self.view, &self.fencer) } else { None };
        self.fencer.fences(now, &self.view, &self.leases, outside)
    }
}
