//! Lets `xen-domctl set` work on an enrolled domain although one of its volumes no longer exists. The usual checks
//! would refuse that domain, and with it the very command that takes the lost disk out.

use std::path::Path;

use xen_host::domain::Domain;
use xen_host::notes;

use crate::cluster::registry::AOE;
use crate::context::Context;
use crate::volume::DiskLookup;
use crate::volume::paths::may_be_volume;

/// Takes those disks out of `domain` that the enrolled text has too, and whose volumes are gone. Returns their volumes.
pub fn leave_out(context: &Context, domain: &mut Domain, enrolled: &str) -> anyhow::Result<Vec<String>> {
    let mut kept = notes::parse(enrolled.as_bytes(), Path::new(&domain.name), Path::exists)?;
    kept.disks.retain(|disk| domain.disks.contains(disk));
    let DiskLookup { found, removed, .. } = context.vg_tool.look_up(&kept)?;
    for (index, disk) in kept.disks.iter().enumerate() {
        // `removed` lacks the last volume of a group, because the list of volumes then has no word of that group.
        let is_volume = disk.path().is_some_and(|path| may_be_volume(path) && !path.starts_with(AOE));
        if is_volume && found.iter().all(|found| found.disk != index) {
            domain.remove_disk(&disk.specification);
        }
    }
    Ok(removed.into_iter().map(|removed| removed.volume).collect())
}
