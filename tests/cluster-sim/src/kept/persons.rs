//! The events of histories with enrolled domains: administrators enrol domains and maintain hosts, guests end, and
//! hosts fail. At the end, every domain must run with all its copies.

use cluster_engine::state::keys::Keys;
use nines_proto::ctl::Request;
use nines_proto::records::copies::Record;
use nines_proto::records::{self, Enrolment, Maintenance, Need, Report, Wanted, keys};
use xen_plan::Cause;

use super::calls::{lock, write};
use super::xen_keeper::{BRIDGE, MEMORY};
use super::{DOMAINS, Next, What, name, raid};
use crate::check::must;
use crate::clock::SECOND;
use crate::world::{Happening, World, at};

/// After the end of a maintenance, how long a keeper may still move domains because of it.
const RECENT: u64 = 30 * SECOND;
/// After the last fault, how long it may take until every domain runs with all its copies.
const PATIENCE: u64 = 400 * SECOND;
/// How long a condition must stay true before `await_all` accepts it.
const CALM: u64 = 10 * SECOND;

/// The revision and the value of a key in the newest state. The revision is 0 if there is no such key.
fn value<T: serde::de::DeserializeOwned + Default>(keys: &Keys, key: &str) -> (u64, T) {
    let entry = keys.list(key).find(|(name, _)| *name == key).map(|(_, entry)| entry);
    entry
        .map_or_else(Default::default, |entry| (entry.revision, serde_json::from_str(&entry.value).unwrap_or_default()))
}

impl World {
    pub(crate) fn kept_pulse(&mut self) {
        let id = self.random.between(1, self.hosts.len() as u64);
        if self.random.one_in(8) {
            self.network_fault();
            self.host_fault(id);
        }
        self.watch_paths();
        if self.random.one_in(200) {
            self.operator_acts(id);
        }
        if self.extra_random.one_in(300) {
            self.guest_ends(id);
        }
        if self.extra_random.one_in(20) {
            self.enrol(id);
            self.maintain(id);
        }
        if self.extra_random.one_in(4000) {
            self.leave_by_force(id);
        }
    }

    /// Enrols the domains. Also restarts the stopped domains, like an administrator who has checked that they have
    /// ended.
    fn enrol(&mut self, id: u64) {
        for domain in DOMAINS {
            let (revision, known) = value::<Option<Enrolment>>(&self.check.replay.state.keys, &keys::domain(domain));
            let now = match known {
                None if revision == 0 => Enrolment {
                    file: format!("name='{domain}'"),
                    memory: MEMORY,
                    vcpus: 1,
                    needs: vec![Need { kind: "bridge".into(), what: "bridge".into(), name: BRIDGE.into() }],
                    ..Enrolment::default()
                },
                Some(known) if known.state != Wanted::Up && self.has_ended(domain) => {
                    let verdict = self.check.domains.d5_stops_have_a_cause(domain, &known.why);
                    self.check.record(verdict);
                    Enrolment { state: Wanted::Up, why: records::Reason::None, ..known }
                }
                _ => continue,
            };
            let request = write(keys::domain(domain), serde_json::to_string(&now).ok(), revision);
            self.ask_cluster(id, Next::Nothing, request);
        }
    }

    /// Whether the domain certainly runs on no host, and no host is starting it. False while a host is out of the
    /// cluster, because the domain may still run there.
    fn has_ended(&self, domain: &str) -> bool {
        let all_are_in = !self.hosts.iter().any(|host| host.kept.has_left);
        all_are_in && self.holder(domain).is_none() && self.runs_on(domain).is_empty()
    }

    /// The hosts that have a guest of the domain, even if it is paused or suspended.
    fn runs_on(&self, domain: &str) -> Vec<u64> {
        self.hosts.iter().filter(|host| host.kept.guests.contains_key(domain)).map(|host| host.id).collect()
    }

    /// Puts one host after the other into maintenance. When its domains have moved away, the host is switched off for a
    /// while.
    fn maintain(&mut self, id: u64) {
        match self.maintained {
            None if !self.healing && self.extra_random.one_in(60) => self.maintained = Some((id, self.time)),
            Some((host, since)) => {
                if self.host(host).kept.guests.is_empty() && self.time > since + 10 * SECOND && self.host(host).on {
                    self.power_cut(host);
                } else if !self.healing && self.time < since + 40 * SECOND {
                    return;
                }
                self.maintained = None;
            }
            None => {}
        }
        self.write_maintenance(id);
    }

