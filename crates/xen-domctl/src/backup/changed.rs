//! Makes a backup to restic incremental. A backup stores each volume as pieces of 1 MiB that are named by their hashes,
//! and this file finds those hashes.
//!
//! For a raid1 volume, the kernel counts the writes since the last backup, which gives a map of the changed areas (see
//! [`replica::changes`]). Then only these areas are read, and a sample of the rest, which checks the map.

use std::io;

use anyhow::ensure;
use backup_store::pieces::{Hash, hash};
use backup_store::{PIECE, spans};
use nines_cli::log;
use nines_proto::ctl::Client;
use nines_proto::records::Volume;
use nines_sys::dm::{By, Control};
use replica::changes::{Counters, Map};
use replica::host_raid::LEGS;

use super::frozen::Frozen;
use super::plan::Part;
use super::rot::{Changed, Rot};
use super::work;
use crate::context::Context;

/// The number of backups after which the samples have covered every piece.
pub const TURNS: u8 = 30;

/// A piece has changed although the map has no write there. So the map is wrong, or a leg is.
#[derive(Debug, thiserror::Error)]
#[error("{volume}: MiB {number} differs from the last backup, although no write to it was recorded")]
pub struct Unexplained {
    pub volume: Volume,
    /// The number of the piece.
    pub number: usize,
}

/// Has the kernel count the writes to one volume, from this backup on until the next one.
pub struct Tracker {
    control: Control,
    id: String,
    name: Volume,
    /// The map of the last backup that is complete.
    valid: Option<Map>,
    /// The empty map that begins with this backup.
    next: Map,
}

impl Tracker {
    /// Begins to count writes under `mark`, the random name of this backup. Call this before the snapshot is made.
    /// `None`: the volume's writes cannot be counted.
    pub fn start(client: &mut Client, part: &Part, mark: &str) -> Option<Self> {
        if !part.saved.raid1 {
            return None;
        }
        let control = Control::open().ok()?;
        let has_legs_device = matches!(control.status(By::Uuid(&format!("LVM-{}{LEGS}", part.id))), Ok(Some(_)));
        if !has_legs_device {
            return None;
        }

        let valid = Map::current(client, &part.id);
        let next = Map::new(mark, part.saved.bytes / 512);
        let tracker = Self { control, id: part.id.clone(), name: part.saved.source_volume().clone(), valid, next };
        let started = tracker.counters().start(&tracker.next);
        if let Err(error) = started {
            log(format_args!("{}: cannot track its writes for the next backup: {error}", tracker.name));
            return None;
        }
        Some(tracker)
    }

    /// Call this after the snapshot is made. `None`: the writes since the backup with this mark are not all known.
    pub fn since(&self, mark: &str) -> Option<Map> {
        let map = self.valid.clone()?;
        if map.mark != mark || map.sectors != self.next.sectors {
            return None;
        }
        self.counters().add_to(map)
    }

    /// Stores the new map in the cluster, after the backup is complete. If this fails, the next backup reads
    /// everything.
    pub fn commit(mut self, client: &mut Client) {
        self.valid = match Map::put(client, &self.id, Some(&self.next)) {
            Ok(()) => Some(self.next.clone()),
            Err(error) => {
                log(format_args!("{}: the next backup will read the whole volume: {error}", self.name));
                None
            }
        };
    }

    fn counters(&self) -> Counters<impl Fn(&str) -> io::Result<String>> {
        counters(&self.control, &self.id)
    }
}

impl Drop for Tracker {
    fn drop(&mut self) {
        // Counters that stay cost only memory, until the next backup.
        let _ = self.counters().stop_others(self.valid.as_ref().map(|map| map.mark.as_str()));
    }
}

fn counters<'a>(control: &'a Control, id: &'a str) -> Counters<impl Fn(&str) -> io::Result<String> + 'a> {
    Counters(move |message: &str| control.message(By::Uuid(&format!("LVM-{id}{LEGS}")), message))
}

/// Where the volume with this id was written since its last backup. `None`: not all writes are known.
pub fn written(context: &Context, id: &str) -> Option<Map> {
    let control = Control::open().ok()?;
    let map = {
        let mut cluster = context.cluster().ok()?;
        Map::current(&mut cluster.client, id)?
    };
    counters(&control, id).add_to(map)
}

/// Which pieces are read although the map says that they are unchanged.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Sample {
    /// One piece in [`TURNS`]: those whose number leaves this remainder.
    Turn(u8),
    /// The map is in doubt. A piece that differs is new, unless another leg still has it as it was.
    All,
}

impl Sample {
    fn includes(self, number: usize) -> bool {
        match self {
            Self::Turn(turn) => number % usize::from(TURNS) == usize::from(turn),
            Self::All => true,
        }
    }
}

/// Brings the `hashes` of the volume's last backup up to date. Returns how many pieces have new data other than zeros.
///
/// # Errors
/// [`Unexplained`]: the map is wrong, or a leg.
pub fn update(
    frozen: &Frozen<'_>,
    volume: usize,
    hashes: &mut Vec<Hash>,
    map: Option<&Map>,
    sample: Sample,
    rot: &mut Rot,
) -> anyhow::Result<u64> {
    let part = &frozen.held.plan.parts[volume];
    let zeros = hash(&vec![0; PIECE]);
    let name = part.saved.source_volume();
    let bytes = part.saved.bytes;
    let mut read = 0;
    let mut new = 0;
    hashes.resize(spans(bytes).count(), Hash::default());
    for (number, ((offset, length), known)) in spans(bytes).zip(hashes.iter_mut()).enumerate() {
        let is_clean = map.is_some_and(|map| !map.has(offset));
        if is_clean && !sample.includes(number) {
            work::show_progress(name, offset, bytes);
            continue;
        }

        let found = hash(&frozen.read(volume, offset, length)?);
        read += 1;
        if found == *known {
            continue;
        }
        ensure!(!is_clean || sample == Sample::All, Unexplained { volume: name.clone(), number });

        let piece = Changed { id: &part.id, offset, length, former: *known, found, is_clean };
        let is_rot = rot.explains(frozen.work.context, &piece);
        if is_rot {
            continue;
        }
        if found != zeros {
            new += 1;
        }
        *known = found;
    }
    log(format_args!("{name}: {} MiB, {read} read, {new} new", hashes.len()));
    rot.log_findings(&frozen.held.contents.name, part);
    Ok(new)
}
