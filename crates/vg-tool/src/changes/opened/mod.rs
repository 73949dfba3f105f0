//! A volume group that a command has locked and read. Nearly every change and activation starts with an [`Opened`].
//!
//! Opening takes this host's file lock and, for a clustered group, the cluster's lock. It also refuses stale metadata,
//! and finishes what killed commands have left undone. Dropping the value releases the locks.

mod catching_up;
mod voting;

use std::rc::Rc;

use lvm2_edit::{is_reserve, mark_missing, without_tails};
use lvm2_format::{Id, Lv, Vg};
use nines_proto::ctl::Mode;
use nines_proto::records::groups::Standing;

use crate::args::stop::{Context, Result, Stop};
use crate::args::values::LvMode;
use crate::changes::session::{Session, WaitForUdev};
use crate::changes::transaction::commit::Writer;
use crate::changes::transaction::write::{Precommitted, Written, precommit};
use crate::changes::{guest_md, target};
use crate::cluster::lock::{Cluster, FileLock, Kind};
use crate::cluster::reach::Reached;
use crate::cluster::seqno::Newest;
use crate::cluster::unwritable;
use crate::devices::{Activation, Intent, held, limits};
use crate::disks::dev::Device;
use crate::disks::groups::{Group, World};
use crate::disks::{archive, claims, missing};
use catching_up::needs_writing;
use voting::{break_tie, needs_vote};

/// What a command does with the group.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Purpose {
    /// The command writes new metadata. Only a clustered group may lack disks.
    Change,
    /// As `Change`, but a local group may lack disks too. Its new metadata must mark them as missing, or drop them.
    Repair,
    /// As `Repair`, for a group that is exported.
    Import,
    /// As `Change`, and the user may choose this host if no host reaches enough disks.
    Update,
    /// As `Change`, even if the cluster has recorded newer metadata than the reachable disks have. See [`crate::changes::vg::undo`].
    AcceptStale,
    /// As `Change`, and it takes the cluster's lock also for a group that is not clustered yet. Other hosts see a
    /// clustered group as soon as the first disk has the new metadata, and must wait for the other disks.
    MakeClustered,
    /// The command activates and deactivates volumes. The metadata does not change.
    Activate,
    /// The command only deactivates volumes. Stale metadata is good enough for that.
    Deactivate,
}

impl Purpose {
    fn writes(self) -> bool {
        !matches!(self, Self::Activate | Self::Deactivate)
    }
}

/// A locked group.
#[derive(Debug)]
pub struct Opened {
    pub world: World,
    /// The group's index in [`World::groups`].
    at: usize,
    /// The connection that holds the cluster's lock of a clustered group.
    pub cluster: Option<Cluster>,
    /// Whether this command has already saved the old metadata in the archive.
    is_archived: bool,
    /// See [`Session::is_test`].
    is_test: bool,
    /// The volumes that this command has locked for a change. At its end, it unlocks those that are inactive.
    deactivated: Vec<Lv>,
    /// See [`Self::postpone_waiting`].
    postponed: Vec<Id>,
    // Field order matters on drop: udev must finish all names in /dev before another command gets this host's lock.
    _names: WaitForUdev,
    _lock: FileLock,
}

impl Opened {
    /// Locks a group on this host, and a clustered one in the cluster too, then reads it.
    ///
    /// # Errors
    /// The group does not exist, belongs to another host, or cannot be used for this purpose now.
    pub fn lock_and_read(session: &Session, name: &str, purpose: Purpose) -> Result<Self> {
        Self::lock_and_choose(session, name, purpose, |world| match &session.selection {
            Some(selection) => selection.index_of(world, name),
            None => world.index_of(name),
        })
    }

