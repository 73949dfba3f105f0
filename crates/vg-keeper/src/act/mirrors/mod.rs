//! Carries out the steps that [`decide`] chooses for the volumes that this host mirrors (see `replica::host_raid`): it
//! records the state of their legs in the cluster, fails the gates of lost legs, and has vg-tool load new tables.
//!
//! Only [`RESYNCS`] long resyncs may run on a host at a time. The permission to run one is called a turn.

mod alone;
mod refresh;

use std::collections::{BTreeMap, BTreeSet};
use std::mem::discriminant;
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use nines_cli::{log, now};
use nines_proto::records::mirrors::Stored;
use nines_sys::dm::Control;
use replica::host_raid::{Health, RESYNCS, Top};

use crate::act::bad_sectors::Sectors;
use crate::cluster::Cluster;
use crate::decide::cluster_view::{Known, View};
use crate::decide::legs::{LegFacts, Step, decide};
use crate::decide::rounds::{Gates, Rounds};
use crate::decide::slow_copies::Load;
use crate::watch::mirror_tables::{Device, Volumes};
use refresh::Healing;
pub use refresh::Refreshes;

/// How long a leg must look in sync before that is recorded.
const CONFIRM_DELAY: Duration = Duration::from_millis(900);
/// How long a volume may be suspended before vg-keeper assumes that vg-tool was killed.
const SUSPENSION_TIMEOUT: Duration = Duration::from_secs(3);
/// How long writes may wait for vg-tool after a leg or log was failed. Then vg-keeper reloads the table itself.
const RELOAD_TIMEOUT: Duration = Duration::from_secs(10);
/// No batch of short resyncs begins while this many run, because each queues its requests in front of the guests'.
const ALL_RESYNCS: usize = 2 * RESYNCS;

/// A step that is due for a volume.
#[derive(Debug, Clone)]
struct Due {
    step: Step,
    /// The revision of the volume's record.
    revision: u64,
    /// Since when a step of this kind has been due for that revision.
    since: Instant,
}

impl Due {
    /// `former` is what was due in the last round. Its start time is kept if the step and the revision are still the
    /// same.
    fn after(former: Option<&Self>, step: Step, revision: u64) -> Self {
        let same = former.filter(|it| it.revision == revision && discriminant(&it.step) == discriminant(&step));
        Self { step, revision, since: same.map_or_else(Instant::now, |it| it.since) }
    }

    /// Whether a table that was read at `read_at` still asks for the step after [`CONFIRM_DELAY`]. The present time
    /// does not count, because other volumes' records may have taken seconds since.
    fn is_steady(&self, read_at: Instant) -> bool {
        read_at >= self.since + CONFIRM_DELAY
    }
}

/// What [`Mirrors::keep`] works with.
pub struct Handles<'a> {
    pub control: &'a Control,
    pub cluster: &'a mut Cluster,
    pub refreshes: &'a mut Refreshes,
    pub sectors: &'a Sectors,
}

/// What is remembered about the mirrored volumes from one round to the next.
#[derive(Debug, Default)]
pub struct Mirrors {
    /// The steps of the last round, by the id of the volume.
    due: BTreeMap<String, Due>,
    /// The threads of [`alone::go_on`], by the id of the volume.
    swaps: BTreeMap<String, JoinHandle<()>>,
    /// No turn for a long resync was free in the last round.
    is_full: bool,
}

/// Blocks the I/O of each volume from which the kernel has dropped a leg, until the loss is recorded.
pub fn hold(control: &Control, keeper: &mut Rounds, gates: &Gates, devices: &[Device]) {
    for id in keeper.hold(devices.iter().map(|device| (device.id.as_str(), &device.table)), gates) {
        let path = devices.iter().find(|device| device.table.parts.contains_key(&id)).map_or(&id, |it| &it.path);
        match gates[&id].gate.close(control) {
            Ok(()) => log(format_args!("{path}: a copy has failed; I/O waits until the loss of a leg is recorded")),
            Err(error) => log(format_args!("cannot hold the I/O of leg {id} until its loss is recorded: {error}")),
        }
    }
}

/// The minor numbers of the gates in those tables that still use a leg with a gap: a range that its resync has skipped,
/// see [`replica::kernel_log::Gap`].
pub fn tables_with_gaps(devices: &[Device], known: &Known, gates: &Gates) -> BTreeSet<u32> {
    let has_gap = |device: &&Device| {
        let mut mirrors = known.mirrors.iter().filter(|stored| stored.id == device.id).map(|stored| &stored.mirror);
        // A record without legs is unknown until it is read again.
        mirrors.any(|mirror| {
            let facts = LegFacts { mirror, gates, table: &device.table, known, now: now() };
            mirror.legs.is_empty() || mirror.legs.iter().any(|leg| facts.has_gap(leg))
        })
    };
    devices.iter().filter(|device| device.table.has_gap).filter(has_gap).flat_map(|it| &it.minors).copied().collect()
}

