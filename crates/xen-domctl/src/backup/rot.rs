//! Detects bit rot in a raid1 volume, and tells which leg has it. The mirror itself only sees that its legs differ. But
//! the last backup has a hash of each piece (1 MiB), and the map of changes says whether the piece was written since.
//! If it was not, the leg that still has that hash is taken for right.
//!
//! Backups and `xen-domctl scrub` use this. Nothing is repaired here, because the last backup may have read the wrong
//! leg.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use backup_store::catalog::Catalog;
use backup_store::pieces::{Hash, INDEX, Index, hash};
use backup_store::restic::Restic;
use backup_store::settings::Settings;
use backup_store::{length_at, number_at, offset_of};
use nines_cli::log;
use nines_proto::records::scrub::{Differences, Place};
use nines_proto::records::{Backup, keys};

use super::changed::written;
use super::legs::WholeMirror;
use super::plan::Part;
use super::records;
use crate::context::Context;

/// A backup names at most this many ranges for each leg.
const MAX_LISTED_RANGES: usize = 32;
/// A backup remembers at most this many rotten pieces, in a table of contents that may have a megabyte.
const MAX_REMEMBERED_PIECES: usize = 4096;
/// Of each range in which a scrub has found differences, at most this many pieces are compared with the backup. A range
/// can cover terabytes.
const MAX_COMPARED_PIECES: usize = 256;
/// Such a range is split into at most this many parts with different results, and the rest.
const MAX_COMPARED_RUNS: usize = 4;

/// The command line that copies these `ranges` from `leg` to the other legs.
pub fn repair(volume: &str, leg: &str, ranges: &[Range<u64>]) -> String {
    let ranges: String = ranges.iter().map(|it| format!(":{}+{}", it.start, it.end - it.start)).collect();
    format!("vg-tool lvchange --repair-from {leg}{ranges} {volume}")
}

/// The pieces that have rotted on the leg that md reads. The backup reads them from another leg.
#[derive(Default)]
pub struct Rot {
    /// The fingerprints of the rotten pieces that the last backup has found. With them rot stays known when the guest
    /// writes beside it, or the map is lost.
    former: BTreeSet<String>,
    /// The fingerprints of those that this backup has found.
    pub found: BTreeSet<String>,
    /// The rotten ranges that are not logged yet, by the name of the leg that agrees with the last backup.
    ranges: BTreeMap<String, Vec<Range<u64>>>,
}

/// A piece that has another hash than in the last backup.
pub struct Changed<'a> {
    /// The id of its volume.
    pub id: &'a str,
    pub offset: u64,
    pub length: usize,
    /// Its hash in the last backup.
    pub former: Hash,
    /// The hash of what was read now.
    pub found: Hash,
    /// The map has no write there.
    pub is_clean: bool,
}

impl Rot {
    pub fn after(former: BTreeSet<String>) -> Self {
        Self { former, ..Self::default() }
    }

    /// Whether one leg still has the piece as it was, and another one has what was found. A write that the map has missed
    /// is on all legs, so it is never taken for rot.
    pub fn explains(&mut self, context: &Context, piece: &Changed<'_>) -> bool {
        let bytes = hash(&[piece.id.as_bytes(), &piece.offset.to_le_bytes(), &piece.found].concat());
        let fingerprint: String = bytes[..10].iter().map(|byte| format!("{byte:02x}")).collect();
        let is_known = self.former.contains(&fingerprint);
        if !piece.is_clean && !is_known {
            return false;
        }

        let is_rot = self.compare_legs(context, piece).unwrap_or(piece.is_clean && is_known);
        if is_rot && self.found.len() < MAX_REMEMBERED_PIECES {
            self.found.insert(fingerprint);
        }
        is_rot
    }

    /// Whether one leg has the former hash and another one the new hash. `None`: a leg is stale, or cannot be read.
    fn compare_legs(
        &mut self,
        context: &Context,
        Changed { id, offset, length, former, found, .. }: &Changed<'_>,
    ) -> Option<bool> {
        let mirror = WholeMirror::of(context, id)?;
        let hashes: Vec<_> = mirror.read(*offset, *length)?.iter().map(|piece| hash(piece)).collect();
        let Some(leg) = hashes.iter().position(|hash| hash == former) else { return Some(false) };
        if !hashes.contains(found) {
            return Some(false);
        }

        let ranges = self.ranges.entry(mirror.legs[leg].volume.clone()).or_default();
        let end = *offset + *length as u64;
        if let Some(last) = ranges.last_mut().filter(|last| last.end == *offset) {
            last.end = end;
        } else if ranges.len() <= MAX_LISTED_RANGES {
            ranges.push(*offset..end);
        }
        Some(true)
    }

