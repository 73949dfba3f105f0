//! The gate in front of an active volume (see the crate `copies`). The volume's table is in a second device, and its
//! own device has a table that sends everything there.
//!
//! A gate gets a new table only when the volume's length changes, and only by a suspension without a flush. The kernel
//! then hands the requests that wait in the gate to the new table (Linux, `drivers/md/dm-mpath.c`, `__must_push_back`).

use std::io;

use lvm2_format::{Lv, Vg};
use nines_sys::dm::Target;

use super::{Mapper, dm_uuid};

pub fn is_one(table: &[Target]) -> bool {
    table.iter().any(|target| target.kind == "multipath")
}

/// Whether an active volume has a gate.
///
/// # Errors
/// The kernel does not answer.
pub fn is_there(mapper: &dyn Mapper, vg: &Vg, lv: &Lv) -> io::Result<bool> {
    Ok(mapper.status(&dm_uuid(vg, lv))?.is_some() && is_one(&mapper.table(&dm_uuid(vg, lv))?))
}

/// Whether a gate with the table `live` keeps it, in front of a volume of `length` sectors. A new table would make a
/// gate hold again that was let go, so such a gate keeps its old length.
///
/// # Errors
/// The kernel does not answer.
pub fn stays(mapper: &dyn Mapper, uuid: &str, live: &[Target], length: u64) -> io::Result<bool> {
    let has = |table: &[Target], word| table.iter().any(|target| target.params.split(' ').any(|other| other == word));
    if live.iter().map(|target| target.length).sum::<u64>() == length {
        return Ok(true);
    }
    Ok(!has(live, "queue_if_no_path") && has(&mapper.state(uuid)?, "F"))
}
