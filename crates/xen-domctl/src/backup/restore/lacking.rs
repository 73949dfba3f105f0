//! Finds the pieces (1 MiB each) in which a volume differs from a backup, so that a restore in place writes only those.
//!
//! A mirror answers a read from one leg. The other leg may differ there, after a discard or through damage, and the
//! guest would see that after the next failover. So a piece is left alone only if each leg has it.

use anyhow::Context as _;
use backup_store::pieces::{Hash, hash};
use backup_store::{number_at, spans};
use nines_cli::log;
use nines_sys::blk::Disk;

use super::source::Wanted;
use crate::backup::legs::WholeMirror;
use crate::backup::plan::Part;
use crate::backup::work::{self, Work};

/// The pieces of a backup that have to be written to a volume.
#[derive(Default)]
pub struct Lacking {
    pub wanted: Wanted,
    /// The volume has a leg that could not be compared.
    has_unseen_leg: bool,
}

impl Lacking {
    /// Compares the volume `part` with a volume of the backup, which has the size `bytes`. Without `hashes` the backup
    /// is a stream, and all of it is wanted.
    pub fn find(work: &Work<'_>, part: &Part, bytes: u64, hashes: Option<&[Hash]>) -> anyhow::Result<Self> {
        let Some(hashes) = hashes else { return Ok(Self::default()) };
        let name = part.saved.source_volume();
        let mirror = WholeMirror::of(work.context, &part.id);
        let disk = work::open_to_read(name)?;
        let mut wanted = Vec::new();
        for ((offset, length), known) in spans(bytes).zip(hashes) {
            work.check()?;
            work::show_progress(name, offset, bytes);
            let has_it = match &mirror {
                Some(mirror) => {
                    mirror.read(offset, length).is_some_and(|legs| legs.iter().all(|leg| hash(leg) == *known))
                }
                None => read_if_right(&disk, offset, length, known).is_some(),
            };
            if !has_it {
                wanted.push(number_at(offset));
            }
        }
        log(format_args!("{name}: {} of {} MiB differ from the backup", wanted.len(), hashes.len()));
        Ok(Self { wanted: Some(wanted), has_unseen_leg: part.has_legs && mirror.is_none() })
    }

    /// If a leg could not be compared, reads each piece that is right already and writes it back, so that all legs get
    /// it. A piece that turns out to be wrong is added to the wanted ones.
    pub fn rewrite_for_unseen_legs(
        &mut self,
        work: &Work<'_>,
        part: &Part,
        bytes: u64,
        hashes: Option<&[Hash]>,
    ) -> anyhow::Result<()> {
        if !self.has_unseen_leg {
            return Ok(());
        }
        let Some(hashes) = hashes else { return Ok(()) };
        let Some(wanted) = &mut self.wanted else { return Ok(()) };
        let name = part.saved.source_volume();
        let mut more = Vec::new();
        log(format_args!("{name}: the whole volume is written, because its copies cannot be compared"));
        let disk = work::open_to_write(name)?;
        for ((offset, length), known) in spans(bytes).zip(hashes) {
            if wanted.binary_search(&number_at(offset)).is_ok() {
                continue;
            }
            work.check()?;
            work::show_progress(name, offset, bytes);
            match read_if_right(&disk, offset, length, known) {
                Some(piece) => disk.write(offset, &piece).with_context(|| format!("{name}: cannot be written"))?,
                None => more.push(number_at(offset)),
            }
        }
        wanted.extend(more);
        wanted.sort_unstable();
        Ok(())
    }
}

/// The piece, if it has the hash `known`. `None` also after a read error, because a bad sector is one more reason to
/// write the piece.
fn read_if_right(disk: &Disk, offset: u64, length: usize, known: &Hash) -> Option<Vec<u8>> {
    disk.read(offset, length as u64).ok().filter(|piece| hash(piece) == *known)
}
