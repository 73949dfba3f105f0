//! Prepares the clean shutdown of a `raid1` table.
//!
//! No bit may stay set in md's write-intent bitmaps, because the next activation would take that for a crash, and
//! resync. A table that has run a resync may never clear some bits, so it is first replaced by a new table.

use lvm2_format::{Lv, Vg};
use replica::host_raid::{Health, Top};

use super::settle::Work;
use super::{Activation, legs_uuid, top};
use crate::args::say::error;
use crate::args::stop::{Context, Result};

impl Activation<'_> {
    /// Replaces a table that [keeps the bits](Top::keeps_bits) of its resync, unless vg-keeper has done so already. The
    /// next table is made from the running one, because the metadata of a deactivation may be stale.
    pub(super) fn clear_resync_bits(&self, work: &mut Work<'_>, vg: &Vg, lv: &Lv) -> Result<()> {
        if !vg.is_clustered() {
            return Ok(());
        }
        let keeps_bits = top(self.mapper, vg, lv)?.as_ref().is_some_and(Top::keeps_bits);
        if !keeps_bits {
            return Ok(());
        }
        let uuid = legs_uuid(vg, lv);
        work.pause(&uuid, false)?;
        // The suspension has written to each leg, and md may have dropped one for that.
        let status = top(self.mapper, vg, lv)?;
        let table = self.mapper.table(&uuid).at(&lv.name)?;
        if let Some(status) = status
            && status.parts.values().all(|health| *health != Health::Dead)
            && let Some(target) = table.first()
            && let Some(next) = status.successor(target)
            && let Err(why) = self.mapper.load(&uuid, &[next], false)
        {
            error(format_args!("WARNING: The next start of {}/{} begins with a resync: {why}", vg.name, lv.name));
        }
        self.mapper.resume(&uuid, false).map(drop).at(&lv.name)
    }
}