    /// As [`Opened::lock_and_read`]. `choose` returns the index of the group, among those that have this name.
    ///
    /// # Errors
    /// As [`Opened::lock_and_read`].
    pub fn lock_and_choose(
        session: &Session,
        name: &str,
        purpose: Purpose,
        choose: impl Fn(&World) -> Result<usize>,
    ) -> Result<Self> {
        lvm2_format::name::check(name)
            .map_err(|error| Stop::usage(format_args!("Volume group name \"{name}\" is invalid: {error}")))?;
        if purpose.writes() {
            session.check_may_change()?;
        }
        let mut mode = if purpose.writes() { Mode::Pw } else { Mode::Pr };
        let mut cluster: Option<Cluster> = None;
        let lock_name = format!("V_{name}");
        let mut has_waited = false;
        // A start neither reads slow disks, nor tries unwritable ones again: a failing write can take long.
        let mut is_quick = !purpose.writes() && !session.options.has("poll");
        // Which locks are needed shows only after the disks are read. So each `continue` changes something, and starts
        // over.
        loop {
            let file = session.file_lock(&lock_name, Kind::Exclusive)?;
            let scan = if is_quick { World::scan_quickly } else { World::scan };
            let mut world = scan(&session.conf, &session.filter);
            let warn = |world: &World| session.warn(world, |group| group.vg.name == name);
            let at = choose(&world).inspect_err(|_| warn(&world))?;
            let group = &world.groups[at];
            let needs_cluster = group.vg.is_clustered() || purpose == Purpose::MakeClustered;
            if needs_cluster && cluster.is_none() {
                // Waiting for the cluster lock can take long, so release the file lock for other local commands.
                drop(file);
                let mut joined = Cluster::join().map_err(|stop| {
                    Stop::failed(format_args!("Cannot access clustered VG {name}: {}", stop.message))
                })?;
                joined.lock(&lock_name, mode, session.command)?;
                cluster = Some(joined);
                continue;
            }

            // The checks for a write follow in `prepare`, when the disks have caught up.
            let early_purpose = if purpose.writes() { Purpose::Activate } else { purpose };
            check(session, group, early_purpose).inspect_err(|_| warn(&world))?;
            if group.vg.is_exported() && purpose != Purpose::Import {
                return Err(Stop::failed(format_args!("Volume group {name} is exported")));
            }
            let is_recorded = group.vg.is_clustered() && purpose != Purpose::AcceptStale;
            let mut newest = if is_recorded { Some(Newest::read(&group.vg)?) } else { None };
            if !session.is_test
                && let Some(newest) = &mut newest
            {
                let disks = unwritable::find(&world, group, newest, !is_quick);
                world.set_unwritable(at, disks);
            }
            let group = &world.groups[at];
            if world.has_slow() {
                if newest.is_some_and(|newest| newest.standing(&group.vg) != Standing::Newest) {
                    is_quick = false;
                    continue;
                }
                // vg-keeper's next poll updates the disks that have missed a change.
                newest = None;
            }

            let must_write = newest.as_ref().is_some_and(|newest| needs_writing(group, newest));
            if must_write && mode == Mode::Pr {
                mode = Mode::Pw;
                cluster = None;
                continue;
            }
            if let Some(newest) = newest.as_mut().filter(|newest| needs_vote(purpose, &group.vg, newest))
                && let reached = Reached::of(&world, &group.vg)
                && let Some(vote) = reached.lost_vote()?
            {
                if !has_waited {
                    has_waited = true;
                    drop(file);
                    cluster = None;
                    reached.await_reports();
                    continue;
                }
                break_tie(session, purpose, &reached, &vote, newest).inspect_err(|_| warn(&world))?;
            }
            warn(&world);

            if let Some(selection) = &session.selection {
                selection.confirm(session, &world, at)?;
            }
            // The group may have stopped being clustered while this command waited.
            if !needs_cluster {
                cluster = None;
            }
            let opened = Self {
                at,
                cluster,
                is_archived: false,
                is_test: session.is_test,
                deactivated: Vec::new(),
                postponed: Vec::new(),
                _names: session.wait_for_udev(),
                _lock: file,
                world,
            };
            return opened.prepare(session, purpose, newest);
        }
    }

    /// Finishes what earlier commands have left, and checks that the group can be used for the `purpose`.
    fn prepare(mut self, session: &Session, purpose: Purpose, newest: Option<Newest>) -> Result<Self> {
        // Only a deactivation gets here with disks that contradict each other. No table may be built from them.
        if self.group().unsafe_to_change.is_some() {
            return Ok(self);
        }
        if let Some(newest) = newest
            && let Err(stop) = self.catch_up(session, newest)
        {
            return if purpose == Purpose::Deactivate { Ok(self) } else { Err(stop) };
        }
        if let Err(stop) = self.postpone_waiting(session).and_then(|()| self.finish_devices(session)) {
            session.say.warning(format_args!("The work of an earlier command is not finished: {}", stop.message));
        }
        check(session, self.group(), purpose)?;
        if purpose.writes() {
            claims::check_unshared(&self.world, self.group())?;
            // LVM2 or a host of 0.6.0 may have written the group last.
            if let Some(vg) = without_tails(&self.vg()) {
                self.replace(vg);
            }
        }
        Ok(self)
    }

