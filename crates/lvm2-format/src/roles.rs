//! The role of each logical volume in its group, such as a mirror's copy. LVM2 does not write roles into the metadata.
//! They follow from which volume refers to which.

use std::collections::HashMap;

use crate::vg::{Lv, Vg};

/// The role of a volume.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Role {
    /// A volume that is not a part of another one.
    Plain,
    /// One copy of a mirror's data, or a part of a RAID volume's data.
    Image,
    MirrorLog,
    RaidMeta,
    PoolData,
    PoolMeta,
    /// A volume that has snapshots.
    Origin,
    /// The copy-on-write store of a snapshot. This volume has the snapshot's name.
    Snapshot,
    /// A snapshot whose changes are being merged into its origin. Nobody may use it any more.
    Merging,
    /// The hidden volume that connects a snapshot with its origin.
    Tie,
    /// Spare metadata of thin pools.
    Spare,
    Pvmove,
    /// A part of another volume, in a way that this library does not know.
    Component,
}

/// The roles of all volumes of a group.
#[derive(Debug)]
pub struct Roles {
    /// The role of each volume, by its name. Plain volumes are not listed.
    roles: HashMap<String, Role>,
    /// The name of each snapshot's origin, by the name of the snapshot.
    origins: HashMap<String, String>,
}

impl Roles {
    /// The roles in this group. They are cached in the group until its volumes change.
    #[must_use]
    pub fn of(vg: &Vg) -> &Self {
        vg.lvs.roles.get_or_init(|| Self::find(vg))
    }

    fn find(vg: &Vg) -> Self {
        let mut roles = HashMap::new();
        let mut origins = HashMap::new();
        let known = |name: &str| vg.lv(name).is_some();
        for lv in vg.lvs.special() {
            if lv.status.has("PVMOVE") {
                roles.insert(lv.name.as_str(), Role::Pvmove);
            }
            if lv.name.ends_with("_pmspare") {
                roles.insert(lv.name.as_str(), Role::Spare);
            }
            for segment in &lv.segments {
                let Some(keys) = segment.keys() else { continue };
                let name = |key: &str| keys.value(key).and_then(|value| value.as_text());
                let list = |key: &str| {
                    let cells = keys.value(key).map(|value| value.as_list()).unwrap_or_default();
                    cells.iter().filter_map(|cell| cell.as_text()).filter(|name| known(name)).collect::<Vec<_>>()
                };
                match segment.kind() {
                    "mirror" if !lv.status.has("PVMOVE") => {
                        roles.extend(list("mirrors").into_iter().map(|leg| (leg, Role::Image)));
                        roles.extend(name("mirror_log").map(|log| (log, Role::MirrorLog)));
                    }
                    "snapshot" => {
                        roles.insert(lv.name.as_str(), Role::Tie);
                        let store = match name("cow_store") {
                            Some(store) => Some((store, Role::Snapshot)),
                            None => name("merging_store").map(|store| (store, Role::Merging)),
                        };
                        if let Some(origin) = name("origin")
                            && let Some((store, role)) = store
                        {
                            roles.insert(origin, Role::Origin);
                            roles.insert(store, role);
                            origins.insert(store, origin);
                        }
                    }
                    "thin-pool" => {
                        roles.extend(name("metadata").map(|meta| (meta, Role::PoolMeta)));
                        roles.extend(name("pool").map(|data| (data, Role::PoolData)));
                    }
                    "thin" => {
                        origins.extend(name("origin").map(|origin| (lv.name.as_str(), origin)));
                        roles.extend(name("external_origin").map(|origin| (origin, Role::Origin)));
                    }
                    kind if kind.starts_with("raid") => {
                        for part in list("raids").into_iter().chain(list("raid0_lvs")) {
                            let role = if part.contains("_rmeta_") { Role::RaidMeta } else { Role::Image };
                            roles.insert(part, role);
                        }
                    }
                    // This library does not know the segment type. The volumes that it names count as internal parts.
                    _ => {
                        for node in &keys.0 {
                            let crate::text::Content::Value(value) = &node.content else { continue };
                            let named = value.as_list().iter().filter_map(|cell| cell.as_text());
                            roles.extend(named.filter(|name| known(name)).map(|name| (name, Role::Component)));
                        }
                    }
                }
            }
        }
        Self {
            roles: roles.into_iter().map(|(name, role)| (name.into(), role)).collect(),
            origins: origins.into_iter().map(|(name, origin)| (name.into(), origin.into())).collect(),
        }
    }

    #[must_use]
    pub fn role(&self, lv: &Lv) -> Role {
        self.roles.get(lv.name.as_str()).copied().unwrap_or(Role::Plain)
    }

    /// Whether `lvs` lists the volume without `--all`.
    #[must_use]
    pub fn is_visible(&self, lv: &Lv) -> bool {
        match self.role(lv) {
            Role::Snapshot => true,
            Role::Tie | Role::Merging => false,
            _ => lv.status.has("VISIBLE"),
        }
    }

    /// The volume that this one is a snapshot of.
    #[must_use]
    pub fn origin(&self, lv: &Lv) -> Option<&str> {
        self.origins.get(&lv.name).map(String::as_str)
    }
}
