//! `lvconvert --repair`: replaces the legs of a mirrored volume whose disks are lost for good.

use lvm2_edit::{Places, repair_mirror};
use lvm2_format::mirrored::Mirrored;

use super::{hosts, record, warn_of_one_host};
use crate::active::{clear_on_disk, dm_uuid};
use crate::change::{Change, change_opened};
use crate::opened::{Opened, Purpose};
use crate::session::Session;
use crate::stop::{Context, Result, Stop};
use crate::{ranges, values};

/// Moves the parts on missing disks to `devices`, or to any disk of the group.
///
/// # Errors
/// The volume is not mirrored in a clustered group, is active on another host, has no in-sync leg left, or there is no
/// room.
pub fn repair(session: &Session, group: &str, volume: &str, devices: &[String]) -> Result<()> {
    let name = format!("{group}/{volume}");
    let alloc = values::alloc(&session.options, &session.conf)?;
    let opened = Opened::lock_and_read(session, group, Purpose::Repair)?;
    let is_repaired = change_opened(session, opened, |opened| {
        let old = opened.vg();
        let lv =
            old.lv(volume).ok_or_else(|| Stop::failed(format_args!("Failed to find logical volume \"{name}\"")))?;
        let Some(mirrored) = Mirrored::of(&old, lv).filter(|_| old.is_clustered()) else {
            return Err(Stop::failed(format_args!(
                "vg-tool repairs mirrored volumes of clustered groups; {name} is none."
            )));
        };
        let (within, hosts) = (ranges::named(opened, devices)?, hosts(opened));
        let (vg, moved) =
            repair_mirror(&old, volume, &opened.group().missing(), Places { within: &within, hosts: &hosts }, &alloc)?;
        if moved.is_empty() {
            return Ok((Change::Nothing, false));
        }
        opened.lock_alone(lv)?;
        for part in moved.iter().filter_map(|part| vg.lv(part)) {
            if session.need_mapper()?.status(&dm_uuid(&vg, part)).at(&name)?.is_some() {
                return Err(Stop::failed(format_args!("{name} still uses {}, until vg-keeper lets it go.", part.name)));
            }
            clear_on_disk(&opened.world, &vg, part)?;
        }
        record::replace(&old, lv, &mirrored, &moved)?;
        warn_of_one_host(session, &vg, volume, &hosts);
        Ok((Change::Write(opened.with_missing(vg)), true))
    })?;
    if is_repaired {
        session.say.result(format_args!("Faulty devices in {name} successfully replaced."));
    } else {
        session.say.result(format_args!("{name} does not contain devices specified to replace."));
    }
    Ok(())
}
