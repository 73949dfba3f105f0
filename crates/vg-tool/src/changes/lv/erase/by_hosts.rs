//! Fills a whole volume with zeros. So that the zeros need not cross the network, each disk is erased by the host that
//! it is installed in: this command sends "orders" to the vg-keeper there (see [`forward`]). All hosts work at the same
//! time. If a host does not answer, this command erases that disk itself.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::Relaxed};
use std::thread;
use std::time::{Duration, Instant};

use lvm2_format::{Lv, Vg};
use nines_proto::records::{Order, keys};

use super::piece::{erase_step, places};
use crate::args::progress::Progress;
use crate::args::stop::{OK, Result, Stop};
use crate::changes::forward;
use crate::changes::session::Session;
use crate::cluster::homes::nodes_by_owner;

/// How often another host is asked for one step.
const TRIES: u32 = 5;
/// Up to this many bytes, the zeros cross the network sooner than the disk's host could take an order.
const MAX_BYTES_ERASED_LOCALLY: u64 = 32 << 20;
const PROGRESS_INTERVAL: Duration = Duration::from_millis(200);

/// Ranges of bytes of the volume.
type Ranges = Vec<Range<u64>>;

/// What the threads of one erasure share.
struct Erasure {
    /// The volume, as VG/LV.
    name: String,
    id: String,
    deadline: Option<Instant>,
    /// The bytes that are erased so far.
    done: AtomicU64,
    has_failed: AtomicBool,
}

/// Erases `lv`, which the caller holds. `hosts` has the host of each disk. No step begins after the `deadline`. Returns
/// whether all is erased.
pub fn erase(session: &Session, vg: &Vg, lv: &Lv, hosts: &[String], deadline: Option<Instant>) -> Result<bool> {
    let places = places(vg, lv);
    let total = places.last().map_or(0, |place| place.bytes.end);
    let nodes = if vg.is_clustered() && total > MAX_BYTES_ERASED_LOCALLY { nodes_by_owner() } else { BTreeMap::new() };
    let mut own = Ranges::new();
    let mut remote: BTreeMap<&String, Ranges> = BTreeMap::new();
    // Each place costs an order of its own, even the small one with a leg's superblock.
    let mut allowance = MAX_BYTES_ERASED_LOCALLY;
    for place in places {
        let length = place.bytes.end - place.bytes.start;
        match nodes.get(&hosts[place.pv]) {
            Some(node) if length > allowance => remote.entry(node).or_default().push(place.bytes),
            Some(_) => {
                allowance -= length;
                own.push(place.bytes);
            }
            None => own.push(place.bytes),
        }
    }

    let erasure = &Erasure {
        name: format!("{}/{}", vg.name, lv.name),
        id: vg.id_of(lv),
        deadline,
        done: AtomicU64::new(0),
        has_failed: AtomicBool::new(false),
    };
    let progress = Progress::new(session.say, "erasing", total);
    let erase_here = |mut ranges: Ranges| {
        erasure.advance(&mut ranges, |left| {
            progress.show(erasure.done.load(Relaxed));
            erase_step(session, &vg.name, &lv.name, left)
        })
    };
    thread::scope(|scope| {
        let threads: Vec<_> =
            remote.into_iter().map(|(node, ranges)| (node, scope.spawn(move || erasure.order(node, ranges)))).collect();
        let finish = || -> Result<()> {
            erase_here(own)?;
            for (node, thread) in threads {
                while progress.is_shown() && !thread.is_finished() {
                    progress.show(erasure.done.load(Relaxed));
                    thread::sleep(PROGRESS_INTERVAL);
                }
                let left = thread.join().map_err(|_| Stop::failed("A thread that erases the volume has crashed."))?;
                if let Some(left) = left {
                    session
                        .say
                        .warning(format_args!("{node} does not erase its disk, so the zeros cross the network."));
                    erase_here(left)?;
                }
            }
            Ok(())
        };
        finish().inspect_err(|_| erasure.has_failed.store(true, Relaxed))
    })?;
    Ok(erasure.done.load(Relaxed) == total)
}

fn remove_first_bytes(ranges: &mut Ranges, mut count: u64) {
    for range in ranges.iter_mut() {
        let removed = count.min(range.end - range.start);
        range.start += removed;
        count -= removed;
    }
    ranges.retain(|range| !range.is_empty());
}

impl Erasure {
    /// Empties the `ranges`, as far as the deadline allows. `step` erases the first bytes of what is left, and returns
    /// how many.
    fn advance<E>(
        &self,
        ranges: &mut Ranges,
        step: impl Fn(&[Range<u64>]) -> std::result::Result<u64, E>,
    ) -> std::result::Result<(), E> {
        while !ranges.is_empty() && self.deadline.is_none_or(|deadline| Instant::now() < deadline) {
            let erased = step(ranges)?;
            self.done.fetch_add(erased, Relaxed);
            remove_first_bytes(ranges, erased);
        }
        Ok(())
    }

    /// Has another host erase the `ranges`. If it fails, returns what is left of them.
    fn order(&self, node: &str, mut ranges: Ranges) -> Option<Ranges> {
        let key = keys::orders(node) + &self.id;
        let first = ranges[0].start;
        let outcome = self.advance(&mut ranges, |left| {
            let Range { start: from, end } = left[0];
            // A host that has answered before may only be busy, or be starting its vg-keeper again.
            let tries = if from == first { 1 } else { TRIES };
            for _ in 0..tries {
                if self.has_failed.load(Relaxed) {
                    break;
                }
                if let Some(next) = self.order_step(&key, from) {
                    return Ok(next.min(end) - from);
                }
            }
            Err(())
        });
        if outcome.is_err() { Some(ranges) } else { None }
    }

    /// Has another host run [`super::erase_from`], through the cluster key `key`. Returns the next byte to erase, or `None` if
    /// the host has failed or made no progress.
    fn order_step(&self, key: &str, from: u64) -> Option<u64> {
        let args = ["lvchange", "--erase-from", &from.to_string(), "--", &self.name].map(str::to_owned).into();
        let Ok(Ok(answer)) = forward::ask(key, &Order { args, ..Order::default() }) else { return None };
        let next: u64 = answer.stdout.trim().parse().ok()?;
        if answer.status == OK && next > from { Some(next) } else { None }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_step_may_end_within_a_later_range() {
        let mut ranges = vec![0..4, 10..20, 30..40];
        remove_first_bytes(&mut ranges, 7);
        assert_eq!(ranges, [13..20, 30..40]);
        remove_first_bytes(&mut ranges, 17);
        assert!(ranges.is_empty());
    }
}
