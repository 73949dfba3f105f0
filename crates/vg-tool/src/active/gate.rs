//! Puts a gate in front of an active volume (see the crate `copies`): its table moves to a second device, and its own
//! device gets a table that sends everything there.

use std::io;
use std::time::{Duration, Instant};

use copies::gate::{BEHIND, table};
use lvm2_format::name::dm_name;
use lvm2_format::{Lv, Vg};
use nines_sys::dm::Target;
use nix::errno::Errno;

use super::{Mapper, dm_uuid};

/// How long others, such as vg-keeper, may have the device behind the gate open.
const OPEN: Duration = Duration::from_secs(5);
const RETRY: Duration = Duration::from_millis(50);

/// Whether an active volume has a gate.
///
/// # Errors
/// The kernel does not answer.
pub fn is_there(mapper: &dyn Mapper, vg: &Vg, lv: &Lv) -> io::Result<bool> {
    Ok(mapper.table(&dm_uuid(vg, lv))?.iter().any(|target| target.kind == "multipath"))
}

/// Puts a gate in front of a volume. Does nothing if the volume has one already: with a new table, the requests that
/// wait in the gate would fail.
///
/// # Errors
/// The kernel refuses, for example because it has no target `multipath`.
pub fn add(mapper: &dyn Mapper, vg: &Vg, lv: &Lv, targets: &[Target], read_only: bool) -> io::Result<()> {
    let uuid = dm_uuid(vg, lv);
    if is_there(mapper, vg, lv)? {
        return Ok(());
    }
    let behind = format!("{uuid}{BEHIND}");
    if mapper.status(&behind)?.is_none() {
        mapper.create(&format!("{}{BEHIND}", dm_name(&vg.name, &lv.name)), &behind)?;
    }
    let added = mapper.load(&behind, targets, read_only).and_then(|()| mapper.resume(&behind)).and_then(|path| {
        let length = targets.iter().map(|target| target.length).sum();
        mapper.load(&uuid, &[table(length, (path.major, path.minor))], read_only)?;
        mapper.resume(&uuid)
    });
    added.map(drop).inspect_err(|_| {
        // Without a gate, nothing uses this device. If it cannot be removed now, it is removed when the volume is
        // deactivated.
        let _ = mapper.remove(&behind);
    })
}

/// Removes what is behind the gate of a volume that has no device any more.
///
/// # Errors
/// The device is in use, or the kernel refuses.
pub fn remove(mapper: &dyn Mapper, vg: &Vg, lv: &Lv) -> io::Result<()> {
    let behind = format!("{}{BEHIND}", dm_uuid(vg, lv));
    let until = Instant::now() + OPEN;
    while mapper.status(&behind)?.is_some() {
        match mapper.remove(&behind) {
            Err(error) if error.raw_os_error() == Some(Errno::EBUSY as i32) && Instant::now() < until => {
                std::thread::sleep(RETRY);
            }
            removed => return removed,
        }
    }
    Ok(())
}
