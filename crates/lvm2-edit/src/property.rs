//! On/off properties of groups and volumes. LVM2 stores them as lists of flags. Some flags, such as `NOAUTOACTIVATE`,
//! mean that a property is off.

use lvm2_format::vg::{LV_FLAGS, LV_STATUS, PV_STATUS, VG_FLAGS, VG_STATUS};
use lvm2_format::{Lv, Vg};

use crate::keys::find_mut;
use crate::refusal::Refusal;

/// A property of a group.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum GroupProperty {
    /// Commands take cluster locks before they use the group.
    Clustered,
    /// Hosts activate the group's volumes when they start.
    AutoActivation,
    /// Disks may be added and removed.
    Resizeable,
    /// The disks are on their way to another host, and nobody may use the group.
    Exported,
}

/// A property of a volume.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum VolumeProperty {
    Writeable,
    /// The volume is activated only if the user asks for it with `-K`.
    ActivationSkip,
    /// Hosts activate the volume when they start.
    AutoActivation,
    /// Writes to a full pool fail at once.
    ErrorWhenFull,
}

impl VolumeProperty {
    /// Switches the property of one volume on or off.
    pub fn set(self, lv: &mut Lv, on: bool) {
        match self {
            Self::Writeable => lv.status.set(LV_STATUS, "WRITE", on),
            Self::ActivationSkip => lv.flags.set(LV_FLAGS, "ACTIVATION_SKIP", on),
            Self::AutoActivation => lv.flags.set(LV_FLAGS, "NOAUTOACTIVATE", !on),
            Self::ErrorWhenFull => lv.flags.set(LV_FLAGS, "ERROR_WHEN_FULL", on),
        }
    }
}

/// Switches a property of the group on or off.
#[must_use]
pub fn set_group(mut vg: Vg, property: GroupProperty, on: bool) -> Vg {
    match property {
        GroupProperty::Clustered => vg.status.set(VG_STATUS, "CLUSTERED", on),
        GroupProperty::Resizeable => vg.status.set(VG_STATUS, "RESIZEABLE", on),
        GroupProperty::Exported => {
            vg.status.set(VG_STATUS, "EXPORTED", on);
            for pv in &mut vg.pvs {
                pv.status.set(PV_STATUS, "EXPORTED", on);
            }
        }
        GroupProperty::AutoActivation => vg.flags.set(VG_FLAGS, "NOAUTOACTIVATE", !on),
    }
    vg
}

/// Makes the group clustered, or local to the host with `system_id`. A clustered group has no system id, because an id
/// would lock the other hosts out.
#[must_use]
pub fn set_clustered(vg: Vg, on: bool, system_id: Option<String>) -> Vg {
    // Some versions of LVM2 also wrote the lock type `clvm` into clustered groups.
    let vg = Vg { system_id: if on { None } else { system_id }, lock_type: None, ..vg };
    set_group(vg, GroupProperty::Clustered, on)
}

/// Switches a property of the volume `name` on or off.
///
/// # Errors
/// The group has no such volume.
pub fn set_volume(mut vg: Vg, name: &str, property: VolumeProperty, on: bool) -> Result<Vg, Refusal> {
    property.set(find_mut(&mut vg, name)?, on);
    Ok(vg)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_property_switched_on_and_off_leaves_the_group_as_it_was() {
        let vg = crate::samples::group();
        for (property, word, with_word) in [
            (VolumeProperty::Writeable, "WRITE", true),
            (VolumeProperty::ActivationSkip, "ACTIVATION_SKIP", true),
            (VolumeProperty::AutoActivation, "NOAUTOACTIVATE", false),
        ] {
            let set = |vg, on| set_volume(vg, "a", property, on).unwrap();
            let has = |vg: &Vg| vg.lvs[0].status.has(word) || vg.lvs[0].flags.has(word);
            let on = set(vg.clone(), true);
            let off = set(vg.clone(), false);
            assert_eq!((has(&on), has(&off)), (with_word, !with_word), "{word}");
            assert!(set(on.clone(), false) == off && set(off, true) == on, "{word}");
        }
        let clustered = set_group(vg.clone(), GroupProperty::Clustered, true);
        assert!(clustered.is_clustered() && set_group(clustered, GroupProperty::Clustered, false) == vg);
        assert!(set_volume(vg, "none", VolumeProperty::Writeable, true).is_err());
    }
}
