//! Writes new metadata to the disks of a group, and erases the metadata on disks that have left the group.

use std::collections::BTreeMap;

use lvm2_edit::{Disk, check_fit};
use lvm2_format::{Id, Vg};
use nines_proto::records::groups::Space;

use crate::args::stop::{Result, Stop};
use crate::changes::pv::replaced;
use crate::changes::session::Session;
use crate::changes::transaction::commit::Writer;
use crate::cluster::lock::{Cluster, still_locked};
use crate::cluster::reach::Reached;
use crate::cluster::seqno::{Newest, space};
use crate::disks::groups::World;
use crate::disks::{archive, backup};

/// Metadata that is on the disks, and that no reader sees yet.
pub struct Precommitted {
    pub writer: Writer,
    /// The group's name.
    group: String,
    /// The cluster's record of the group. `None` for a local group.
    newest: Option<Newest>,
    /// The ids of the disks that did not get the metadata, because they are missing or were replaced.
    behind: Vec<Id>,
    /// The size and the free space of each host's disks, for the cluster's record.
    hosts: BTreeMap<String, Space>,
    /// The disks that this host could reach when the other hosts' reports were checked.
    reached: Reached,
}

impl Precommitted {
    /// Commits the metadata, which makes it visible to readers.
    ///
    /// # Errors
    /// No disk has reported a successful write.
    pub fn commit(mut self, session: &Session, lock: Option<&Cluster>) -> Result<Written> {
        let failed = self.writer.commit(&self.group, session.say, lock)?;
        let missing_before = self.reached.missing.len();
        self.reached.note_failed(&failed);
        let still_reached = if self.reached.missing.len() > missing_before { Some(self.reached) } else { None };
        let behind = self.behind.into_iter().chain(failed).collect();
        Ok(Written { newest: self.newest, hosts: self.hosts, behind, still_reached })
    }
}

/// Metadata that is committed on the disks, except on those that are `behind`.
#[must_use = "the cluster has to record the metadata before any device follows it"]
pub struct Written {
    newest: Option<Newest>,
    behind: Vec<Id>,
    hosts: BTreeMap<String, Space>,
    /// The disks that are still in reach, if the commit has lost some. The hosts' reports must then be checked again.
    still_reached: Option<Reached>,
}

impl Written {
    /// Whether all disks have the new metadata. Then devices may be changed even if the cluster cannot record it.
    #[must_use]
    pub fn is_everywhere(&self) -> bool {
        self.behind.is_empty()
    }

    /// Records `vg` as the newest metadata of a clustered group.
    ///
    /// # Errors
    /// The cluster has no majority, or this host has lost disks during the commit that the others need.
    pub fn record(self, vg: &Vg) -> Result<()> {
        let behind = self.behind.iter().map(Id::to_string).collect();
        let Some(newest) = self.newest else { return Ok(()) };
        let may_record = self.still_reached.as_ref().map_or(Ok(()), Reached::check);
        let recorded = may_record.and_then(|()| newest.commit(vg, behind, self.hosts));
        recorded.map_err(|stop| stop.then(format_args!("VG {} has changed on its disks nevertheless.", vg.name)))
    }
}

