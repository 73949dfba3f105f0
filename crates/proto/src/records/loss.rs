//! The input of `cluster-stat forecast`. Before vg-tool changes a volume group, it asks what the change would mean for
//! the guests, of which it knows nothing itself. It sends a [`Loss`] as JSON, and gets one sentence on each line.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

/// The volumes and mirror copies that a change of a group affects. Each is named by the UUIDs of group and volume.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Loss {
    /// These lose their data, or leave their mirror.
    pub gone: BTreeSet<String>,
    /// These move to the disks of another host, whose name is the value.
    pub moved: BTreeMap<String, String>,
}
