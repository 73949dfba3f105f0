//! `xen-domctl heal`: attaches stale copies to a running domain again, so that the guest resyncs them.

use nines_proto::ctl::{Outcome, Request, Value};
use nines_proto::records::copies::{Entry, Record};
use nines_proto::records::keys;
use nines_proto::records::vacated;

use super::mirror::Gate;
use super::{Next, What};
use crate::clock::{MS, SECOND};
use crate::world::World;

/// The pause before `heal` reads the superblock of the guest's newest copy again.
const LOOK: u64 = 250 * MS;

impl World {
    pub(super) fn heal_copies(&mut self, id: u64, domain: &str) {
        let runs = self.host(id).kept.guests.get(domain).is_some_and(|guest| !guest.stands_still());
        if !runs || self.own_lock(id, domain).is_none() {
            self.host(id).kept.vg_keeper.healed(Some("it does not run"));
        } else if self.guard(id, domain) {
            let request = Request::Get { key: keys::copies(domain), stale: false };
            self.ask_cluster(id, Next::Heal(domain.to_owned()), request);
        } else {
            self.host(id).kept.vg_keeper.healed(Some("another command is at work"));
        }
    }

    pub(super) fn heal_goes_on(&mut self, id: u64, domain: &str, outcome: Option<Outcome>) {
        let entry = match outcome {
            Some(Outcome::Ok(Value::Key { entry: Some(entry), .. })) => Entry::read(&entry).ok(),
            _ => None,
        };
        let result = match entry {
            Some(entry) => self.attach_copies(id, domain, &entry.record),
            None => Err("its record cannot be read"),
        };
        let kept = &mut self.host(id).kept;
        kept.guards.remove(domain);
        match result {
            Ok(true) => _ = kept.vg_keeper.healed(None),
            Ok(false) => self.kept_after(id, LOOK, What::Heal { domain: domain.to_owned() }),
            Err(ailment) => _ = kept.vg_keeper.healed(Some(ailment)),
        }
    }

    /// Attaches the copies that the guest no longer uses. Returns false if a copy has to wait, because the guest has
    /// not yet recorded it as failed.
    fn attach_copies(&mut self, id: u64, domain: &str, record: &Record) -> Result<bool, &'static str> {
        let guest = self.host(id).kept.guests.get(domain).filter(|guest| !guest.suspended);
        let number = guest.ok_or("it does not run any more")?.number;
        let (status, entries, locks) = self.situation(id).ok_or("cluster-join does not answer")?;
        let vacated = vacated(&status, &entries, &locks);
        for copy in record.copies.iter().filter(|copy| !copy.is_in_sync() && !vacated.contains(&copy.home)) {
            let gates = &self.host(id).kept.gates;
            let works = |id: &str| gates.get(id).is_some_and(|gate| !gate.failed && gate.holds);
            let newest = record.partners(copy).find(|partner| works(&partner.id));
            let has = works(&copy.id);
            let newest = newest.filter(|newest| self.reaches(id, &newest.id)).ok_or("has no working copy")?;
            let newest = self.volumes[&newest.id].superblock.clone();
            if !self.reaches(id, &copy.id) {
                return Err("its disk is away");
            }
            let own = &self.volumes[&copy.id].superblock;
            if has && newest.counts(own) {
                continue;
            }
            if !own.counts(&newest) {
                return Err("has run alone");
            }
            if newest.counts(own) {
                if let Some(gate) = self.host(id).kept.gates.get_mut(&copy.id) {
                    gate.detach();
                }
                return Ok(false);
            }
            let kept = &mut self.host(id).kept;
            kept.gates.insert(copy.id.clone(), Gate::unused());
            // The real vg-keeper also reads all superblocks again when there is a new gate.
            kept.superblocks.clear();
            let after = self.extra_random.between(100 * MS, 2 * SECOND);
            self.kept_after(id, after, What::Added { volume: copy.id.clone(), number });
        }
        Ok(true)
    }

    /// The guest adds the attached copy to its mirror, and begins the resync.
    pub(super) fn copy_is_added(&mut self, id: u64, volume: &str, number: u64) {
        let domain = self.volumes[volume].domain;
        let kept = &mut self.host(id).kept;
        let Some(guest) = kept.guests.get(domain).filter(|guest| guest.number == number) else { return };
        // The event of the new disk waits in the guest until that goes on.
        if guest.stands_still() {
            return self.kept_after(id, SECOND, What::Added { volume: volume.to_owned(), number });
        }
        let Some(gate) = kept.gates.get_mut(volume).filter(|gate| !gate.failed) else { return };
        gate.used = true;
        self.trace.note(self.time, || format!("n{id}: {domain} fills {volume}"));
        if let Some(volume) = self.volumes.get_mut(volume) {
            volume.superblock.is_resyncing = true;
        }
        let used = self.used_copies(id, domain);
        self.note_members(&used);
        let after = self.extra_random.between(SECOND, 5 * SECOND);
        self.kept_after(id, after, What::Resynced { volume: volume.to_owned(), number });
    }
}
