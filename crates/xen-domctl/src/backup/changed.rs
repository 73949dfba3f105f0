//! Finds the hash of each piece of a backup. Of a raid1 volume it reads only the areas that were written since the last
//! backup (see [`replica::changes`]), and a sample of the rest.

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

#[derive(Debug, thiserror::Error)]
#[error("{0}: MiB {1} differs from the last backup, although no write to it was recorded")]
pub struct Unexplained(pub Volume, pub usize);

/// The counting of one volume's writes during a backup.
pub struct Tracker {
    control: Control,
    id: String,
    name: Volume,
    /// The map of the last backup that is complete.
    valid: Option<Map>,
    next: Map,
}

impl Tracker {
    /// Call this before the snapshot is made. `None`: the volume's writes cannot be counted.
    pub fn start(client: &mut Client, part: &Part, mark: &str) -> Option<Self> {
        if !part.saved.raid1 {
            return None;
        }
        let control = Control::open().ok()?;
        let has_legs_device = matches!(control.status(By::Uuid(&format!("LVM-{}{LEGS}", part.id))), Ok(Some(_)));
        if !has_legs_device {
            return None;
        }

        let valid = Map::get(client, &part.id, false);
        let next = Map::new(mark, part.saved.bytes / 512);
        let tracker = Self { control, id: part.id.clone(), name: part.saved.copies[0].clone(), valid, next };
        let started = tracker.counters().start(&tracker.next);
        if let Err(error) = started {
            log(format_args!("{}: cannot track its writes for the next backup: {error}", tracker.name));
            return None;
        }
        Some(tracker)
    }

    /// Call this after the snapshot is made. `None`: the writes since the backup with this mark are not all known.
    pub fn since(&self, mark: &str) -> Option<Map> {
        let map = self.valid.clone().filter(|map| map.mark == mark && map.sectors == self.next.sectors)?;
        self.counters().add_to(map)
    }

    /// The backup is complete. If this fails, the next one reads everything.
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
    let map = Map::get(&mut context.cluster().ok()?.client, id, false)?;
    counters(&control, id).add_to(map)
}

/// Which of the pieces are read that the map calls unchanged.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Sample {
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
    let name = &part.saved.copies[0];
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
        ensure!(!is_clean || sample == Sample::All, Unexplained(name.clone(), number));

        let piece = Changed { id: &part.id, span: (offset, length), former: *known, found, is_clean };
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
    rot.tell(&frozen.held.contents.name, part);
    Ok(new)
}
