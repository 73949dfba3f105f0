//! Makes sure that the guest's md resyncs all of a stale copy when the copy is attached again: by the write-intent
//! bitmap if that covers every difference, and by a full resync otherwise.

use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::Context as _;
use md_format::Superblock;
use nines_cli::No;
use nines_proto::records::copies::{Copy, State};
use nines_sys::blk::Disk;
use nines_sys::poll::Polling;

use crate::guest_md::superblock;

/// How long to wait for the guest's md to notice the loss of a copy. A guest that writes notices it sooner. Other
/// commands for the domain wait meanwhile.
const LOSS_NOTICE_TIMEOUT: Duration = Duration::from_secs(3);
/// How often the md superblock of the in-sync copy is polled.
const POLL_INTERVAL: Duration = Duration::from_millis(250);
/// lvcreate zeroes this many bytes of a new volume. File systems and partition tables have their signatures there.
const ZEROED_START_BYTES: u64 = 4096;

/// The in-sync copy that is the source of a resync.
pub struct ResyncSource {
    /// The copy's device below its gate.
    device: PathBuf,
    pub superblock: Superblock,
}

impl ResyncSource {
    /// Reads the md superblock of `device`. `None`: it has none.
    pub fn read(device: PathBuf) -> anyhow::Result<Option<Self>> {
        Ok(superblock(&device)?.map(|superblock| Self { device, superblock }))
    }

    /// Prepares a copy of `domain` that is active but not attached yet. With `overwrite`, the copy's data is discarded.
    pub fn prepare(&self, domain: &str, copy: &Copy, overwrite: bool) -> anyhow::Result<()> {
        let path = Path::new("/dev").join(&copy.volume);
        let refuse = |why: &str| {
            Err(No(format!("{why}; xen-domctl heal {domain} --overwrite {} discards this copy's data", copy.volume))
                .into())
        };
        let own = match superblock(&path)? {
            _ if overwrite => return self.make_spare(&path),
            None if copy.state == State::Replaced || is_empty(&path)? => return self.make_spare(&path),
            // Overwriting would lose the data. And the guest could mount this volume as its root at the next boot.
            None => return refuse("has data, and no md superblock"),
            Some(own) if copy.overwrite || !own.counts(&own) => return self.make_spare(&path),
            Some(own) => own,
        };

        // Read the newest copy's superblock again. Compared with an outdated one, the stale copy could seem newer.
        let present = superblock(&self.device)?;
        let has_run_alone = !own.counts(&self.superblock) || present.is_some_and(|newest| own.is_ahead_of(&newest));
        if has_run_alone {
            return refuse("has run alone, and has writes that the copy in sync lacks");
        }
        // md would trust the superblock of a replaced copy, and resync only the blocks in its bitmap.
        if copy.state == State::Replaced {
            return self.make_spare(&path);
        }
        if own.number == self.superblock.number {
            return refuse("is a clone of the copy in sync, and md cannot tell the two apart");
        }
        // Until the guest's md has noticed the loss of this copy, the superblocks wrongly show both copies in sync.
        if !self.await_loss_of(&own)? {
            let why = "the guest has not noticed yet that this copy's disk was away; it does when it writes";
            return Err(No(why.into()).into());
        }
        if own.predates_bitmap(&Disk::open_to_read(&self.device)?)? {
            return self.make_spare(&path);
        }
        Ok(())
    }

    /// Makes the copy an md spare. If that is impossible, erases its superblock; a person then adds it in the guest.
    fn make_spare(&self, path: &Path) -> anyhow::Result<()> {
        let disk = Disk::open_to_write(path)?;
        let spare = Superblock::spare(&Disk::open_to_read(&self.device)?, disk.size())?;
        Superblock::erase(&disk)?;
        if let Some(spare) = spare {
            disk.write(spare.place, &spare.bytes)?;
            disk.sync()?;
        }
        Ok(())
    }

    /// Waits briefly until the guest's md has dropped the copy `own`. md does that at the first write after the disk is
    /// gone.
    fn await_loss_of(&self, own: &Superblock) -> anyhow::Result<bool> {
        Polling::new(LOSS_NOTICE_TIMEOUT, POLL_INTERVAL)
            .try_until(|| Ok(superblock(&self.device)?.is_some_and(|newest| newest.has_dropped(own))))
    }
}

fn is_empty(path: &Path) -> anyhow::Result<bool> {
    let start = Disk::open_to_read(path).and_then(|disk| disk.read(0, ZEROED_START_BYTES));
    Ok(start.with_context(|| path.display().to_string())?.iter().all(|byte| *byte == 0))
}
