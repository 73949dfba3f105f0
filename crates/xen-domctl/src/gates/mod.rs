//! Finds the gates in front of a domain's volumes. A gate is a device-mapper device that queues failed requests, so
//! that the guest does not see the error: see [`replica::gate`].
//!
//! A gate is called closed if requests do not pass it: it queues them after an error, or it has been told to fail them.

pub mod abandon;

use nines_proto::records::{Access, Use};
use nines_sys::dm::{By, Control};
use replica::gate::{BEHIND, Gate};

use crate::volume::{Active, CLOSE_TIMEOUT, VgTool};

/// Deactivates the volumes whose gates are still closed from the domain's last run, because a closed gate blocks reads.
/// A shared volume keeps a gate that holds requests, because these requests may belong to other domains.
pub fn remove_closed_gates(vg_tool: &VgTool, volumes: &[Use]) -> anyhow::Result<()> {
    let is_closed = |(used, gate): &(&Use, Gate)| !gate.holds || (gate.failed && used.access == Access::Write);
    let volumes: Vec<_> = gates(volumes).into_iter().filter(is_closed).map(|(used, _)| used.clone()).collect();
    vg_tool.set_all(&volumes, Active::No, CLOSE_TIMEOUT)
}

/// One of these volumes whose requests a gate holds: the volume's own gate, or that of one of its legs.
pub fn held_volume(volumes: &[Use]) -> Option<&Use> {
    let held: Vec<_> = all_gates().iter().filter(|gate| gate.is_waiting()).flat_map(Gate::above).collect();
    volumes.iter().find(|used| held.contains(&used.id))
}

/// The gates of this host. Without device-mapper there are none.
pub fn all_gates() -> Vec<Gate> {
    Control::open().and_then(|control| Gate::all(&control)).unwrap_or_default()
}

/// The gates in front of these volumes.
pub fn gates(volumes: &[Use]) -> Vec<(&Use, Gate)> {
    // Neither an inactive volume nor a raid1 has one. Then the gates of all other guests need not be read.
    let Ok(control) = Control::open() else { return Vec::new() };
    let has_no_gate = |used: &Use| matches!(control.status(By::Uuid(&format!("LVM-{}{BEHIND}", used.id))), Ok(None));
    if volumes.iter().all(has_no_gate) {
        return Vec::new();
    }
    let mut found = Vec::new();
    for gate in all_gates() {
        if let Some(used) = volumes.iter().find(|used| used.id == gate.id) {
            found.push((used, gate));
        }
    }
    found
}
