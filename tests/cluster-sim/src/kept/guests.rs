//! Guests. Each guest writes numbered records, one after the other, to all its disks.

use super::mirror::Written;
use super::{What, raid};
use crate::check::Domains;
use crate::clock::{MS, SECOND};
use crate::host::Host;
use crate::world::World;

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Guest {
    /// A guest gets a new number each time it boots or arrives at a host.
    pub number: u64,
    /// The number of the last write that was acknowledged to the guest.
    pub last: u64,
    /// vg-keeper has paused the guest.
    pub paused: bool,
    /// The guest is being migrated, and may already run on the destination.
    pub suspended: bool,
}

impl Guest {
    pub fn stands_still(&self) -> bool {
        self.paused || self.suspended
    }
}

impl World {
    /// Checks that the domain runs on no other host. A guest that is suspended for a migration does not count. It is
    /// checked again if it goes on.
    pub(super) fn check_alone(&mut self, id: u64, domain: &str) {
        let runs = |host: &Host| host.kept.guests.get(domain).is_some_and(|guest| !guest.suspended);
        let elsewhere = self.hosts.iter().filter(|host| host.id != id && runs(host)).map(|host| host.id);
        let elsewhere: Vec<u64> = elsewhere.collect();
        self.check.record(Domains::d1_runs_once(domain, id, &elsewhere));
    }

    /// Starts the guest of a domain on this host, with these copies.
    pub(super) fn guest_starts(&mut self, id: u64, domain: &str, copies: &[String]) {
        self.check_alone(id, domain);
        let (resyncing, whole): (Vec<_>, Vec<_>) =
            copies.iter().partition(|id| self.volumes[*id].superblock.is_resyncing);
        let have: Vec<u64> = whole.iter().map(|id| self.volumes[*id].has).collect();
        if domain != raid::DOMAIN {
            let verdict = self.check.domains.d2_starts_with_everything(domain, &have);
            self.check.record(verdict);
        }
        let last = self.check.domains.acknowledged(domain);
        let number = self.number();
        self.trace.note(self.time, || format!("n{id} runs {domain} with {copies:?} from record {last}"));
        self.counts.increment("domains started");
        let guest = Guest { number, last, paused: false, suspended: false };
        let kept = &mut self.host(id).kept;
        kept.guests.insert(domain.to_owned(), guest);
        kept.ended.remove(domain);
        // A migrated guest may not have finished the resync of these volumes. It continues the resync here.
        for volume in resyncing {
            self.kept_after(id, 2 * SECOND, What::Resynced { volume: volume.clone(), number });
        }
        self.note_members(copies);
        self.unpark(id);
        let after = self.extra_random.between(500 * MS, 3 * SECOND);
        self.kept_after(id, after, What::Write { domain: domain.to_owned(), number });
    }

    /// The guest writes its next numbered record. The write is acknowledged when each disk either has the record, or is
    /// marked as failed in the superblock of another disk.
    pub(super) fn guest_writes(&mut self, id: u64, domain: &str, number: u64) {
        let guest = self.host(id).kept.guests.get(domain).filter(|guest| guest.number == number).cloned();
        let Some(guest) = guest else { return };
        let after = self.extra_random.between(100 * MS, 400 * MS);
        self.kept_after(id, after, What::Write { domain: domain.to_owned(), number });
        if guest.stands_still() {
            return;
        }
        if domain == raid::DOMAIN {
            return self.guest_uses_legs(id, number);
        }
        let record = guest.last + 1;
        let used = self.used_copies(id, domain);
        let written: Vec<_> = used.iter().map(|volume| self.write_to(id, volume, record)).collect();
        let copies = |wanted| used.iter().zip(&written).filter(move |(_, is)| **is == wanted).map(|(id, _)| id.clone());
        let done: Vec<_> = copies(Written::Done).collect();
        let failed: Vec<_> = copies(Written::Error).collect();
        if !failed.is_empty() {
            // Before the guest's mirror acknowledges the write, it records the failed copy on the remaining copies. So
            // at least one in-sync copy must have taken the write.
            let is_whole = |volume: &&String| !self.volumes[*volume].superblock.is_resyncing;
            let whole = done.iter().filter(is_whole).count();
            let silent = copies(Written::Waits).filter(|volume| is_whole(&volume)).count();
            let verdict = Domains::d3_never_loses_the_last(domain, whole + silent);
            self.check.record(verdict);
            if whole == 0 {
                return;
            }
            self.trace.note(self.time, || format!("n{id}: {domain} drops {failed:?}"));
            self.counts.add("copies dropped", failed.len() as u64);
            for volume in &failed {
                if let Some(gate) = self.host(id).kept.gates.get_mut(volume) {
                    gate.used = false;
                }
            }
            let rest: Vec<_> = used.iter().filter(|volume| !failed.contains(volume)).cloned().collect();
            self.note_members(&rest);
        }
        if written.contains(&Written::Waits) {
            return;
        }
        if let Some(guest) = self.host(id).kept.guests.get_mut(domain) {
            guest.last = record;
        }
        let volumes = &self.volumes;
        let verdict = self.check.domains.d3_recorded_copies_have_everything(
            domain,
            record,
            &self.check.replay.state.keys,
            |id| volumes.get(id).map_or(0, |volume| volume.has),
        );
        self.check.record(verdict);
    }
}
