//! Finds the copies that should move to other hosts, so that the hosts' disks are about equally full.

use std::collections::BTreeMap;

use nines_proto::records::copies::Copy;
use nines_proto::records::groups::{Space, group_of};

use crate::situation::Situation;

/// A move must leave its destination less full than its source was, by this fraction. Less is not worth the copying.
const MIN_GAIN: f64 = 0.02;

/// A move of one copy to the disks of another host.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Transfer {
    pub domain: String,
    /// As VG/LV: the half of a guest's mirror, or the mirrored volume that the leg belongs to.
    pub volume: String,
    pub from: String,
    pub to: String,
    /// The size of the copy, in bytes.
    pub size: u64,
}

/// How full the disks are if `change` more bytes are in use, from 0 to 1.
fn fullness(space: Space, change: f64) -> f64 {
    (space.size.saturating_sub(space.free) as f64 + change) / space.size.max(1) as f64
}

impl Situation {
    /// Lists the moves in an order in which each has enough space, and changes the situation as if they were made. Only
    /// copies of mirrors that are in sync are moved.
    pub fn spread(&mut self) -> Vec<Transfer> {
        let mut transfers = Vec::new();
        for group in self.groups.keys().cloned().collect::<Vec<_>>() {
            // Each move evens out the hosts, so the loop ends. The limit only guards against absurd numbers in keys.
            for _ in 0..2 * self.copies.values().map(Vec::len).sum::<usize>() {
                let Some((transfer, id)) = self.next_transfer(&group) else { break };
                self.apply_transfer(&group, &transfer, &id);
                transfers.push(transfer);
            }
        }
        transfers
    }

    /// Changes the situation as if the copy with this id had moved.
    fn apply_transfer(&mut self, group: &str, transfer: &Transfer, id: &str) {
        let copies = self.copies.get_mut(&transfer.domain).into_iter().flatten();
        for copy in copies.filter(|copy| copy.id == id) {
            copy.home.clone_from(&transfer.to);
        }
        for (host, space) in self.groups.get_mut(group).into_iter().flat_map(|group| &mut group.hosts) {
            if *host == transfer.from {
                space.free = space.free.saturating_add(transfer.size);
            } else if *host == transfer.to {
                space.free = space.free.saturating_sub(transfer.size);
            }
        }
    }

    /// The best move away from the fullest host for which a move helps, and the id of the copy to move.
    fn next_transfer(&self, group: &str) -> Option<(Transfer, String)> {
        let works = |host: &str| self.is_member(host) && !self.is_in_maintenance(host);
        let mut hosts: Vec<_> = self.groups.get(group)?.hosts.iter().filter(|(host, _)| works(host)).collect();
        hosts.sort_by(|(_, a), (_, b)| fullness(**a, 0.0).total_cmp(&fullness(**b, 0.0)));

        let mut movable: BTreeMap<&str, Vec<(&String, &Copy)>> = BTreeMap::new();
        for (domain, copies) in self.copies.iter().filter(|(domain, _)| self.domains.contains_key(*domain)) {
            let is_sound = copies.iter().all(|copy| copy.is_in_sync() && works(&copy.home));
            for copy in copies.iter().filter(|copy| is_sound && copy.size > 0 && group_of(&copy.id) == group) {
                movable.entry(&copy.home).or_default().push((domain, copy));
            }
        }

        // The fullest source comes first, and for each source the emptiest destination.
        let mut pairs =
            hosts.iter().enumerate().rev().flat_map(|(at, from)| hosts[..at].iter().map(move |to| (from, to)));
        pairs.find_map(|((from, source), (to, destination))| {
            let before = fullness(**source, 0.0);
            if before <= fullness(**destination, 0.0) + 2.0 * MIN_GAIN {
                return None;
            }
            let after =
                |copy: &Copy| fullness(**source, -(copy.size as f64)).max(fullness(**destination, copy.size as f64));
            let fits = |(domain, copy): &&(&String, &Copy)| {
                let is_there = |other: &Copy| other.array == copy.array && other.home == **to;
                // Allow 25 % extra, because a leg takes more space than its size. Otherwise a move could just make the
                // destination the fuller host, and the next run would move the copy back.
                let once = fullness(**destination, copy.size as f64);
                let more = fullness(**destination, copy.size as f64 * 1.25);
                let is_better = more.max(once + MIN_GAIN) < before;
                is_better && copy.size < destination.free && !self.copies[*domain].iter().any(is_there)
            };
            let candidates = movable.get(from.as_str())?.iter().filter(fits);
            let (domain, copy) = candidates.min_by(|(_, a), (_, b)| after(a).total_cmp(&after(b)))?;
            let volume = self.volume_of(domain, copy).to_owned();
            let from = (*from).clone();
            let to = (*to).clone();
            Some((Transfer { domain: (*domain).clone(), volume, from, to, size: copy.size }, copy.id.clone()))
        })
    }
}
