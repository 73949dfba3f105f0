//! Collects what is known about this host's gates, for each round (pass) of the main loop. It also does the work that
//! needs no decision: it searches for bad sectors, and reports the volumes whose I/O or resync makes no progress.
//!
//! All times of the type `Duration` count from the start of vg-keeper.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::time::{Duration, Instant};

use nines_cli::log;
use nines_proto::records::mirrors::whole_name;
use nines_proto::records::stalls::{Stall, Stalled};
use nines_sys::dm::Control;
use replica::gate::Gate;

use crate::act::bad_sectors::Sectors;
use crate::act::dead_disks::Targets;
use crate::act::error_table::volume;
use crate::act::reconnect::{exports, targets};
use crate::cluster::stalls::{Finder, Stalls};
use crate::decide::cluster_view::Known;
use crate::decide::gates::Seen;
use crate::decide::legs::LegFacts;
use crate::decide::rounds::{Gates, Rounds};
use crate::decide::silent_disks::is_cut_off;
use crate::decide::slow_copies::Load;
use crate::decide::stalled_resyncs::Progress;
use crate::log_once::LastError;
use crate::watch::guest_md::Comparisons;
use crate::watch::mirror_tables::Device;
use crate::watch::test_reads::{LastRead, Reader};

/// A disk is reported when its guest has waited this long. Most guests that can run degraded do so sooner.
const STALL_REPORT_DELAY: Duration = Duration::from_secs(30);
/// After this time from its start, vg-keeper has read the cluster's records, and the counters of each gate several times.
const WARM_UP: Duration = Duration::from_secs(15);
/// A slow disk that the former vg-keeper has reported is found again within this time.
const SLOW_DISK_WARM_UP: Duration = Duration::from_secs(60);
/// The disks of all volumes are looked up again after this time, because a disk may have got another owner.
const LOCATE_INTERVAL: Duration = Duration::from_secs(30);
/// vg-tool changes a volume's table within this time after its group.
const TABLE_CHANGE_DELAY: Duration = Duration::from_secs(5);

/// What is remembered about the volume behind one gate.
struct Volume {
    /// The major and minor numbers of the device behind the gate.
    path: (u32, u32),
    /// The thread that tests the volume with reads. `None`: the gate is below a pool or a snapshot, or in front of a
    /// part whose failure would change nothing: a leg's metadata, a stale leg or the last leg in sync.
    reader: Option<Reader>,
    /// The host of each of the volume's disks, as [`targets`] returns them. `None`: the disk is local.
    disks: Vec<Option<String>>,
    /// The addresses of the volume's remote disks, such as `e0.1`.
    exports: BTreeSet<String>,
}

/// The state that is kept about this host's gates from one round to the next.
pub struct Watched {
    /// The volumes behind this host's gates, by their ids.
    volumes: BTreeMap<String, Volume>,
    /// When the disks of all volumes were last looked up.
    located: Duration,
    /// The last revision of the groups.
    groups_revision: u64,
    /// When that revision was first seen, or data was last being moved.
    groups_changed: Duration,
    comparisons: Comparisons,
    pub sectors: Sectors,
    progress: Progress,
    /// When each suspended mirror was first seen suspended, by its id.
    suspended: BTreeMap<String, Duration>,
    stalls: Stalls,
    last_error: LastError,
}

impl Watched {
    pub fn new(stalls: Stalls) -> Self {
        Self {
            volumes: BTreeMap::new(),
            located: Duration::ZERO,
            groups_revision: 0,
            groups_changed: Duration::ZERO,
            comparisons: Comparisons::default(),
            sectors: Sectors::default(),
            progress: Progress::default(),
            suspended: BTreeMap::new(),
            stalls,
            last_error: LastError::default(),
        }
    }

