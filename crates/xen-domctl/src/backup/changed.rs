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
use super::work;

/// The number of backups after which the samples have covered every piece.
pub const TURNS: u8 = 30;

#[derive(Debug, thiserror::Error)]
#[error("{0}: MiB {1} is not as it was, although no write is known")]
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
        let control = part.saved.raid1.then(Control::open)?.ok()?;
        control.status(By::Uuid(&format!("LVM-{}{LEGS}", part.id))).ok()??;
        let (valid, next) = (Map::get(client, &part.id, false), Map::new(mark, part.saved.bytes / 512));
        let tracker = Self { control, id: part.id.clone(), name: part.saved.copies[0].clone(), valid, next };
        let started = tracker.counters().start(&tracker.next);
        started
            .inspect_err(|error| log(format_args!("{}: its writes cannot be counted: {error}", part.saved.copies[0])))
            .ok()?;
        Some(tracker)
    }

    /// Call this after the snapshot is made. `None`: the writes since the backup with this mark are not all known.
    pub fn since(&self, mark: &str) -> Option<Map> {
        self.counters().add_to(self.valid.clone().filter(|map| map.mark == mark && map.sectors == self.next.sectors)?)
    }

    /// The backup is complete. If this fails, the next one reads everything.
    pub fn commit(mut self, client: &mut Client) {
        let stored = Map::put(client, &self.id, Some(&self.next));
        let stored =
            stored.inspect_err(|error| log(format_args!("{}: its next backup reads all of it: {error}", self.name)));
        self.valid = stored.ok().map(|()| self.next.clone());
    }

    fn counters(&self) -> Counters<impl Fn(&str) -> io::Result<String>> {
        Counters(|message: &str| self.control.message(By::Uuid(&format!("LVM-{}{LEGS}", self.id)), message))
    }
}

impl Drop for Tracker {
    fn drop(&mut self) {
        // Counters that stay cost only memory, until the next backup.
        let _ = self.counters().stop_others(self.valid.as_ref().map(|map| map.mark.as_str()));
    }
}

/// Brings the `hashes` of the volume's last backup up to date. Returns how many pieces have new data other than zeros.
///
/// # Errors
/// [`Unexplained`]: the map is wrong.
pub fn update(
    frozen: &Frozen<'_>,
    volume: usize,
    hashes: &mut Vec<Hash>,
    map: Option<&Map>,
    turn: u8,
) -> anyhow::Result<u64> {
    let (saved, zeros) = (&frozen.held.contents.volumes[volume], hash(&vec![0; PIECE]));
    let (name, mut read, mut new) = (&saved.copies[0], 0, 0);
    hashes.resize(spans(saved.bytes).count(), Hash::default());
    for (number, ((offset, length), known)) in spans(saved.bytes).zip(hashes.iter_mut()).enumerate() {
        let is_clean = map.is_some_and(|map| !map.has(offset));
        if is_clean && number % usize::from(TURNS) != usize::from(turn) {
            work::show(name, offset, saved.bytes);
            continue;
        }
        let found = hash(&frozen.read(volume, offset, length)?);
        ensure!(!is_clean || found == *known, Unexplained(name.clone(), number));
        new += u64::from(found != *known && found != zeros);
        (*known, read) = (found, read + 1);
    }
    log(format_args!("{name}: {} MiB, {read} read, {new} new", hashes.len()));
    Ok(new)
}