    /// Updates the cluster's maintenance key of each host that has entered or left maintenance.
    fn write_maintenance(&mut self, id: u64) {
        for host in self.ids() {
            let key = keys::maintenance(&name(host));
            let (revision, former) = value::<Maintenance>(&self.check.replay.state.keys, &key);
            let wanted = self.maintained.is_some_and(|(of, _)| of == host);
            if former.on {
                // The keepers act on a maintenance until the log says that it is over.
                self.last_maintained = Some((host, self.time));
            }
            if former.on != wanted {
                let now = Maintenance { on: wanted, ..former };
                let value = (wanted || !now.moves.is_empty()).then(|| serde_json::to_string(&now).ok()).flatten();
                self.ask_cluster(id, Next::Nothing, write(key, value, revision));
            }
        }
    }

    pub(super) fn was_in_maintenance(&self, host: u64) -> bool {
        let is_recent = |(of, ended)| of == host && self.time < ended + RECENT;
        let key = keys::maintenance(&name(host));
        value::<Maintenance>(&self.check.replay.state.keys, &key).1.on
            || self.maintained.is_some_and(|(of, _)| of == host)
            || self.last_maintained.is_some_and(is_recent)
    }

    fn guest_ends(&mut self, id: u64) {
        let causes = [Cause::Crashed, Cause::Crashed, Cause::Rebooted, Cause::PoweredOff];
        let cause = self.extra_random.pick(&causes);
        let kept = &mut self.host(id).kept;
        let guest = kept.guests.iter().find(|(_, guest)| !guest.suspended).map(|(domain, _)| domain.clone());
        if let Some(domain) = guest {
            kept.guests.remove(&domain);
            kept.ended.insert(domain.clone(), cause);
            self.trace.note(self.time, || format!("n{id}: {domain} has ended: {cause:?}"));
            self.counts.increment("guests ended");
        }
    }

    /// Runs `cluster-leave --force` on a host whose domains still run. The domains are marked first, so that no keeper
    /// starts them on another host.
    fn leave_by_force(&mut self, id: u64) {
        self.check.domains.note_left(id);
        for domain in self.locked_by(id) {
            let (revision, known) = value::<Enrolment>(&self.check.replay.state.keys, &keys::domain(&domain));
            let now = Enrolment { state: Wanted::GivenUp, why: records::Reason::LeftWith { node: name(id) }, ..known };
            let request = write(keys::domain(&domain), serde_json::to_string(&now).ok(), revision);
            self.ask_cluster(id, Next::Nothing, request);
        }
        self.kept_after(id, SECOND, What::Leave);
    }

    /// The domains whose locks this host has, according to the log.
    fn locked_by(&self, id: u64) -> Vec<String> {
        DOMAINS.into_iter().filter(|domain| self.holder(domain) == Some(id)).map(str::to_owned).collect()
    }

    /// The host that has the domain's lock, according to the log.
    fn holder(&self, domain: &str) -> Option<u64> {
        let (_, granted, _) = self.check.replay.locks.iter().find(|(resource, _, _)| *resource == lock(domain))?;
        Some(granted.first()?.owner.node.0)
    }

    /// Makes the host leave, if its domains are marked by now and no domain is migrating to it. The administrator
    /// reboots the host a little later.
    pub(super) fn leaves(&mut self, id: u64) {
        let keys = &self.check.replay.state.keys;
        let is_marked = |domain: &String| value::<Enrolment>(keys, &keys::domain(domain)).1.state == Wanted::GivenUp;
        let is_awaited = self
            .check
            .replay
            .locks
            .iter()
            .flat_map(|(_, granted, _)| granted)
            .any(|holder| holder.offered.is_some_and(|offer| offer.to.0 == id));
        if self.healing || is_awaited || !self.locked_by(id).iter().all(is_marked) {
            return;
        }
        self.counts.increment("forced leaves");
        self.host(id).kept.has_left = true;
        self.ask_cluster(id, Next::Nothing, Request::Leave { remove: false, force: true });
        let after = self.extra_random.between(2 * SECOND, 6 * SECOND);
        self.after(after, Happening::PowerCut { host: id });
    }

    /// Ends the faults. After that, every domain must run on one host, with all its copies.
    pub(crate) fn keepers_come_to_rest(&mut self) {
        self.maintained = None;
        self.end_faults();
        self.await_all(PATIENCE, "every domain runs, with all its copies", Self::at_rest);
        if self.random.one_in(4) {
            self.ids().for_each(|host| self.mend(host));
            self.maintain_once();
        }
    }