/// Gives `vg` its next sequence number, and precommits it on its disks, except the replaced disks in `left_out`.
///
/// # Errors
/// The write has failed, and the group is unchanged.
pub fn precommit(
    open: fn(&World, &[usize]) -> Result<Writer>,
    session: &Session,
    world: &World,
    vg: &mut Vg,
    left_out: &[Id],
    lock: Option<&Cluster>,
) -> Result<Precommitted> {
    vg.seqno = vg
        .seqno
        .checked_add(1)
        .ok_or_else(|| Stop::failed(format_args!("VG {}: the metadata's seqno is at its maximum", vg.name)))?;
    let devices = world.devices_of(vg);
    let used = vg.used();
    for (index, (pv, device)) in vg.pvs.iter_mut().zip(&devices).enumerate() {
        // A disk can fail while the command runs. The group must then still be written to the others.
        let Some(device) = device else { continue };
        pv.device = world.pvs[*device].device.name();
        // Clear the mark of a disk that was away during an earlier change: without volumes, it has no stale data.
        if !used.iter().any(|(pv, _, _)| *pv == index) {
            pv.flags.set(lvm2_format::vg::PV_FLAGS, "MISSING", false);
        }
    }
    let is_unwritable = |at: &usize| world.groups.iter().any(|it| it.unwritable.contains(&world.pvs[*at].label.id));
    let present = replaced::adopt(session, world, vg, left_out)?;
    let (unwritable, disks): (Vec<_>, Vec<_>) = present.into_iter().partition(is_unwritable);
    for name in unwritable.into_iter().map(|at| world.pvs[at].device.name()) {
        session
            .say
            .warning(format_args!("Failed to commit VG {}: {name}: takes no writes. Replace that disk.", vg.name));
    }

    let mut writer = open(world, &disks)?;
    writer.set_used(true);
    // As with LVM2, `--vgmetadatacopies all` is carried out once, and not stored.
    if vg.metadata_copies == u32::MAX {
        writer.use_spares(u32::MAX, 0);
        vg.metadata_copies = 0;
    }
    still_locked(lock, &vg.name)?;
    let mut newest = if vg.is_clustered() { Some(Newest::read(vg)?) } else { None };
    if let Some(newest) = &newest {
        newest.renumber(vg)?;
    }
    let description = format!("Write from {}.", session.host.command);
    let used = writer.precommit(vg, &session.host, &description, lock)?;
    let old = world.groups.iter().find(|group| group.vg.id == vg.id).map(|group| &*group.vg);
    let mut reached = Reached::of(world, old.unwrap_or(vg));
    if let Some(newest) = &mut newest {
        // The storage link may have failed since the group was opened.
        reached.note_failed(&writer.failed());
        reached.check()?;
        newest.begin(old, vg, used)?;
    }
    let behind = vg.pvs.iter().zip(devices).filter(|(_, device)| device.is_none_or(|at| !disks.contains(&at)));
    let hosts = newest.as_ref().map(|_| space(world, vg, &disks)).unwrap_or_default();
    let behind = behind.map(|(pv, _)| pv.id).collect();
    Ok(Precommitted { writer, group: vg.name.clone(), newest, behind, hosts, reached })
}

/// Writes `vg` over the metadata on its disks, even if that is damaged, and erases the group on the disks `outdated`.
/// `old` is the present group, if it can be read. The caller has the group's locks. `left_out` is as for [`precommit`].
///
/// # Errors
/// A disk does not fit `vg`, or cannot be written. The group is as it was.
pub fn rewrite(
    session: &Session,
    world: &World,
    old: Option<&Vg>,
    mut vg: Vg,
    outdated: &[usize],
    left_out: &[Id],
    lock: Option<&Cluster>,
) -> Result<()> {
    let devices = world.devices_of(&vg);
    for (pv, found) in vg.pvs.iter().zip(&devices).filter_map(|(pv, device)| Some((pv, &world.pvs[(*device)?]))) {
        check_fit(&vg, pv, Disk { device: &found.device.name(), size: found.size, label: &found.label })?;
    }
    let mut leaving = old.map(|old| left(world, old, &vg)).unwrap_or_default();
    leaving.extend(world.unowned(outdated).into_iter().filter(|pv| !devices.contains(&Some(*pv))));
    if session.is_test {
        return Ok(());
    }
    if let Some(old) = old {
        archive::archive(&session.conf, &session.host, old)?;
        // Readers use the highest sequence number, so the new text needs a higher number than every text on the disks.
        vg.seqno = vg.seqno.max(old.seqno);
    }
    let precommitted = precommit(Writer::open_for_repair, session, world, &mut vg, left_out, lock)?;
    let written = precommitted.commit(session, lock)?;
    written.record(&vg)?;
    release(session, world, &leaving, &vg.name, lock);
    backup::backup(&session.conf, &session.host, &vg, session.say);
    Ok(())
}

/// The indexes in [`World::pvs`] of the disks that are in `old`, but not in `new`.
pub fn left(world: &World, old: &Vg, new: &Vg) -> Vec<usize> {
    let kept = world.devices_of(new);
    // Skip a disk that has joined another group since `old` was written.
    let is_ours = |pv: &usize| {
        let listing = world.groups.iter().filter(|group| group.devices.contains(&Some(*pv))).map(|group| &group.vg);
        world.pvs[*pv].areas.iter().flat_map(|area| &area.text).chain(listing).all(|vg| vg.id == old.id)
    };
    world.devices_of(old).into_iter().filter(|pv| !kept.contains(pv)).flatten().filter(is_ours).collect()
}

/// Erases the metadata on disks that have left the group. A failure is only a warning: the change is committed.
pub fn release(session: &Session, world: &World, pvs: &[usize], group: &str, lock: Option<&Cluster>) {
    if let Err(stop) = Writer::open(world, pvs).and_then(|mut writer| writer.remove(group, lock)) {
        session.say.warning(format_args!("A disk that has left VG {group} still has its metadata: {}", stop.message));
    }
}