    /// Reads this host's gates and the last known superblocks of the copies behind them, by the id of the volume.
    pub fn read_gates(
        &mut self,
        control: &Control,
        started: Instant,
        keeper: &mut Rounds,
        targets: &Targets,
    ) -> io::Result<Gates> {
        // Collect before the gates are read, so that what a rescue has done to its gate is over when that is believed.
        for id in self.sectors.collect(control) {
            keeper.note_bad_sector(&id);
        }

        let mut gates = Gate::all(control)?;
        let ids: BTreeMap<_, _> = gates.iter().map(|gate| (gate.path, &gate.id)).collect();
        self.volumes.retain(|id, volume| ids.get(&volume.path) == Some(&id));
        if gates.iter().any(|gate| !self.volumes.contains_key(&gate.id)) {
            // A new copy was attached. The cached superblocks of the other halves may be older than that, and could
            // contradict the new copy's superblock. So drop the cache and read all of them again.
            self.volumes.retain(|_, volume| volume.reader.as_ref().is_none_or(|reader| reader.is_leg));
            keeper.forget_news();
        }
        for gate in &mut gates {
            self.watch(gate, keeper)?;
            let is_dead = self.volumes[&gate.id].reader.as_ref().is_some_and(Reader::take_disk_failure);
            if self.sectors.has_gate(&gate.id) {
                gate.failed = true;
                gate.holds |= self.sectors.is_undecided(&gate.id);
            } else if is_dead && !gate.failed && keeper.can_do_without(&gate.id) {
                gate.failed = gate.close(control).is_ok();
            }
        }

        let is_cut_off = gates.iter().any(|gate| gate.failed) && is_cut_off(&keeper.view.known, &targets.states());
        let now = started.elapsed();
        keeper.note_cut_off(now, is_cut_off);
        let needless = Gate::needless(&gates);
        let mut all = Gates::new();
        for gate in gates {
            let volume = &self.volumes[&gate.id];
            let LastRead { superblock, is_blank } = volume.reader.as_ref().map(Reader::latest).unwrap_or_default();
            let home = keeper.view.known.home(&volume.disks).map(str::to_owned);
            let was_tried = keeper.was_tried(now, &gate, home.as_deref());
            let failing = keeper.failing(now, &gate);
            let seen = Seen {
                superblock,
                is_blank,
                tried: was_tried && !self.sectors.is_undecided(&gate.id),
                is_needless: needless.contains(&gate.id),
                failing,
                is_searched: self.sectors.scans.is_done(&gate) && !self.sectors.is_busy(),
                is_searching: self.sectors.is_searching(&gate.id),
                home,
                exports: volume.exports.clone(),
                gate,
                ..Seen::default()
            };
            all.insert(seen.gate.id.clone(), seen);
        }

        keeper.find_slow_copies(now, &mut all, |gate| Load::of(control, gate), |id| Load::of_writes(control, id));
        self.comparisons.update(&keeper.view.known.domains, &mut all)?;
        Ok(all)
    }

    /// Gives the gate's volume the reader that it needs.
    fn watch(&mut self, gate: &Gate, keeper: &Rounds) -> io::Result<()> {
        let known = &keeper.view.known;
        let is_part = known.mirrors_with(&gate.id).next().is_some();
        let is_read = !gate.is_below() && (!is_part || keeper.can_do_without(&gate.id));
        let new = || Volume { path: gate.path, reader: None, disks: Vec::new(), exports: BTreeSet::new() };
        let reader = &mut self.volumes.entry(gate.id.clone()).or_insert_with(new).reader;
        if reader.as_ref().is_some_and(|reader| !is_read || reader.is_leg != is_part) {
            *reader = None;
        }
        if is_read && reader.is_none() {
            *reader = Some(Reader::start(gate.device(), is_part)?);
        }
        Ok(())
    }

    /// Opens a gate whose disk is back.
    pub fn open(&self, control: &Control, gate: &Gate) -> io::Result<()> {
        if let Some(reader) = self.volumes.get(&gate.id).and_then(|volume| volume.reader.as_ref()) {
            reader.forget_failures();
        }
        gate.open(control)
    }

    /// Looks up the disks of new volumes. It does so for all volumes if one may have moved, and at intervals.
    pub fn locate(&mut self, control: &Control, now: Duration, known: &Known) {
        if self.groups_revision != known.groups_changed || !known.moving.is_empty() {
            self.groups_revision = known.groups_changed;
            self.groups_changed = now;
        }
        let is_due = self.located < self.groups_changed + TABLE_CHANGE_DELAY || now >= self.located + LOCATE_INTERVAL;
        if is_due {
            self.located = now;
        }

        for (id, volume) in self.volumes.iter_mut().filter(|(_, volume)| is_due || volume.disks.is_empty()) {
            // While its disk is away, a volume's table names no disk.
            if let Some(disks) = targets(control, id).ok().filter(|disks| !disks.is_empty()) {
                volume.disks = disks;
                volume.exports = exports(control, id).unwrap_or_default();
            }
        }
    }

    /// Goes on with the searches for bad sectors, and tells what stands still. An error is logged, and the next round
    /// tries again.
    pub fn check_sectors_and_stalls(
        &mut self,
        control: &Control,
        now: Duration,
        keeper: &Rounds,
        gates: &Gates,
        devices: &[Device],
    ) {
        let known = &keeper.view.known;
        let awaits_source = |Device { id, table, .. }: &Device| {
            let facts = |mirror| LegFacts { mirror, gates, table, known, now: 0 };
            !known.unreadable.is_empty()
                && known.mirrors.iter().any(|it| it.id == *id && facts(&it.mirror).awaits_source())
        };
        let tables = devices.iter().map(|device| (device.id.as_str(), &device.table, awaits_source(device)));
        self.progress.note(now, tables);
        let error = self.check_sectors(control, now, known, gates, devices).err();
        self.last_error
            .report("cannot handle bad sectors: ", &error.map(|error| error.to_string()).unwrap_or_default());

        // A parked volume has no legs, and waits for its guest.
        let suspended = devices.iter().filter(|it| it.table.is_changing && !it.table.parts.is_empty());
        self.suspended = suspended.map(|it| (it.id.clone(), *self.suspended.get(&it.id).unwrap_or(&now))).collect();
        let found = self.find_stalls(control, now, keeper, gates);
        self.stalls.tell_with_suspects(Finder::Gates, found, || {
            let suspects = self.suspects(now, keeper, gates, devices);
            suspects.into_iter().filter_map(|(kind, id)| stall(control, kind, id, None)).collect()
        });
        self.tell_slow_disks(control, now, keeper, gates);
    }

