//! The disks of the simulated hosts. Simulates what vg-keeper and `xen-domctl heal --rebuild` do to the mirrors.

use std::collections::{BTreeMap, BTreeSet};

use nines_proto::ctl::MemberState;
use nines_proto::records::copies::{Copy, CopyReason, Record, Resync, Single, State};
use nines_proto::records::groups::{Group, Space};
use nines_proto::records::keys;
use nines_proto::records::reach::{Disks, Reach};
use serde_json::json;
use xen_plan::{Outcome, Outlook, Rebuild};

use super::{EPOCH, World};

const GROUP: &str = "gggggggggggggggggggggggggggggggg";
/// A resync takes this many seconds.
const RESYNC: u64 = 300;

#[derive(Default)]
pub struct Storage {
    /// The size of each host's disk, in bytes.
    pub disks: BTreeMap<String, u64>,
    /// The hosts whose disk has failed.
    pub failed: BTreeSet<String>,
    /// Each host that does not reach the disk of another, with that other host.
    pub cut: BTreeSet<(String, String)>,
    /// Each host's last report of the disks that it reads.
    reported: BTreeMap<String, Disks>,
    /// The copies of each domain, and whether its host mirrors them.
    mirrors: BTreeMap<String, (Vec<Copy>, bool)>,
}

impl World {
    /// Gives the domain one mirror of `size` bytes, on these hosts.
    pub fn mirror(&mut self, domain: &str, size: u64, homes: &[&str], by_host: bool) {
        let copies = homes
            .iter()
            .enumerate()
            .map(|(number, home)| Copy { state: State::InSync, ..copy(domain, number, home, size) });
        self.storage.mirrors.insert(domain.into(), (copies.collect(), by_host));
    }

    /// The hosts of the domain's copies. `old:` marks a stale one.
    pub fn homes(&self, domain: &str) -> String {
        let home = |copy: &Copy| format!("{}{}", if copy.is_in_sync() { "" } else { "old:" }, copy.home);
        self.storage.mirrors[domain].0.iter().map(home).collect::<Vec<_>>().join(" ")
    }

    /// Moves the domain's copy on `from`, as pvmove does.
    pub fn move_copy(&mut self, domain: &str, from: &str, to: &str) {
        let copies = self.storage.mirrors.get_mut(domain).unwrap().0.iter_mut();
        copies.filter(|copy| copy.home == from).for_each(|copy| copy.home = to.into());
        self.keep_copies();
    }

    fn reaches(&self, host: &str) -> bool {
        self.hosts[host].state == MemberState::Member && !self.storage.failed.contains(host)
    }

    fn reads(&self, host: &str, home: &str) -> bool {
        self.reaches(home) && !self.storage.cut.contains(&(host.into(), home.into()))
    }

    pub(super) fn has_data(&self, domain: &str, host: &str) -> bool {
        let mirror = self.storage.mirrors.get(domain);
        mirror.is_none_or(|(copies, _)| copies.iter().any(|copy| copy.is_in_sync() && self.reads(host, &copy.home)))
    }

    /// Each member reports the disks that it reads. A disk has the name of its host.
    fn report_reach(&mut self) {
        let members = self.hosts.iter().filter(|(_, host)| host.state == MemberState::Member);
        for host in members.map(|(name, _)| name.clone()).collect::<Vec<_>>() {
            let read = self.storage.disks.keys().filter(|home| self.reads(&host, home));
            let former = Disks {
                own: self.storage.disks.keys().filter(|it| **it == host).cloned().collect(),
                ..Disks::default()
            };
            let mut disks = former.next(read.map(|home| (home.clone(), *home == host)));
            disks.date(self.storage.reported.get(&host).unwrap_or(&former), EPOCH + self.now.as_secs());
            self.storage.reported.insert(host.clone(), disks.clone());
            let reach = Reach { groups: [(GROUP.to_owned(), disks)].into() };
            self.put_changed(&keys::reach(&host), serde_json::to_string(&reach).unwrap());
        }
    }

