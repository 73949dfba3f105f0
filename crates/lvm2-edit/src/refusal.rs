//! The error type of this crate.

/// Why a group cannot be changed as asked. Commands print these messages. Most are LVM2's, because scripts match them.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum Refusal {
    #[error("Logical Volume \"{lv}\" already exists in volume group \"{vg}\"")]
    VolumeExists { vg: String, lv: String },
    #[error("Failed to find logical volume \"{vg}/{lv}\"")]
    NoSuchVolume { vg: String, lv: String },
    #[error("Maximum number of logical volumes ({max}) reached in volume group {vg}")]
    TooManyVolumes { vg: String, max: u32 },
    #[error("Volume group \"{vg}\" has insufficient free space ({free} extents): {needed} required.")]
    GroupFull { vg: String, free: u64, needed: u64 },
    #[error("Insufficient suitable allocatable extents for logical volume {lv}: {missing} more required")]
    TooFewExtents { lv: String, missing: u64 },
    #[error("Insufficient suitable contiguous allocatable extents for logical volume {lv}: {missing} more required")]
    NoLongRun { lv: String, missing: u64 },
    #[error(
        "Insufficient suitable allocatable extents for logical volume {lv}: it needs {legs} hosts with {needed} free \
         extents each, or as many disks if there are fewer hosts."
    )]
    NoRoomForLeg { lv: String, legs: usize, needed: u64 },
    #[error(
        "Insufficient suitable allocatable extents for logical volume {0}: its log needs a disk of its own. Use \
         --alloc anywhere, --mirrorlog core or --type raid1."
    )]
    NoRoomForLog(String),
    #[error(
        "Insufficient suitable allocatable extents for logical volume {lv}: no host has {needed} free extents away from \
         its disk and its other copies. Add a disk, or use --alloc anywhere."
    )]
    NoRoomForMove { lv: String, needed: u64 },
    #[error("{device}: cannot resize to {count} extents as later ones are allocated.")]
    LaterExtents { device: String, count: u32 },
    #[error("Insufficient free space: {needed} extents needed, but only {free} available")]
    TooFewFree { needed: u64, free: u64 },
    #[error("Unable to reduce {vg}/{lv} below 1 extent.")]
    NothingLeft { vg: String, lv: String },
    #[error("Logical volume {vg}/{lv} is neither linear nor striped, so vg-tool does not resize it; LVM2 does.")]
    NotLinear { vg: String, lv: String },
    #[error("Logical volume {vg}/{lv} {why}.")]
    Unfit { vg: String, lv: String, why: &'static str },
    #[error("Snapshots of {0} are not supported.")]
    NoSnapshotOf(&'static str),
    #[error("Names of {vg}/{lv} are too long together for device-mapper.")]
    NamesTooLong { vg: String, lv: String },
    #[error("{0} extents are too many for a volume")]
    TooLong(u64),
    #[error("Physical volume '{device}' is already in volume group '{vg}'")]
    PvExists { vg: String, device: String },
    #[error(
        "No space for '{device}' - volume group '{vg}' holds max {max} physical volume(s).\n\
         PV {device} cannot be added to VG {vg}."
    )]
    TooManyPvs { vg: String, device: String, max: u32 },
    #[error("Volume group {0} is not resizeable.")]
    NotResizeable(String),
    #[error("{0}: has room for too many extents; choose a larger extent size with --physicalextentsize")]
    BadPvSize(String),
    #[error("{device} is too small or has another layout: bytes {start} to {end} must be free for extents.")]
    OtherLayout { device: String, start: u64, end: u64 },
    #[error("Failed to find physical volume \"{0}\".")]
    NoSuchPv(String),
    #[error("Physical volume \"{0}\" still in use")]
    PvInUse(String),
    #[error("Can't remove final physical volume \"{device}\" from volume group \"{vg}\"")]
    LastPv { vg: String, device: String },
    #[error("MaxLogicalVolume is less than the current number {count} of LVs for {vg}")]
    LowVolumeLimit { vg: String, count: usize },
    #[error("MaxPhysicalVolumes is less than the current number {count} of PVs for \"{vg}\"")]
    LowPvLimit { vg: String, count: usize },
    #[error("New size {sectors} for {what} not an exact number of new extents.")]
    Inexact { sectors: u64, what: String },
    #[error("Duplicate logical volume name \"{lv}\" in \"{to}\" and \"{from}\"")]
    SameName { lv: String, from: String, to: String },
    #[error("Can't split Logical Volume {0} between two Volume Groups")]
    Torn(String),
    #[error("Cannot move disks from VG {from} to VG {to}: {why}.")]
    Unlike { from: String, to: String, why: &'static str },
}

impl Refusal {
    pub(crate) fn unfit(vg: &lvm2_format::Vg, lv: &str, why: &'static str) -> Self {
        Self::Unfit { vg: vg.name.clone(), lv: lv.to_owned(), why }
    }
}
