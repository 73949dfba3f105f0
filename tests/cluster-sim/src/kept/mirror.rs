//! The copies of a domain's data, the gates in front of them, and what md, the guest's mirror, does with them.

use std::collections::BTreeMap;

use md_format::Superblock;

use super::{DOMAINS, What};
use crate::clock::SECOND;
use crate::world::World;

/// If a disk does not answer for this time, the host's aoe driver reports it as failed.
const DEAD: u64 = 8 * SECOND;

/// A volume with a copy of a domain's data.
#[derive(Debug, Clone)]
pub struct Volume {
    pub domain: &'static str,
    /// The host that has this volume on its own disks.
    pub home: u64,
    /// The number of the guest's last write that has reached this volume.
    pub has: u64,
    pub superblock: Superblock,
}

/// The gate in front of a volume on a host, and the guest's disk that uses it.
#[derive(Debug, Clone)]
pub struct Gate {
    pub failed: bool,
    pub holds: bool,
    /// When the disk stopped answering.
    silent: Option<u64>,
    /// The guest's mirror contains this disk.
    pub used: bool,
}

impl Gate {
    pub fn new() -> Self {
        Self { failed: false, holds: true, silent: None, used: true }
    }

    /// The gate of a disk that the guest has, but has not added to its mirror yet.
    pub fn unused() -> Self {
        Self { used: false, ..Self::new() }
    }

    /// Takes the disk away from the guest. The guest's mirror notices that at the next write.
    pub fn detach(&mut self) {
        self.failed = true;
        self.holds = false;
    }

    /// The disk works again, so requests get through.
    pub fn open(&mut self) {
        self.failed = false;
        self.silent = None;
    }
}

/// The result of a write to one disk.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Written {
    Done,
    /// The gate queues the request, or the disk has not answered yet.
    Waits,
    /// The guest gets an error.
    Error,
}

/// Makes two volumes for each domain, on different hosts.
pub fn volumes(nodes: u64) -> BTreeMap<String, Volume> {
    let mut volumes = BTreeMap::new();
    for (array, domain) in DOMAINS.into_iter().enumerate() {
        for number in 0..2u32 {
            let home = (array as u64 + u64::from(number)) % nodes + 1;
            let superblock = Superblock {
                array: array as u128,
                level: 1,
                members: 2,
                number,
                events: 1,
                is_resyncing: false,
                has_bad_blocks: false,
                is_clean: true,
                roles: vec![0, 1],
                ..Superblock::default()
            };
            volumes.insert(format!("{domain}-{number}"), Volume { domain, home, has: 0, superblock });
        }
    }
    volumes
}

impl World {
    pub(super) fn volumes_of(&self, domain: &str) -> Vec<String> {
        self.volumes.iter().filter(|(_, volume)| volume.domain == domain).map(|(id, _)| id.clone()).collect()
    }

    /// Whether requests from host `id` reach the volume, and the answers come back.
    pub(super) fn reaches(&self, id: u64, volume: &str) -> bool {
        self.reaches_disk(id, self.volumes[volume].home)
    }

    /// The copies that the guest's mirror contains.
    pub(super) fn used_copies(&mut self, id: u64, domain: &str) -> Vec<String> {
        let volumes = self.volumes_of(domain);
        let gates = &self.host(id).kept.gates;
        volumes.into_iter().filter(|volume| gates.get(volume).is_some_and(|gate| gate.used)).collect()
    }

    /// Sends the record with this number through the gate of a volume.
    pub(super) fn write_to(&mut self, id: u64, volume: &str, record: u64) -> Written {
        let written = self.pass_gate(id, volume);
        if let Some(volume) =
            self.volumes.get_mut(volume).filter(|it| written == Written::Done && !it.superblock.is_resyncing)
        {
            volume.has = record;
        }
        written
    }

    /// What happens to a request at the gate of a volume.
    pub(super) fn pass_gate(&mut self, id: u64, volume: &str) -> Written {
        let time = self.time;
        let reaches = self.reaches(id, volume);
        let Some(gate) = self.host(id).kept.gates.get_mut(volume) else { return Written::Error };
        if !gate.failed && !reaches {
            gate.failed = time >= *gate.silent.get_or_insert(time) + DEAD;
        }
        match (gate.failed, gate.holds) {
            (true, true) => Written::Waits,
            (true, false) => Written::Error,
            (false, _) if !reaches => Written::Waits,
            (false, _) => {
                gate.silent = None;
                Written::Done
            }
        }
    }

    /// The guest's mirror records its list of members in the superblock of each member.
    pub(super) fn note_members(&mut self, used: &[String]) {
        let numbers: Vec<u32> = used.iter().map(|id| self.volumes[id].superblock.number).collect();
        let events = used.iter().map(|id| self.volumes[id].superblock.events).max().unwrap_or_default() + 1;
        for id in used {
            let Some(volume) = self.volumes.get_mut(id) else { continue };
            let role =
                |number: u32| if numbers.contains(&number) { u16::try_from(number).unwrap_or(0) } else { 0xfffe };
            volume.superblock.roles = (0..2).map(role).collect();
            volume.superblock.events = events;
            volume.superblock.is_clean = false;
        }
    }

    /// Ends the resync of this volume. If the guest cannot reach all its copies now, the resync takes longer.
    pub(super) fn copy_is_resynced(&mut self, id: u64, volume: &str, number: u64) {
        let domain = self.volumes[volume].domain;
        let guest = self.host(id).kept.guests.get(domain).filter(|guest| guest.number == number);
        let Some((last, still)) = guest.map(|guest| (guest.last, guest.stands_still())) else { return };
        let used = self.used_copies(id, domain);
        if !used.iter().any(|used| used == volume) {
            return;
        }
        let is_open =
            |world: &mut Self, used: &String| !world.host(id).kept.gates[used].failed && world.reaches(id, used);
        if still || !used.iter().all(|used| is_open(self, used)) {
            return self.kept_after(id, SECOND, What::Resynced { volume: volume.to_owned(), number });
        }
        if let Some(volume) = self.volumes.get_mut(volume) {
            volume.superblock.is_resyncing = false;
            volume.has = last;
        }
        self.counts.increment("copies filled");
        self.note_members(&used);
    }
}
