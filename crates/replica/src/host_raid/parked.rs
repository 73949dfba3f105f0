//! Controls the placeholder device of a parked volume: a mirrored volume that a guest can open on this host while it is
//! still active on another one, as in a migration. The placeholder's table fails every request, so requests wait only
//! while the device is suspended.

use std::io;

use lvm2_format::name::dm_name;
use nines_sys::dm::{By, Control, Event};

use super::Top;
use crate::gate::BEHIND;

/// With this variable, `vg-tool lvchange --refresh` leaves a parked volume alone. A refresh that was meant for its legs may
/// have waited for the command that has parked it, and would take the volume back from the next host.
pub const STAYS: &str = "VG_TOOL_STAYS_PARKED";

/// What becomes of the requests to a parked volume.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Requests {
    /// They wait until the volume is active. This is how `vg-tool lvchange --park` leaves it.
    Wait,
    /// They fail, and so do those that have been waiting. No guest may run on the volume meanwhile.
    Fail,
}

/// Decides about the requests to the volume `vg/lv`. Does nothing unless it is parked on this host.
///
/// # Errors
/// Device-mapper refuses.
pub fn set(vg: &str, lv: &str, requests: Requests) -> io::Result<()> {
    let control = Control::open()?;
    let Some(own) = control.status(By::Name(&dm_name(vg, lv)))? else { return Ok(()) };
    let Some(id) = own.uuid.strip_prefix("LVM-") else { return Ok(()) };
    let is_parked = Top::of(&control, id).is_some_and(|top| top.is_parked);
    if !is_parked {
        return Ok(());
    }
    let behind_gate = control.status(By::Uuid(&format!("{}{BEHIND}", own.uuid)))?;
    let (uuid, event) = match behind_gate {
        Some(behind) => (behind.uuid, Event::HIDDEN),
        None => (own.uuid, Event::NAMED),
    };
    match requests {
        Requests::Wait => control.hold(By::Uuid(&uuid)).map(drop),
        Requests::Fail => control.swap(By::Uuid(&uuid), event).map(drop),
    }
}
