//! What happens to hosts and disks in the course of years.

use std::collections::BTreeMap;

use nines_proto::ctl::MemberState;
use nines_proto::records::{Keyed, Report};
use xen_plan::Node;

use super::{Host, MINUTE, Years};
use crate::check::{Verdict, must};

impl Years {
    pub(super) fn event(&mut self) -> Verdict {
        let members: Vec<_> = self.hosts.keys().filter(|host| self.is_member(host)).cloned().collect();
        if members.len() < 2 {
            self.add_host();
            return Ok(());
        }
        let host = &members[self.random.index(members.len())];
        match self.random.below(12) {
            0..=2 => {
                let returns = self.now + self.random.between(1, 180) * MINUTE;
                self.lose(host, Some(returns));
            }
            3 | 4 => self.lose(host, None),
            5 => self.destroy_disk(host),
            6 | 7 => self.replace_disk(),
            8 => self.evacuate(host),
            _ if members.len() < 6 => self.add_host(),
            _ => {}
        }
        if self.random.one_in(4) { self.balance() } else { Ok(()) }
    }

    pub(super) fn add_host(&mut self) {
        let name = format!("n{}", self.counts.get("hosts added") + 1);
        self.note("hosts added", &name);
        let disk = self.random.between(10, 40) << 30;
        self.hosts.insert(name.clone(), Host { disk, disk_works: true, returns: None });
        self.join(&name);
    }

    pub(super) fn join(&mut self, name: &str) {
        self.hosts.entry(name.into()).and_modify(|host| host.returns = None);
        let report =
            Some(Keyed { revision: 1, value: Report { room: 1 << 20, time: Some(self.now), ..Report::default() } });
        let state = MemberState::Member;
        let since = Some(self.now);
        let boot = String::new();
        self.situation.nodes.insert(
            name.into(),
            Node { id: 0, state, since, boot, met: true, report, maintenance: None, daemons: BTreeMap::new() },
        );
    }

    fn lose(&mut self, name: &str, returns: Option<u64>) {
        self.note(if returns.is_some() { "hosts crashed" } else { "hosts dead for good" }, name);
        self.hosts.entry(name.into()).and_modify(|host| host.returns = returns);
        // The cluster does not fence a host that holds no locks.
        let has_domain = self.situation.held.values().any(|holder| holder.node == name);
        let state = if has_domain { MemberState::Fenced } else { MemberState::Lost };
        self.situation.nodes.entry(name.into()).and_modify(|node| (node.state, node.since) = (state, Some(self.now)));
        self.situation.held.retain(|_, holder| holder.node != name);
    }

    fn destroy_disk(&mut self, name: &str) {
        self.note("disks dead for good", name);
        self.hosts.entry(name.into()).and_modify(|host| host.disk_works = false);
        for guest in self.guests.values_mut() {
            let copies = guest.record.copies.iter().zip(&mut guest.has);
            copies.filter(|(copy, _)| copy.home == name).for_each(|(_, has)| *has = None);
        }
    }

    /// Simulates `vg-tool vgextend --replacemissing`, which refuses if the dead disk had a mirror's last in-sync copy.
    fn replace_disk(&mut self) {
        let Some(name) = self.hosts.keys().find(|host| self.is_member(host) && !self.reaches(host)).cloned() else {
            return;
        };
        let records = self.guests.values().map(|guest| {
            let on_it = guest.record.copies.iter().filter(|copy| copy.home == name);
            guest.record.after_replacing(&on_it.map(|copy| copy.id.clone()).collect::<Vec<_>>(), self.now)
        });
        let Ok(records) = records.collect::<Result<Vec<_>, _>>() else { return };
        self.guests.values_mut().zip(records).for_each(|(guest, record)| guest.record = record);
        self.hosts.entry(name.clone()).and_modify(|host| host.disk_works = true);
        self.note("disks replaced", &name);
    }

    /// Moves a copy with its data, as pvmove does.
    fn move_copy(&mut self, domain: &str, from: &str, to: &str) {
        let copies = self.guests.get_mut(domain).into_iter().flat_map(|guest| &mut guest.record.copies);
        copies.filter(|copy| copy.home == from).for_each(|copy| to.clone_into(&mut copy.home));
    }

    /// Moves all copies off a host. If there is room for all, the host leaves the cluster.
    fn evacuate(&mut self, name: &str) {
        for domain in self.guests.keys().cloned().collect::<Vec<_>>() {
            let copies = &self.guests[&domain].record.copies;
            let Some(size) = copies.iter().find(|copy| copy.home == name).map(|copy| copy.size) else { continue };
            let fits = |to: &&String| {
                self.reaches(name)
                    && self.reaches(to)
                    && self.free(to) >= size
                    && copies.iter().all(|it| it.home != **to)
            };
            let Some(to) = self.hosts.keys().find(fits).cloned() else { return };
            self.move_copy(&domain, name, &to);
        }
        self.note("hosts evacuated", name);
        self.situation.held.retain(|_, holder| holder.node != name);
        self.situation.nodes.remove(name);
        self.hosts.remove(name);
    }

    /// Simulates `xen-domctl balance --data`, and checks that a second run would move nothing.
    fn balance(&mut self) -> Verdict {
        self.publish();
        for one in self.situation.spread() {
            self.note("copies balanced", &format!("{} from {} to {}", one.domain, one.from, one.to));
            self.move_copy(&one.domain, &one.from, &one.to);
            self.y2_copies_are_apart_and_fit()?;
        }
        self.publish();
        let again = self.situation.spread();
        must("y5_balance_ends", again.is_empty(), || format!("a second run would move {again:?}"))
    }
}
