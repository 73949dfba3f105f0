//! Reads the same bytes from each leg of a raid1 volume that is active on this host. A normal read returns the data of
//! only one leg, so a backup or a restore uses this to find out whether the legs differ.

use nines_proto::records::copies::Copy;
use nines_proto::records::mirrors::Stored;
use nines_sys::dm::Control;
use replica::legs::Legs;

use crate::context::Context;

/// A mirror whose legs were all in sync when the value was made.
pub struct WholeMirror {
    control: Control,
    id: String,
    pub legs: Vec<Copy>,
}

impl WholeMirror {
    /// `None`: the volume with this id has a stale leg, or the cluster has no record of its legs.
    pub fn of(context: &Context, id: &str) -> Option<Self> {
        let stored = {
            let mut cluster = context.cluster().ok()?;
            Stored::get(&mut cluster.client, id).ok()?
        };
        let legs: Vec<_> = stored.mirror.legs.into_iter().map(|leg| leg.copy).collect();
        if legs.len() < 2 || !legs.iter().all(Copy::is_in_sync) {
            return None;
        }
        let control = Control::open().ok()?;
        Some(Self { control, id: id.into(), legs })
    }

    /// The bytes of each leg, in the order of [`Self::legs`]. `None`: a leg has failed, or cannot be read there.
    pub fn read(&self, offset: u64, length: usize) -> Option<Vec<Vec<u8>>> {
        let ids: Vec<_> = self.legs.iter().map(|leg| leg.id.clone()).collect();
        let legs = Legs::find(&self.control, &self.id, &ids)?;
        legs.read(&(offset..offset + length as u64)).ok()
    }
}
