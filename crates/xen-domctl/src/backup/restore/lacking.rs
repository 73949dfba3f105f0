//! Finds the pieces of a backup that a volume lacks, for a restore in place.
//!
//! A mirror answers from one leg. The other one may differ there, after a discard or through damage, and would show that
//! after the next failover. So a piece is left alone only if each leg has it.

use anyhow::Context as _;
use backup_store::pieces::{Hash, hash};
use backup_store::{number_at, spans};
use nines_cli::log;
use nines_sys::blk::Disk;

use super::source::Wanted;
use crate::backup::legs::WholeMirror;
use crate::backup::plan::Part;
use crate::backup::work::{self, Work};

#[derive(Default)]
pub struct Lacking {
    pub wanted: Wanted,
    /// The volume has a leg that could not be compared.
    has_unseen_leg: bool,
}

/// The volume of the backup: its bytes, and its hashes if it has any.
pub type Backed<'a> = (u64, Option<&'a [Hash]>);

impl Lacking {
    pub fn find(work: &Work<'_>, part: &Part, (bytes, hashes): Backed<'_>) -> anyhow::Result<Self> {
        let Some(hashes) = hashes else { return Ok(Self::default()) };
        let name = &part.saved.copies[0];
        let mirror = WholeMirror::of(work.context, &part.id);
        let disk = work::open(name, false)?;
        let mut wanted = Vec::new();
        for (span, known) in spans(bytes).zip(hashes) {
            work.check()?;
            work::show_progress(name, span.0, bytes);
            let has_it = match &mirror {
                Some(mirror) => mirror.read(span).is_some_and(|legs| legs.iter().all(|leg| hash(leg) == *known)),
                None => read_if_right(&disk, span, known).is_some(),
            };
            if !has_it {
                wanted.push(number_at(span.0));
            }
        }
        log(format_args!("{name}: {} of {} MiB differ from the backup", wanted.len(), hashes.len()));
        Ok(Self { wanted: Some(wanted), has_unseen_leg: part.has_legs && mirror.is_none() })
    }

    /// Writes the pieces that the volume has to it again, if only that can bring them to all its legs.
    pub fn spread(&mut self, work: &Work<'_>, part: &Part, (bytes, hashes): Backed<'_>) -> anyhow::Result<()> {
        if !self.has_unseen_leg {
            return Ok(());
        }
        let (Some(hashes), Some(wanted)) = (hashes, &mut self.wanted) else { return Ok(()) };
        let name = &part.saved.copies[0];
        let mut more = Vec::new();
        log(format_args!("{name}: the whole volume is written, because its copies cannot be compared"));
        let disk = work::open(name, true)?;
        for (span, known) in spans(bytes).zip(hashes) {
            if wanted.binary_search(&number_at(span.0)).is_ok() {
                continue;
            }
            work.check()?;
            work::show_progress(name, span.0, bytes);
            match read_if_right(&disk, span, known) {
                Some(piece) => disk.write(span.0, &piece).with_context(|| format!("{name}: cannot be written"))?,
                None => more.push(number_at(span.0)),
            }
        }
        wanted.extend(more);
        wanted.sort_unstable();
        Ok(())
    }
}

/// A bad sector is one more reason to write the piece.
fn read_if_right(disk: &Disk, (offset, length): (u64, usize), known: &Hash) -> Option<Vec<u8>> {
    disk.read(offset, length as u64).ok().filter(|piece| hash(piece) == *known)
}