    /// The other hosts that have the volume active. In a local group there are none.
    ///
    /// # Errors
    /// cluster-join does not answer.
    pub fn other_holders(&mut self, lv: &Lv) -> Result<Vec<String>> {
        let vg = self.vg();
        match &mut self.cluster {
            Some(cluster) => cluster.other_holders(&vg, lv),
            None => Ok(Vec::new()),
        }
    }

    /// The ids of the other halves of the guest's mirror that `lv` belongs to. In a local group there are none.
    ///
    /// # Errors
    /// The cluster has no majority.
    pub fn other_copies(&mut self, lv: &Lv) -> Result<Vec<String>> {
        let vg = self.vg();
        match &mut self.cluster {
            Some(cluster) => cluster.other_copies(&vg, lv),
            None => Ok(Vec::new()),
        }
    }

    /// Writes `vg` to the disks of the group.
    ///
    /// # Errors
    /// The write has failed, and the group is unchanged.
    pub fn write(&self, session: &Session, vg: &mut Vg) -> Result<Written> {
        self.precommit(session, vg)?.commit(session, self.cluster.as_ref())
    }

    /// Writes `vg` as precommitted, which readers do not see yet. Replaced disks are skipped, unless they were passed
    /// to [`Opened::adopt`].
    ///
    /// # Errors
    /// As [`Opened::write`].
    pub fn precommit(&self, session: &Session, vg: &mut Vg) -> Result<Precommitted> {
        // A disk that has returned without volumes has no stale data, also if this change gives it a volume.
        let group = self.group();
        for (index, back) in group.vg.pvs.iter().enumerate().filter(|(_, pv)| pv.is_marked_missing()) {
            if !group.missing().contains(&index) {
                *vg = mark_missing(vg.clone(), back.id, false);
            }
        }
        precommit(Writer::open, session, &self.world, vg, &self.group().replaced, self.cluster.as_ref())
    }

    /// Lets the next write give the group's metadata to the disk that has replaced the physical volume `id`.
    pub fn adopt(&mut self, id: Id) {
        self.world.groups[self.at].replaced.retain(|replaced| *replaced != id);
    }

    #[must_use]
    pub fn group(&self) -> &Group {
        &self.world.groups[self.at]
    }

    #[must_use]
    pub fn vg(&self) -> Rc<Vg> {
        Rc::clone(&self.group().vg)
    }

    /// The index in [`Vg::pvs`] of the physical volume on a device. `None`: the device is not in the group.
    #[must_use]
    pub fn member(&self, device: &Device) -> Option<usize> {
        let found = self.world.pv_on(device)?;
        self.group().devices.iter().position(|member| *member == Some(found))
    }

    /// The indexes of a device of the group, in [`Vg::pvs`] and in [`World::pvs`].
    ///
    /// # Errors
    /// The device is not in the group, or counts as missing.
    pub fn present(&self, path: &str) -> Result<(usize, usize)> {
        let found = target::pv(&self.world, path)?;
        let group = self.group();
        let index = group.devices.iter().position(|device| *device == Some(found));
        match index {
            Some(index) if !group.missing().contains(&index) => Ok((index, found)),
            _ => Err(Stop::failed(format_args!("{path} is not in VG {}, or counts as missing there.", group.vg.name))),
        }
    }

    /// Reads the disks again. This is needed before a second write to a disk, and after labelling a disk.
    ///
    /// # Errors
    /// The group is not there any more.
    pub fn read_again(&mut self, session: &Session) -> Result<()> {
        let world = World::scan(&session.conf, &session.filter);
        let vg = self.vg();
        let unwritable = self.group().unwritable.clone();
        self.at = world.groups.iter().position(|group| group.vg.id == vg.id).ok_or("has disappeared").at(&vg.name)?;
        self.world = world;
        self.world.set_unwritable(self.at, unwritable);
        Ok(())
    }

