//! Reads a piece from each leg of a mirrored volume that is active here.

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
        let stored = Stored::get(&mut context.cluster().ok()?.client, id).ok()?;
        let legs: Vec<_> = stored.mirror.legs.into_iter().map(|leg| leg.copy).collect();
        if legs.len() < 2 || !legs.iter().all(Copy::is_in_sync) {
            return None;
        }
        Some(Self { control: Control::open().ok()?, id: id.into(), legs })
    }

    /// `None`: a leg has failed, or cannot be read there.
    pub fn read(&self, (offset, length): (u64, usize)) -> Option<Vec<Vec<u8>>> {
        let ids: Vec<_> = self.legs.iter().map(|leg| leg.id.clone()).collect();
        Legs::find(&self.control, &self.id, &ids)?.read(&(offset..offset + length as u64)).ok()
    }
}