    /// Fails the copies that are out of reach, resyncs the others, and writes the keys.
    pub fn keep_copies(&mut self) {
        let now = EPOCH + self.now.as_secs();
        let mut mirrors = self.storage.mirrors.clone();
        for (domain, (copies, by_host)) in &mut mirrors {
            let host = self.locks.get(domain).map(|(host, _)| host.clone()).unwrap_or_default();
            let runs =
                self.hosts.get(&host).is_some_and(|it| it.state == MemberState::Member) && self.has_data(domain, &host);
            for copy in copies.iter_mut().filter(|_| runs) {
                if !self.reads(&host, &copy.home) {
                    copy.since = if copy.is_in_sync() { now } else { copy.since };
                    copy.state = if copy.is_in_sync() { State::Stale } else { copy.state };
                    copy.fill = None;
                } else if !copy.is_in_sync()
                    && now >= copy.fill.get_or_insert(Resync::after(None, Some(0), now)).began + RESYNC
                {
                    copy.state = State::InSync;
                    copy.fill = None;
                    copy.since = now;
                    copy.why = CopyReason::None;
                }
            }
            let mut record = Record { copies: copies.clone(), ..Record::default() };
            if *by_host {
                let Copy { array, home, size, .. } = copies[0].clone();
                let mut legs = std::mem::take(&mut record.copies);
                (0..).zip(&mut legs).for_each(|(number, leg)| leg.volume = format!("vg/{domain}_rimage_{number}"));
                if legs.len() > 1 {
                    self.put_changed(&format!("{}{array}", keys::MIRRORS), json!({ "legs": legs }).to_string());
                }
                record.singles.push(Single {
                    volume: format!("vg/{domain}"),
                    id: array,
                    home,
                    size,
                    ..Single::default()
                });
            }
            self.put_changed(&keys::copies(domain), serde_json::to_string(&record).unwrap());
        }
        self.storage.mirrors = mirrors;
        if !self.storage.disks.is_empty() {
            self.report_reach();
            let used = |host: &str| -> u64 {
                let copies = self.storage.mirrors.values().flat_map(|(copies, _)| copies);
                copies.filter(|copy| copy.home == host).map(|copy| copy.size).sum()
            };
            let disks = self.storage.disks.iter().filter(|(host, _)| self.reaches(host));
            let hosts =
                disks.map(|(host, size)| (host.clone(), Space { size: *size, free: size - used(host) })).collect();
            self.put_changed(&keys::group(GROUP), serde_json::to_string(&Group { hosts, ..Group::default() }).unwrap());
        }
    }

    fn put_changed(&mut self, key: &str, value: String) {
        if self.keys.get(key).is_none_or(|(_, former)| *former != value) {
            self.put(key, Some(value), None);
        }
    }

    /// As `xen-domctl heal --kept --rebuild` on `host`.
    pub(super) fn rebuild(&mut self, host: &str, domain: &str) -> Outcome {
        let now = EPOCH + self.now.as_secs();
        if self.hosts[host].refuses.contains(domain) {
            return Outcome::Refused("it has a snapshot".into());
        }
        let mut rebuilds = self.situation(host).rebuilds(now, None).into_iter();
        let Some(Rebuild { lost, outlook: Outlook::Due(to), .. }) = rebuilds.find(|one| one.domain == domain) else {
            return Outcome::Refused("nothing is due".into());
        };
        let copies = &mut self.storage.mirrors.get_mut(domain.trim_start_matches("vg/")).unwrap().0;
        let at = copies.iter().position(|copy| Some(&copy.id) == lost.as_ref()).unwrap_or_else(|| {
            copies.push(copy(domain, copies.len(), "", copies[0].size));
            copies.len() - 1
        });
        copies[at].rebuild_on(&to, now);
        self.actions.push(format!("{host} rebuilds {domain} on {to}"));
        self.keep_copies();
        Outcome::Done
    }
}

fn copy(domain: &str, number: usize, home: &str, size: u64) -> Copy {
    let volume = format!("vg/{domain}_{number}");
    let array = format!("{GROUP}{domain}");
    Copy { volume, id: format!("{array}{number}"), array, home: home.into(), size, ..Copy::default() }
}