    /// Replaces the cached metadata with `vg`, which was just written. Returns the previous metadata.
    pub fn replace(&mut self, vg: Vg) -> Rc<Vg> {
        let devices = self.world.devices_of(&vg);
        let group = &mut self.world.groups[self.at];
        group.devices = devices;
        std::mem::replace(&mut group.vg, Rc::new(vg))
    }

    /// Marks the missing and the replaced disks as MISSING in `vg`, so that it can be written without them. A clustered
    /// group needs no such flags: see [`crate::cluster::seqno`].
    #[must_use]
    pub fn with_missing(&self, vg: Vg) -> Vg {
        if vg.is_clustered() {
            return vg;
        }
        let group = self.group();
        let pvs = group.vg.pvs.iter().zip(&group.devices);
        let gone = pvs.filter(|(pv, device)| device.is_none() || group.replaced.contains(&pv.id));
        let vg = gone.fold(vg, |vg, (pv, _)| mark_missing(vg, pv.id, true));
        // Skip a sequence number. A host may have committed the next number only to a missing disk, and then died. If
        // that disk comes back, its metadata must count as older.
        Vg { seqno: vg.seqno.saturating_add(group.devices.contains(&None).into()), ..vg }
    }

    /// Archives the metadata before the command changes anything. Calls after the first do nothing.
    ///
    /// # Errors
    /// The copy cannot be written, so nothing may be changed.
    pub fn archive(&mut self, session: &Session) -> Result<()> {
        if !self.is_archived && !self.is_test {
            let mut vg = self.vg();
            if vg.lvs.iter().any(|lv| is_reserve(&lv)) {
                // A restore that undoes the command must not bring its reserve back.
                Rc::make_mut(&mut vg).lvs.retain(|lv| !is_reserve(&lv));
            }
            archive::archive(&session.conf, &session.host, &vg)?;
            self.is_archived = true;
        }
        Ok(())
    }

    /// Everything that is needed to activate and deactivate volumes of the group.
    ///
    /// # Errors
    /// Device-mapper cannot be used, or the command runs in test mode.
    pub fn activation<'a>(&'a mut self, session: &'a Session) -> Result<Activation<'a>> {
        session.refuse_test()?;
        let mapper = session.need_mapper()?;
        let group = &self.world.groups[self.at];
        let cluster = self.cluster.as_mut();
        let accept_stale = session.options.value("accept-stale");
        Ok(Activation {
            conf: &session.conf,
            mapper,
            nodes: &session.nodes,
            world: &self.world,
            group,
            cluster,
            accept_stale,
            has_equal_legs: false,
        })
    }

    /// Leaves the unfinished families whose requests wait for a disk to a later command. Each command would wait for them
    /// in vain, with the group's lock.
    fn postpone_waiting(&mut self, session: &Session) -> Result<()> {
        let vg = self.vg();
        let roots = Intent::unfinished(&session.conf, &vg)?.into_iter();
        self.postponed = roots.filter(|root| waits(session, &vg, root)).map(|root| root.id).collect();
        Ok(())
    }

    /// Makes the devices match the metadata, in every family with an unfinished change by this or an earlier command.
    ///
    /// # Errors
    /// The first failure. The other families are finished nevertheless.
    pub fn finish_devices(&mut self, session: &Session) -> Result<()> {
        let vg = self.vg();
        let mut roots = Intent::unfinished(&session.conf, &vg)?;
        roots.retain(|root| !(self.postponed.contains(&root.id) && waits(session, &vg, root)));
        roots.extend(held(&vg).into_iter().map(|(_, lv)| vg.root(lv)));
        roots.dedup_by_key(|root| root.id);
        if roots.is_empty() || self.is_test || session.mapper().is_none() {
            return Ok(());
        }
        let mut activation = self.activation(session)?;
        let results: Vec<_> = roots.into_iter().map(|root| activation.refresh(root)).collect();
        results.into_iter().collect()
    }

    /// Takes the exclusive cluster lock of a volume's family. If the family has no device when the command ends, the
    /// lock is released.
    ///
    /// # Errors
    /// The family is active on another host.
    pub fn lock_alone(&mut self, lv: &Lv) -> Result<()> {
        let vg = self.vg();
        let Some(cluster) = &mut self.cluster else { return Ok(()) };
        if self.is_test {
            return cluster.check_unlocked(&vg, &[lv], false);
        }
        cluster.lock_lv(&vg, lv, LvMode::Exclusive)?;
        self.deactivated.push(vg.root(lv).clone());
        Ok(())
    }