    fn check_sectors(
        &mut self,
        control: &Control,
        now: Duration,
        known: &Known,
        gates: &Gates,
        devices: &[Device],
    ) -> io::Result<()> {
        self.sectors.handle_idle_gates(control, known, !devices.is_empty())?;
        self.scan_sources(now, known, gates)?;
        self.sectors.follow_kernel(control, known, gates)
    }

    fn find_stalls(&self, control: &Control, now: Duration, keeper: &Rounds, gates: &Gates) -> Vec<Stall> {
        let mut stalls = Vec::new();
        for (id, seen) in gates.iter().filter(|(_, seen)| seen.gate.holds) {
            if seen.failing >= STALL_REPORT_DELAY.as_secs() {
                stalls.extend(stall(control, Stalled::Gate, id, seen.home.as_ref()));
            } else if keeper.stands_still(id) >= STALL_REPORT_DELAY {
                stalls.extend(stall(control, Stalled::Driver, id, seen.home.as_ref()));
            }
        }

        let lasting = self.suspended.iter().filter(|(_, since)| now >= **since + STALL_REPORT_DELAY);
        let mut changes: Vec<_> = lasting.filter_map(|(id, _)| stall(control, Stalled::Change, id, None)).collect();
        // A disk that is waited for is the better explanation.
        changes.retain(|change| stalls.iter().all(|disk| disk.volume != change.volume));
        stalls.extend(changes);

        stalls.extend(self.progress.stalled(now).filter_map(|id| stall(control, Stalled::Resync, id, None)));
        stalls
    }

    /// The ids of the gates and mirrors that look as if they stood still, but maybe not for long.
    fn suspects<'a>(
        &'a self,
        now: Duration,
        keeper: &Rounds,
        gates: &'a Gates,
        devices: &'a [Device],
    ) -> Vec<(Stalled, &'a str)> {
        let mut suspects = Vec::new();
        for (id, seen) in gates.iter().filter(|(_, seen)| seen.gate.holds) {
            if seen.gate.failed || seen.failing > 0 {
                suspects.push((Stalled::Gate, id.as_str()));
            }
            if keeper.has_ended_nothing(id) {
                suspects.push((Stalled::Driver, id.as_str()));
            }
        }
        suspects.extend(self.suspended.keys().map(|id| (Stalled::Change, id.as_str())));
        let resyncs = devices.iter().filter(|it| now < WARM_UP || self.progress.is_unchanged_since(&it.id, WARM_UP));
        suspects.extend(resyncs.map(|device| (Stalled::Resync, device.id.as_str())));
        suspects
    }

    fn tell_slow_disks(&self, control: &Control, now: Duration, keeper: &Rounds, gates: &Gates) {
        let slow = gates.iter().filter(|(id, _)| keeper.holds_up(now, id));
        let found = slow.filter_map(|(id, seen)| stall(control, Stalled::Slow, id, seen.home.as_ref()));
        self.stalls.tell_with_suspects(Finder::SlowDisks, found, || {
            if now >= SLOW_DISK_WARM_UP {
                return Vec::new();
            }
            gates.keys().filter_map(|id| stall(control, Stalled::Slow, id, None)).collect()
        });
    }

    /// Reads or repairs the recorded bad sectors. The cluster must just have been asked.
    pub fn reread(&mut self, control: &Control, keeper: &Rounds, gates: &Gates) {
        if !keeper.view.quorate {
            return;
        }
        if let Err(error) = self.sectors.reread(control, &keeper.view.known, gates) {
            log(format_args!("cannot handle bad sectors: {error}"));
        }
    }

    /// Goes on reading the sources of the resyncs that have stopped.
    fn scan_sources(&mut self, now: Duration, known: &Known, gates: &Gates) -> io::Result<()> {
        let mut sources = BTreeMap::new();
        for id in self.progress.stopped(now) {
            let mirrors = known.mirrors.iter().filter(|stored| stored.id == id);
            let legs = mirrors.flat_map(|stored| &stored.mirror.legs).map(|leg| &leg.copy);
            let reached = legs.clone().filter_map(|leg| leg.percent()).min().unwrap_or(0);
            sources.extend(legs.filter(|leg| leg.is_in_sync()).map(|leg| (leg.id.clone(), reached)));
        }
        self.sectors.scans.follow(&sources, known, gates)
    }
}

/// A stall of the volume that has the gate or mirror `id`. `home` is the host of its disk. `None`: the volume is gone.
fn stall(control: &Control, kind: Stalled, id: &str, home: Option<&String>) -> Option<Stall> {
    let volume = whole_name(&volume(control, &format!("LVM-{id}"))?).to_owned();
    Some(Stall { kind, volume, detail: home.cloned().unwrap_or_default() })
}
