//! The orderly end of a `raid1` table. It must leave no bit in the bitmaps, because the next activation would take that for
//! a crash.

use lvm2_format::{Lv, Vg};
use replica::host_raid::{Health, Top};

use super::settle::Work;
use super::{Activation, legs_uuid, top};
use crate::args::say::error;
use crate::args::stop::{Context, Result};

impl Activation<'_> {
    /// Replaces a table that [keeps the bits](Top::keeps_bits) of its resync, if vg-keeper has not come to that yet. The
    /// next table is made from the running one, because the metadata of a deactivation may be stale.
    pub(super) fn shed_bits(&self, work: &mut Work<'_>, vg: &Vg, lv: &Lv) -> Result<()> {
        if !vg.is_clustered() || !top(self.mapper, vg, lv)?.as_ref().is_some_and(Top::keeps_bits) {
            return Ok(());
        }
        let uuid = legs_uuid(vg, lv);
        work.pause(&uuid, false)?;
        // The suspension has written to each leg, and md may have dropped one for that.
        let sound = top(self.mapper, vg, lv)?.filter(|top| top.parts.values().all(|health| *health != Health::Dead));
        let table = self.mapper.table(&uuid).at(&lv.name)?;
        let next = sound.zip(table.first()).and_then(|(top, table)| top.successor(table));
        if let Some(next) = next
            && let Err(why) = self.mapper.load(&uuid, &[next], false)
        {
            error(format_args!("WARNING: The next start of {}/{} begins with a resync: {why}", vg.name, lv.name));
        }
        self.mapper.resume(&uuid, false).map(drop).at(&lv.name)
    }
}