    /// After failed starts, a host may be barred from starting domains. Migrates a domain to the host, which shows that
    /// the host works again.
    fn mend(&mut self, host: u64) {
        let key = keys::host(&name(host));
        let is_mended = |world: &Self| value::<Report>(&world.check.replay.state.keys, &key).1.no_starts.is_empty();
        let elsewhere = |domain| self.runs_on(domain).into_iter().find(|on| *on != host).map(|on| (domain, on));
        if let Some((domain, from)) = DOMAINS.into_iter().find_map(elsewhere).filter(|_| !is_mended(self)) {
            self.move_domain(from, domain.to_owned(), host);
            self.await_all(PATIENCE, "a host starts domains again", |world| {
                world.at_rest()?;
                if is_mended(world) { Ok(()) } else { Err(format!("n{host} does not")) }
            });
        }
    }

    /// Puts a host into maintenance. Its domains must move away, and come back after it.
    fn maintain_once(&mut self) {
        let Some(host) = self.runs_on(DOMAINS[0]).first().copied() else { return };
        let had: Vec<_> = self.host(host).kept.guests.keys().cloned().collect();
        self.maintained = Some((host, self.time));
        self.await_all(120 * SECOND, "a host in maintenance is empty", |world| {
            let left: Vec<_> = world.hosts[at(host)].kept.guests.keys().collect();
            if left.is_empty() { Ok(()) } else { Err(format!("n{host} has {left:?}")) }
        });
        self.counts.increment("hosts emptied");
        self.maintained = None;
        self.await_all(PATIENCE, "a host gets back its domains after a maintenance", |world| {
            world.at_rest()?;
            let away = had.iter().find(|domain| !world.hosts[at(host)].kept.guests.contains_key(*domain));
            away.map_or(Ok(()), |domain| Err(format!("{domain} is not on n{host}")))
        });
    }

    /// Runs the simulation until `is_so` has been true for the time [`CALM`]. Administrators do their work in the
    /// meantime.
    fn await_all(&mut self, patience: u64, what: &str, is_so: impl Fn(&Self) -> Result<(), String>) {
        let until = self.time + patience;
        let mut since = None;
        while self.check.violation.is_none() {
            let next = self.time + SECOND;
            self.run_until(next);
            let id = self.random.between(1, self.hosts.len() as u64);
            self.write_maintenance(id);
            match is_so(self) {
                Ok(()) if self.time >= *since.get_or_insert(self.time) + CALM => return,
                Ok(()) => continue,
                Err(why) if self.time >= until => {
                    let what = || format!("not within {} s: {what}: {why}", patience / SECOND);
                    return self.check.record(must("d6_all_comes_to_rest", false, what));
                }
                Err(_) => since = None,
            }
            if self.random.one_in(2) {
                self.operator_acts(id);
            }
            self.enrol(id);
        }
    }

    fn at_rest(&self) -> Result<(), String> {
        // Its host may yet be fenced for it.
        if self.time < self.stalls_end {
            return Err("a disk still stalls".into());
        }
        let keys = &self.check.replay.state.keys;
        let is_listed = |host: &u64| !value::<Maintenance>(keys, &keys::maintenance(&name(*host))).1.moves.is_empty();
        // No domain returns to a host where starts have failed, until an administrator has shown that the host works.
        let starts = |host: &u64| value::<Report>(keys, &keys::host(&name(*host))).1.no_starts.is_empty();
        if let Some(host) = self.ids().filter(is_listed).find(starts) {
            return Err(format!("domains have yet to go back to n{host}"));
        }
        for domain in DOMAINS {
            let on = self.runs_on(domain);
            let [host] = on[..] else { return Err(format!("{domain} runs on {on:?}")) };
            let guest = &self.hosts[at(host)].kept.guests[domain];
            if domain == raid::DOMAIN && !guest.stands_still() {
                self.legs_are_at_rest(&self.hosts[at(host)].kept.raid)?;
                continue;
            }
            let (_, record) = value::<Option<Record>>(keys, &keys::copies(domain));
            let record = record.ok_or_else(|| format!("{domain} has no record"))?;
            let last = self.check.domains.acknowledged(domain);
            if self.volumes.values().any(|volume| volume.domain == domain && volume.has < last) {
                return Err(format!("a copy of {domain} ends before record {last}"));
            }
            if guest.stands_still() || record.copies.len() != 2 || !record.copies.iter().all(|copy| copy.is_in_sync()) {
                return Err(format!("{domain} on n{host}: {guest:?}, {record:?}"));
            }
        }
        Ok(())
    }
}