    /// Logs the rot that was found in the volume `part`, with the command that repairs it.
    pub fn log_findings(&mut self, domain: &str, part: &Part) {
        let volume = part.saved.source_volume().to_string();
        for (leg, ranges) in &std::mem::take(&mut self.ranges) {
            log(format_args!(
                "{volume}: its legs differ where nothing was written; the leg {leg} agrees with the last backup, and is backed up"
            ));
            if ranges.len() > MAX_LISTED_RANGES {
                log(format_args!(
                    "{volume}: to see where its legs differ, and how to repair them: xen-domctl scrub {domain}"
                ));
            } else {
                log(format_args!(
                    "{volume}: if the leg {leg} is right, type while {domain} runs: {}",
                    repair(&volume, leg, ranges)
                ));
            }
        }
    }
}

/// Notes in each place of a scrub which legs agree with the domain's last backup. Does nothing without a valid map.
pub fn compare_with_backup(context: &Context, domain: &str, id: &str, found: &mut Differences) -> anyhow::Result<()> {
    let has_map = written(context, id).is_some();
    let Some(mirror) = WholeMirror::of(context, id) else { return Ok(()) };
    if !has_map {
        return Ok(());
    }
    let restic = Restic::new(&Settings::read(domain)?, &|| Ok(()))?;
    let catalog = Catalog::read(&restic)?;
    let record = records::last_seen::<Backup>(context, &keys::backup(domain));
    let Some(last) = catalog.of_guest(&record.guest).next_back() else { return Ok(()) };
    let Index { contents, hashes } = Index::read(&mut restic.dump(&last.id, INDEX)?)?;
    let mut volumes = contents.ids().iter().zip(contents.volumes.iter().zip(&hashes));
    let Some((_, (saved, hashes))) = volumes.find(|(own, _)| *own == id) else { return Ok(()) };

    let agreeing = |number: usize| {
        let former = hashes.get(number)?;
        let offset = offset_of(number);
        let pieces = mirror.read(offset, length_at(saved.bytes, offset))?;
        let right = mirror.legs.iter().zip(pieces).filter(|(_, piece)| hash(piece) == *former);
        let legs: Vec<_> =
            right.filter_map(|(leg, _)| found.legs.iter().position(|it| it.volume == leg.volume)).collect();
        if legs.len() < found.legs.len() { Some((number, legs)) } else { None }
    };
    let mut verdicts: BTreeMap<_, _> = found.places.iter().flat_map(compared_pieces).filter_map(agreeing).collect();

    // The map is read after the legs, so it has each write that they have shown.
    let map = written(context, id).filter(|map| contents.chain.as_ref().is_some_and(|chain| chain.mark == map.mark));
    verdicts.retain(|number, _| map.as_ref().is_some_and(|map| !map.has(offset_of(*number))));
    found.places = found.places.iter().flat_map(|place| split(place, &verdicts)).collect();
    Ok(())
}

/// The numbers of the pieces in `place` that are compared with the backup.
fn compared_pieces(place: &Place) -> impl Iterator<Item = usize> + use<> {
    (number_at(place.offset)..=number_at(place.offset + place.length - 1)).take(MAX_COMPARED_PIECES)
}

/// Cuts a place where the verdict on its pieces changes.
fn split(place: &Place, verdicts: &BTreeMap<usize, Vec<usize>>) -> Vec<Place> {
    let numbers = compared_pieces(place).collect::<Vec<_>>();
    let end = place.offset + place.length;
    let verdict = |number: &usize| verdicts.get(number).cloned().unwrap_or_default();
    let runs = numbers.chunk_by(|one, next| verdict(one) == verdict(next)).take(MAX_COMPARED_RUNS);
    let compared_ends = runs.map(|run| (offset_of(run[0] + run.len()).min(end), verdict(&run[0])));
    let uncompared_rest = (end, Vec::new());

    let mut parts = Vec::<Place>::new();
    let mut offset = place.offset;
    for (until, agree) in compared_ends.chain([uncompared_rest]) {
        match parts.last_mut() {
            Some(last) if last.agree == agree || until == offset => last.length += until - offset,
            _ => parts.push(Place { offset, length: until - offset, agree, ..place.clone() }),
        }
        offset = until;
    }
    parts
}

#[test]
fn a_verdict_reaches_no_further_than_its_pieces() {
    let parts = |offset, length, verdicts: &[(usize, usize)]| {
        let verdicts = verdicts.iter().map(|(number, leg)| (*number, vec![*leg])).collect();
        let parts = split(&Place { offset, length, ..Place::default() }, &verdicts);
        parts.into_iter().map(|it| (it.offset >> 10, it.length >> 10, it.agree)).collect::<Vec<_>>()
    };
    assert_eq!(parts(1023 << 10, 2048, &[(0, 1), (1, 1)]), [(1023, 2, vec![1])]);
    assert_eq!(parts(1023 << 10, 2048, &[(0, 1), (1, 0)]), [(1023, 1, vec![1]), (1024, 1, vec![0])]);
    assert_eq!(
        parts(0, 1 << 40, &[(1, 0)]),
        [(0, 1024, vec![]), (1024, 1024, vec![0]), (2048, (1 << 30) - 2048, vec![])]
    );
}
