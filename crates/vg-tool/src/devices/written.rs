//! Keeps track of which regions of a raid1 volume were written since its last backup, for incremental backups.
//!
//! While the volume is active, the kernel counts the writes. At a deactivation they are added to a map in the cluster,
//! which the next activation continues (see [`replica::changes`]). A failure here only loses the map: the next backup
//! then reads the whole volume.

use std::io;

use lvm2_format::{Lv, Vg};
use nines_proto::ctl::Client;
use nines_proto::records::mirrors::Stored;
use replica::changes::{Counters, Map};

use super::{Mapper, legs_uuid, top};

/// The kernel's write counters on the device that combines the volume's legs.
pub fn counters<'a>(
    mapper: &'a dyn Mapper,
    vg: &Vg,
    lv: &Lv,
) -> Counters<impl Fn(&str) -> io::Result<String> + use<'a>> {
    let uuid = legs_uuid(vg, lv);
    Counters(move |message: &str| mapper.message(&uuid, message))
}

/// Call this before a write that the counters do not see. Without them the next backup reads the whole volume.
///
/// # Errors
/// The kernel refuses.
pub fn forget_writes(mapper: &dyn Mapper, vg: &Vg, lv: &Lv) -> io::Result<()> {
    counters(mapper, vg, lv).stop_others(None)
}

/// The map with this host's writes, which is not stored yet.
pub struct Written {
    client: Client,
    id: String,
    map: Map,
}

impl Written {
    /// Adds the kernel's counters to the cluster's map, in memory. Nothing may write to the volume any more.
    ///
    /// `None`: there is no map to keep, or the volume is parked, so that its counters lack the writes of other hosts.
    pub fn read(mapper: &dyn Mapper, vg: &Vg, lv: &Lv) -> Option<Self> {
        let counters = counters(mapper, vg, lv);
        let id = vg.id_of(lv);
        if !vg.is_clustered() || lv.kind() != "raid1" || !counters.exist() {
            return None;
        }
        let Ok(Some(status)) = top(mapper, vg, lv) else { return None };
        if status.is_parked {
            return None;
        }
        let mut client = Client::connect(None).ok()?;
        let stored = Map::current(&mut client, &id)?;
        let map = counters.add_to(stored)?;
        Some(Self { client, id, map })
    }

    /// Call this when the table with the legs is gone, so that any further write needs a new revision of their record.
    /// This host must still have the volume's lock.
    pub fn store(mut self) {
        let Ok(stored) = Stored::get(&mut self.client, &self.id) else { return };
        self.map.closed = stored.revision;
        let _ = Map::put(&mut self.client, &self.id, Some(&self.map));
    }
}
