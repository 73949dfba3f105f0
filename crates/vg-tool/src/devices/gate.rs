//! The gate in front of an active volume: a dm-multipath device that queues failed I/O (see the crate `replica`). The
//! volume's own device is the gate, and a second device behind it has the real table.
//!
//! A gate gets a new table only when the volume's length changes, and only by a suspension without a flush. The kernel
//! then hands the requests that wait in the gate to the new table (Linux, `drivers/md/dm-mpath.c`, `__must_push_back`).
//!
//! A thin volume or a snapshot with a gate has further gates below it, in front of each layer with extents.

use std::io;

use lvm2_format::{Lv, Vg};
use nines_sys::dm::Target;
use replica::gate::{BEHIND, FAIL, HELD, HOLDS, passes_errors};

use super::settle::Work;
use super::snapshot::{COW, REAL};
use super::{Mapper, dm_uuid, own_uuid};
use crate::args::stop::{Context, Result};

/// The kernel parameter for how many seconds writes wait in a full thin pool. 0 means no timeout.
const FULL_POOL: &str = "/sys/module/dm_thin_pool/parameters/no_space_timeout";

/// The word in a gate's status for a path that has failed.
const PATH_FAILED: &str = "F";

/// Whether this is the table of a gate.
pub fn is_gate_table(table: &[Target]) -> bool {
    table.iter().any(|target| target.kind == "multipath")
}

/// Whether an active volume has a gate.
///
/// # Errors
/// The kernel does not answer.
pub fn is_there(mapper: &dyn Mapper, vg: &Vg, lv: &Lv) -> io::Result<bool> {
    Ok(mapper.status(&dm_uuid(vg, lv))?.is_some() && is_gate_table(&mapper.table(&dm_uuid(vg, lv))?))
}

/// Whether xen-standby holds the writes to the device `uuid`.
///
/// # Errors
/// The kernel does not answer.
pub fn is_held(mapper: &dyn Mapper, uuid: &str) -> io::Result<bool> {
    Ok(mapper.status(&format!("{uuid}{HELD}"))?.is_some())
}

/// Sets whether the volume's gate, if it has one, queues failed requests.
///
/// # Errors
/// The kernel refuses.
pub fn set_queueing(mapper: &dyn Mapper, vg: &Vg, lv: &Lv, queues: bool) -> io::Result<()> {
    if is_there(mapper, vg, lv)? && !is_held(mapper, &dm_uuid(vg, lv))? {
        mapper.message(&dm_uuid(vg, lv), if queues { HOLDS } else { FAIL })?;
    }
    Ok(())
}

/// Whether a gate can keep its table `live` when the volume has `length` sectors. A gate that passes errors on keeps
/// its old length, because a new table would make it queue requests again.
///
/// # Errors
/// The kernel does not answer.
pub fn stays(mapper: &dyn Mapper, uuid: &str, live: &[Target], length: u64) -> io::Result<bool> {
    if live.iter().map(|target| target.length).sum::<u64>() == length || is_held(mapper, uuid)? {
        return Ok(true);
    }
    Ok(!has_word(live, HOLDS) && has_word(&mapper.state(uuid)?, PATH_FAILED))
}

/// Makes writes wait in a full pool until it is extended. Otherwise they fail with ENOSPC, which no gate holds (Linux,
/// `blk_path_error`). The kernel has only one such setting for all pools.
///
/// # Errors
/// The kernel refuses.
pub fn keep_writes_in_full_pools() -> io::Result<()> {
    std::fs::write(FULL_POOL, "0").map_err(|error| io::Error::new(error.kind(), format!("{FULL_POOL}: {error}")))
}

/// The uuids of the lowest layers of a family, which can be gates: a pool's data and metadata, or an origin's `-real`.
fn below(vg: &Vg, root: &Lv) -> Vec<String> {
    if root.is_pool() {
        return vg.parts(root).into_iter().map(|part| own_uuid(vg, part)).collect();
    }
    vec![dm_uuid(vg, root) + REAL]
}

/// The table of the device `uuid`. Empty unless it also has a `-path` device, as every gate has.
fn table_before_path(mapper: &dyn Mapper, uuid: &str) -> io::Result<Vec<Target>> {
    let has_both = mapper.status(&format!("{uuid}{BEHIND}"))?.is_some() && mapper.status(uuid)?.is_some();
    if has_both { mapper.table(uuid) } else { Ok(Vec::new()) }
}

/// Whether a gate below the family's pool or origin is queueing requests because its disk has failed.
///
/// # Errors
/// The kernel does not answer.
pub fn waits_below(mapper: &dyn Mapper, vg: &Vg, root: &Lv) -> io::Result<bool> {
    for uuid in below(vg, root) {
        let table = table_before_path(mapper, &uuid)?;
        if is_gate_table(&table) && !passes_errors(&table) && has_word(&mapper.state(&uuid)?, PATH_FAILED) {
            return Ok(true);
        }
    }
    Ok(false)
}

/// Whether a gate below the family's pool or origin passes I/O errors on, and no longer queues requests.
///
/// # Errors
/// The kernel does not answer.
pub fn passes_errors_below(mapper: &dyn Mapper, vg: &Vg, root: &Lv) -> io::Result<bool> {
    for uuid in below(vg, root) {
        if passes_errors(&table_before_path(mapper, &uuid)?) {
            return Ok(true);
        }
    }
    Ok(false)
}

/// Removes the `-path` devices that are left when the kernel has refused to create the lower gates of a family.
///
/// # Errors
/// The kernel refuses.
pub fn remove_unfinished(work: &Work<'_>, vg: &Vg, root: &Lv) -> Result<()> {
    let stores = vg.with_dependents(root).into_iter().map(|lv| dm_uuid(vg, lv) + COW);
    for uuid in below(vg, root).into_iter().chain(stores) {
        if !is_gate_table(&table_before_path(work.mapper, &uuid).at(&root.name)?) {
            work.remove(&(uuid + BEHIND))?;
        }
    }
    Ok(())
}

fn has_word(table: &[Target], word: &str) -> bool {
    table.iter().any(|target| target.params.split(' ').any(|other| other == word))
}
