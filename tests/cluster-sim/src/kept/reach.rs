//! Disks that only some hosts reach: faults of the storage network alone, and the hosts' reports of what they read.
//! Each host has one disk of the only group, and the disk has the host's name.

use std::collections::BTreeSet;

use nines_proto::ctl::{KeyEntry, MemberState, Status};
use nines_proto::records::keys;
use nines_proto::records::reach::{Disks, Reach, Side, Views};

use super::calls::write;
use super::{Next, name};
use crate::check::domains::Domains;
use crate::clock::SECOND;
use crate::net::Way;
use crate::world::World;

/// The ids of the simulated volumes are too short to have a group's id in them.
const GROUP: &str = "";
/// How long the reports may lag behind the truth.
const LAG: u64 = 15 * SECOND;

/// What is broken in a host's storage link. The host stays a member over its other link.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Broken {
    Initiator,
    Target,
    Both,
}

impl World {
    /// Whether requests from host `id` reach the disk of `home`, and the answers come back.
    pub(super) fn reaches_disk(&self, id: u64, home: u64) -> bool {
        let carries = |from, to| !self.is_cut(Way { from, to, ring: 0 });
        let works = |id: u64, other: Broken| {
            self.hosts.iter().any(|host| host.id == id && host.kept.storage.is_none_or(|broken| broken == other))
        };
        let is_on = self.hosts.iter().any(|host| host.id == home && host.on);
        home == id
            || is_on
                && carries(id, home)
                && carries(home, id)
                && works(id, Broken::Target)
                && works(home, Broken::Initiator)
    }

    /// Sometimes breaks or mends the host's storage link, and reports what the host reads. Only some histories have
    /// this, because their long faults leave little time for others.
    pub(super) fn report_reach(&mut self, id: u64, status: &Status) {
        if self.plan.seed % 8 != 7 {
            return;
        }
        let is_broken = self.host(id).kept.storage.is_some();
        let changes = if self.healing { is_broken } else { self.extra_random.one_in(if is_broken { 100 } else { 60 }) };
        if changes {
            let broken =
                (!is_broken).then(|| self.extra_random.pick(&[Broken::Initiator, Broken::Target, Broken::Both]));
            self.trace.note(self.time, || format!("n{id}: broken in its storage link: {broken:?}"));
            self.host(id).kept.storage = broken;
        }
        if self.ids().any(|home| !self.reaches_disk(id, home)) {
            self.host(id).kept.missed_disk = Some(self.time);
        }
        let Some(entries) = self.known_keys(id) else { return };
        let now = self.true_report(id);
        let former = entries.iter().find(|entry| entry.key == now.key);
        if former.is_none_or(|former| former.value != now.value) {
            let revision = former.map_or(0, |former| former.revision);
            self.ask_cluster(id, Next::Nothing, write(now.key, Some(now.value), revision));
        }
        self.check_vote(id, status, &entries);
    }

    /// Whether the host has missed a disk so recently that the reports may still say so.
    pub(super) fn has_missed_disk(&mut self, id: u64) -> bool {
        let time = self.time;
        self.host(id).kept.missed_disk.is_some_and(|then| time <= then + LAG)
    }

    fn true_report(&self, id: u64) -> KeyEntry {
        let read = self.ids().filter(|home| self.reaches_disk(id, *home)).map(|home| (name(home), home == id));
        let reach = Reach { groups: [(GROUP.to_owned(), Disks::default().next(read))].into() };
        let value = serde_json::to_string(&reach).unwrap_or_default();
        KeyEntry { key: keys::reach(&name(id)), value, revision: 0, owner: None }
    }

    /// Checks what a change of the metadata on this host would do to the others, once all have reported the truth.
    fn check_vote(&mut self, id: u64, status: &Status, entries: &[KeyEntry]) {
        let members = status.members.iter().filter(|it| it.state == MemberState::Member);
        let members: Vec<_> = members.map(|member| member.id).collect();
        let has_reported = |id: &u64| {
            let now = self.true_report(*id);
            entries.iter().any(|entry| entry.key == now.key && entry.value == now.value)
        };
        if !members.contains(&id) || !members.iter().all(has_reported) {
            return;
        }
        let side = Views::all(status, entries, |_| None).get(GROUP).map(|views| views.side(&name(id)));
        let read = |id: u64| members.iter().filter(|home| self.reaches_disk(id, **home)).collect::<BTreeSet<_>>();
        let locked_out: Vec<_> = members.iter().copied().filter(|other| read(*other).is_disjoint(&read(id))).collect();
        if side == Some(Side::Healthy) {
            self.check.record(Domains::d6_most_hosts_keep_the_group(id, &locked_out, members.len()));
        } else {
            self.counts.increment("hosts outvoted");
        }
    }
}
