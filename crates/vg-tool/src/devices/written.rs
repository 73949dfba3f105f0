//! Hands the map of a raid1 volume's changes from one activation to the next, see [`replica::changes`]. A failure here
//! costs only the map: the next backup then reads everything.

use std::io;

use lvm2_format::{Lv, Vg};
use nines_proto::ctl::Client;
use nines_proto::records::mirrors::Stored;
use replica::changes::{Counters, Map};

use super::{Mapper, legs_uuid, top};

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
    /// Nothing may write to the volume any more. The counters of a parked volume lack the writes of other hosts.
    pub fn read(mapper: &dyn Mapper, vg: &Vg, lv: &Lv) -> Option<Self> {
        let counters = counters(mapper, vg, lv);
        let id = vg.id_of(lv);
        if !vg.is_clustered() || lv.kind() != "raid1" || !counters.exist() {
            return None;
        }
        if top(mapper, vg, lv).ok()??.is_parked {
            return None;
        }
        let mut client = Client::connect(None).ok()?;
        let map = counters.add_to(Map::get(&mut client, &id, false)?)?;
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