    /// Deactivates a volume that is about to be removed. No host can activate it until the command ends.
    ///
    /// # Errors
    /// The volume is active on another host, or in use here.
    pub fn deactivate_for_good(&mut self, session: &Session, lv: &Lv) -> Result<()> {
        let vg = self.vg();
        self.lock_alone(lv)?;
        if self.is_test {
            return Ok(());
        }
        if session.has_devices(&vg, lv)? {
            // Without `cluster`, the volume keeps its lock in the cluster.
            Activation { cluster: None, ..self.activation(session)? }.off(lv)?;
        }
        // Another program may have removed the device and left its names in /dev.
        session.nodes.remove(&vg.name, &lv.name).at(format_args!("{}/{}", vg.name, lv.name))
    }

    /// Removes the device of a volume that is about to be renamed. The volume keeps its lock in the cluster, in the
    /// same mode, for [`Opened::activate_again`].
    ///
    /// # Errors
    /// The volume is in use.
    pub fn deactivate_briefly(&mut self, session: &Session, lv: &Lv) -> Result<()> {
        self.deactivated.push(lv.clone());
        Activation { cluster: None, ..self.activation(session)? }.off(lv)
    }

    /// Recreates the device of a volume after [`Opened::deactivate_briefly`], under its current name.
    ///
    /// # Errors
    /// The kernel refuses.
    pub fn activate_again(&mut self, session: &Session, lv: &Lv) -> Result<()> {
        let vg = self.vg();
        if !limits::may_activate(&session.conf, &vg, lv) {
            let name = format!("{}/{}", vg.name, lv.name);
            session
                .say
                .warning(format_args!("{name} is inactive now: volume_list in lvm.conf does not have this name."));
        }
        // The volume has kept its lock, so the mode given here does not change it.
        let on =
            |opened: &mut Self| Activation { cluster: None, ..opened.activation(session)? }.on(lv, LvMode::Exclusive);
        guest_md::activate(session, self, lv, LvMode::Exclusive, on)
    }

    /// Releases the cluster locks of volumes that were deactivated for a change, unless they are still active.
    ///
    /// # Errors
    /// The cluster refuses.
    pub fn unlock_deactivated(&mut self, session: &Session) -> Result<()> {
        let vg = self.vg();
        for lv in std::mem::take(&mut self.deactivated) {
            if !session.has_devices(&vg, &lv)?
                && let Some(cluster) = &mut self.cluster
            {
                cluster.unlock_lv(&vg, &lv)?;
            }
        }
        Ok(())
    }
}

fn check(session: &Session, group: &Group, purpose: Purpose) -> Result<()> {
    let vg = &group.vg;
    let cannot = format!("Cannot process volume group {}", vg.name);
    session.check_access(vg)?;
    if let Some(cause) = &group.unsafe_to_change
        && purpose != Purpose::Deactivate
    {
        return Err(Stop::failed(cause).then(cannot));
    }
    if !purpose.writes() {
        return Ok(());
    }
    if !vg.is_writeable() {
        return Err(Stop::failed(format_args!("Volume group {} is read-only", vg.name)));
    }
    if !matches!(purpose, Purpose::Repair | Purpose::Import) && !vg.is_clustered() {
        missing::check_whole(group)?;
    }
    check_known(vg, "change").map_err(|stop| stop.then(cannot))
}

/// Checks that rewriting the metadata would lose nothing. `verb` names the refused action in the error message.
///
/// # Errors
/// The metadata has something that this version does not know.
pub fn check_known(vg: &Vg, verb: &str) -> Result<()> {
    if vg.unknown.is_empty() {
        return Ok(());
    }
    let things = vg.unknown.iter().take(5).map(String::as_str).collect::<Vec<_>>().join(", ");
    Err(Stop::failed(format_args!(
        "Cannot {verb} VG {}: this version of vg-tool would lose these parts of its metadata: {things}",
        vg.name
    )))
}

fn waits(session: &Session, vg: &Vg, root: &Lv) -> bool {
    session.mapper().is_some_and(|mapper| crate::devices::is_waiting(mapper, vg, root))
}
