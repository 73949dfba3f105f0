//! Gives an active volume a new table while it is in use.

use lvm2_format::Lv;

use super::{Activation, dm_uuid, flush, gate, targets};
use crate::stop::{Context, Result, Stop};

impl Activation<'_> {
    /// Checks that an active volume has no gate. The kernel suspends a device to change its table, and then the
    /// requests that wait in a gate fail. A check that none waits would not help, because a disk can fail at any
    /// moment.
    ///
    /// # Errors
    /// The volume has a gate, or the kernel does not answer.
    pub fn check_no_gate(&self, lv: &Lv) -> Result<()> {
        let name = format!("{}/{}", self.group.vg.name, lv.name);
        if gate::is_there(self.mapper, &self.group.vg, lv).at(&name)? {
            return Err(Stop::failed(format_args!("Logical volume {name} is behind a gate, and cannot change there."))
                .then(format_args!("Shut down its domain, or deactivate it first: lvchange -an {name}")));
        }
        Ok(())
    }

    /// Makes the device of the volume map the segments of `lv`. Does nothing if the volume is not active here.
    ///
    /// # Errors
    /// The volume has a gate, or the kernel refuses the table.
    pub fn reload(&self, lv: &Lv) -> Result<()> {
        let name = format!("{}/{}", self.group.vg.name, lv.name);
        let uuid = dm_uuid(&self.group.vg, lv);
        let Some(info) = self.mapper.status(&uuid).at(&name)? else { return Ok(()) };
        self.check_no_gate(lv)?;
        let targets = targets(self.world, self.group, lv, flush::sink)?;
        // One call suspends the device, swaps the tables and resumes, so a crash cannot leave it suspended.
        let loaded = self.mapper.load(&uuid, &targets, info.read_only).and_then(|()| self.mapper.resume(&uuid));
        loaded.map(drop).at(format_args!("{name}: the kernel refuses its new table"))
    }
}
