//! The key `xen/stalls/NODE`: the volumes of a host whose I/O, resync or move makes no progress. vg-keeper writes the
//! key, and deletes it when nothing is stalled. cluster-stat shows the key, but no program acts on it.

use serde::{Deserialize, Serialize};

/// The file with the disks whose failed flush has cost a resync in the last day. Its removal ends their reports.
pub const UNFLUSHED: &str = "/run/vg-keeper/unflushed";

/// One volume that stands still. The key's value is a list of these entries.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Stall {
    pub kind: Stalled,
    /// As VG/LV, or the name of the group for [`Stalled::Work`], or that of the disk for [`Stalled::Flush`].
    pub volume: String,
    /// The host that has the disk, or the error for [`Stalled::Work`]. Empty if it is not known.
    #[serde(default)]
    pub detail: String,
}

/// What stands still.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Stalled {
    /// Requests are queued in the volume's gate (a device-mapper device in front of it), because its disk has failed
    /// and the guest cannot go on without that disk.
    Gate,
    /// A disk's driver neither finishes nor fails its requests.
    Driver,
    /// The kernel's resync of a leg makes no progress, or has stopped.
    Resync,
    /// A move or a rebuild, which `vg-tool vgchange --poll y` carries out, keeps failing.
    Work,
    /// A disk has failed to flush its cache. Version 0.6.0 lists in the detail the volumes that later ones record in
    /// [`super::unflushed`].
    Flush,
    /// A mirror stays suspended, because the vg-tool that changes it does not end.
    Change,
    /// A write to a mirror takes over ten seconds, because the disk of a leg is slow.
    Slow,
    /// A kind that only later versions know.
    #[serde(other)]
    Other,
}