fn running_resyncs(devices: &[Device]) -> usize {
    devices.iter().filter(|device| device.table.is_resyncing() && !device.table.has_stopped()).count()
}

/// How many more long resyncs this host may begin. vg-tool keeps to that too, and only it knows whether a resync by the
/// bitmap is long.
fn free_turns(devices: &[Device]) -> usize {
    RESYNCS.saturating_sub(running_resyncs(devices))
}

/// A step for a volume that has a part on this host.
struct Task<'a> {
    /// The volume's index in [`Known::mirrors`].
    index: usize,
    device: &'a Device,
    step: Step,
    /// The step is known to begin a long resync.
    is_long: bool,
}

/// Decides the next step of each mirrored volume, and leaves out the steps that have to wait.
fn tasks<'a>(devices: &'a [Device], view: &View, gates: &Gates, refreshes: &Refreshes) -> Vec<Task<'a>> {
    let known = &view.known;
    let indexes: BTreeMap<_, _> = known.mirrors.iter().enumerate().map(|(index, stored)| (&stored.id, index)).collect();
    let running = running_resyncs(devices);

    let mut tasks = Vec::new();
    for device in devices {
        let Some(&index) = indexes.get(&device.id) else { continue };
        let mirror = &known.mirrors[index].mirror;
        if !mirror.parts().any(|id| gates.contains_key(id)) {
            continue;
        }
        let facts = LegFacts { mirror, gates, table: &device.table, known, now: now() };
        let is_long = facts.needs_full_resync() || refreshes.waits_for_turn(&device.path);
        let most_resyncs = if is_long { RESYNCS } else { ALL_RESYNCS };
        match decide(&facts, view.quorate) {
            None => {}
            // The guest runs, and the new table only frees devices. That waits for a failover, which needs the same lock.
            Some(Step::Reload) if facts.goes_on_degraded() => {
                let is_put_off = known.awaits_starts && facts.has_just_lost_host();
                if !is_put_off {
                    tasks.push(Task { index, device, step: Step::Heal, is_long: false });
                }
            }
            Some(Step::Heal) if running >= most_resyncs => {}
            Some(step) => tasks.push(Task { index, device, step, is_long }),
        }
    }
    tasks
}

/// Whether a request of the volume waits in the gate of a leg.
fn has_waiting_request(device: &Device, gates: &Gates) -> bool {
    let is_closed = |id: &String| gates.get(id).is_some_and(|seen| seen.gate.is_waiting());
    device.table.parts.keys().any(is_closed) && Load::of_numbers(device.numbers).is_some_and(|load| load.under_way > 0)
}

/// Fails the gates of these parts of a volume. Returns whether that has succeeded for any.
fn fail(control: &Control, sectors: &Sectors, gates: &Gates, device: &Device, ids: &[String]) -> bool {
    // If md has dropped a leg since the table was read, these may be all that it has left. The next round sees that.
    let dead = |health: &&Health| **health == Health::Dead;
    let before = device.table.parts.values().filter(dead).count();
    if Top::of(control, &device.id).is_some_and(|top| top.parts.values().filter(dead).count() > before) {
        return false;
    }

    let mut has_failed_any = false;
    for id in ids {
        match sectors.fail(control, &gates[id].gate) {
            Ok(()) => has_failed_any = true,
            Err(error) => log(format_args!("cannot make the I/O of leg {id} return errors: {error}")),
        }
    }
    has_failed_any
}

impl Mirrors {
    /// Whether no step is due for any mirrored volume, according to the cached cluster state.
    pub fn can_rest(volumes: &Volumes, view: &View, gates: &Gates, refreshes: &Refreshes) -> bool {
        let is_due = |task: &Task<'_>| task.step != Step::Heal || refreshes.is_due(&task.device.path);
        !tasks(&volumes.mirrored, view, gates, refreshes).iter().any(is_due)
            && volumes.unconverted(view).next().is_none()
    }

    /// Whether a volume has waited for its refresh in the last round.
    pub fn has_healing_left(&self) -> bool {
        self.due.values().any(|due| due.step == Step::Heal)
    }

    /// Whether the next round must not be put off: a guest waits for a table, or nothing else would end a resync or begin
    /// the next one. The end of a refresh brings a round anyway.
    pub fn is_urgent(&self, refreshes: &Refreshes) -> bool {
        let awaits_reload = self.due.values().any(|due| due.step == Step::Reload);
        let awaits_confirmation = self.due.values().any(|due| matches!(due.step, Step::Confirm(..)));
        let follows_resyncs = self.is_full || awaits_confirmation;
        awaits_reload || (follows_resyncs && !refreshes.is_running())
    }

    /// If a turn has come free, the volumes that wait for one are tried at once.
    pub fn note_turns(&mut self, volumes: &Volumes, refreshes: &mut Refreshes) {
        let is_full = free_turns(&volumes.mirrored) == 0;
        if self.is_full && !is_full {
            refreshes.forget_pauses();
        }
        self.is_full = is_full;
    }

    /// Performs the steps that are due for the mirrored volumes. Returns whether more steps may be due at once.
    pub fn keep(&mut self, handles: Handles<'_>, view: &mut View, gates: &Gates, volumes: &Volumes) -> bool {
        let Handles { control, cluster, refreshes, sectors } = handles;
        let former = std::mem::take(&mut self.due);
        for path in volumes.unconverted(view) {
            refreshes.hurry(path);
        }
        let mut tasks = tasks(&volumes.mirrored, view, gates, refreshes);
        let turns = free_turns(&volumes.mirrored);

        let mut done = false;
        let mut healing = Vec::new();
        // Each record waits for the disks of a majority. A guest that begins to write meanwhile is the next one.
        while !tasks.is_empty() {
            let next = tasks.iter().position(|task| has_waiting_request(task.device, gates)).unwrap_or(0);
            let Task { index, device, step, is_long } = tasks.remove(next);
            let Device { path, table, .. } = device;
            let stored = &mut view.known.mirrors[index];
            let due = Due::after(former.get(&stored.id), step.clone(), stored.revision);
            self.due.insert(stored.id.clone(), due.clone());
            let passes_errors = |id: &String| gates.get(id).is_some_and(|seen| !seen.gate.holds);
            match step {
                Step::Confirm(..) if !due.is_steady(volumes.read_at) => {}
                Step::Record(mirror, why) | Step::Confirm(mirror, why) => match cluster.record_mirror(stored, mirror) {
                    Ok(()) => {
                        log(format_args!("{path}: {why}"));
                        done = true;
                        let known = &view.known;
                        let mirror = &view.known.mirrors[index].mirror;
                        if let Some(Step::Fail(ids)) =
                            decide(&LegFacts { mirror, gates, table, known, now: now() }, true)
                        {
                            fail(control, sectors, gates, device, &ids);
                        }
                    }
                    Err(error) => {
                        log(format_args!("{path}: cannot record the state of its legs in the cluster: {error}"));
                        // The cluster may still have applied the write. So drop the cached legs: none is known to be
                        // stale until the record is read again.
                        stored.mirror.legs.clear();
                    }
                },
                Step::Fail(ids) => done |= fail(control, sectors, gates, device, &ids),
                Step::Reload if self.swaps.get(&stored.id).is_some_and(|swap| !swap.is_finished()) => {}
                Step::Reload if stored.mirror.parts().any(passes_errors) && due.since.elapsed() >= RELOAD_TIMEOUT => {
                    self.go_on_alone(control, cluster, stored, gates, path);
                    refreshes.hurry(path);
                }
                Step::Reload
                    if stored.mirror.parts().any(passes_errors) || due.since.elapsed() >= SUSPENSION_TIMEOUT =>
                {
                    refreshes.hurry(path);
                }
                Step::Reload => {}
                Step::Heal if table.is_raid => healing.push(Healing { path: path.clone(), is_long }),
                // vg-tool counts only the resyncs of raid1, so another volume has a run of its own.
                Step::Heal => refreshes.in_turn(vec![Healing { path: path.clone(), is_long }], turns),
            }
        }
        refreshes.in_turn(healing, turns);
        done
    }

    /// Calls [`alone::go_on`] for the volume at `path`, and logs the result.
    fn go_on_alone(
        &mut self,
        control: &Control,
        cluster: &mut Cluster,
        stored: &mut Stored,
        gates: &Gates,
        path: &str,
    ) {
        match alone::go_on(control, cluster, stored, gates) {
            Ok(Some((leg, swap))) => {
                self.swaps.insert(stored.id.clone(), swap);
                log(format_args!("{path}: reloading the mirror takes too long, so it goes on with {leg} alone"));
            }
            Ok(None) => {}
            Err(error) => log(format_args!("{path}: cannot go on with one copy, so its writes still wait: {error:#}")),
        }
    }
}

#[cfg(test)]
mod tests {
    use nines_proto::records::mirrors::Mirror;

    use super::*;

    #[test]
    fn only_a_later_table_confirms_a_leg_however_long_the_keeper_was_held_up() {
        let confirm = || Step::Confirm(Mirror::default(), String::new());
        let long_ago = Instant::now().checked_sub(5 * CONFIRM_DELAY).unwrap();
        let first = Due { step: confirm(), revision: 1, since: long_ago };
        let second = Due::after(Some(&first), confirm(), 1);
        assert!(!second.is_steady(long_ago + CONFIRM_DELAY / 2));
        assert!(second.is_steady(long_ago + CONFIRM_DELAY));
        assert!(!Due::after(Some(&first), confirm(), 2).is_steady(long_ago + CONFIRM_DELAY), "the record has changed");
    }
}
