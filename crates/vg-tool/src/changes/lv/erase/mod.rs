//! Fills new extents with zeros before a volume gets them, so that the volume never shows another volume's data. That
//! is the default in a clustered group. In a local group it takes `--erase`, because LVM2 does not erase.
//!
//! An erasure can take hours, so the group is not locked meanwhile. The extents are first given to a "reserve": a
//! temporary volume that keeps other commands from allocating them. Each disk's own host then erases them, a few
//! seconds at a time. Every process that works on a reserve holds its lock, and no command changes a reserve that is
//! locked. So a request to erase that arrives late finds either the same extents, or no reserve.

mod by_hosts;
pub mod halves;
mod piece;
mod samples;

use lvm2_edit::{VolumeProperty, hand_out, is_reserve, is_unerased, rename_volume, reserve};
use lvm2_format::{Lv, Vg};
use nines_proto::ctl::Mode;
pub use piece::{erase_from, erase_new_disk, places};
use samples::Samples;

use crate::args::options::{Opt, opt};
use crate::args::stop::{Result, Stop, wrong_usage};
use crate::changes::lv::create::new_volume;
use crate::changes::mirror::hosts;
use crate::changes::opened::{Opened, Purpose};
use crate::changes::session::Session;
use crate::changes::transaction::{Change, change_group, change_opened, separation};
use crate::cluster::lock::{Cluster, FileLock, Kind, still_locked};

pub const OPTIONS: &[Opt] = &[
    opt("erase", None, None, "fill the new extents with zeros first; the default in a clustered group"),
    opt("no-erase", None, None, "leave the old data in the new extents, as for a recovery"),
];

/// A planned change whose new extents hold zeros.
pub struct Erased {
    /// The group when the change was planned.
    old: Vg,
    /// The group with the change.
    planned: Vg,
    /// The temporary volume that has the new extents for now.
    reserve: Lv,
    hold: Hold,
}

/// The locks that keep the extents of a volume from changing while it is erased.
struct Hold {
    cluster: Option<Cluster>,
    _file: FileLock,
}

fn file_lock(session: &Session, vg: &Vg, reserve: &Lv, kind: Kind) -> Result<FileLock> {
    // The exclusive lock only tests whether somebody erases the volume, so it does not wait.
    let wait = kind == Kind::Shared;
    FileLock::take(&session.conf.locking_dir(), &format!("M_{}", vg.id_of(reserve)), kind, wait)
}

impl Hold {
    /// Takes the locks. The caller must have the group's lock.
    fn take(session: &Session, vg: &Vg, reserve: &Lv) -> Result<Self> {
        let mut cluster = Cluster::join_for(vg)?;
        if let Some(cluster) = &mut cluster {
            let is_locked = cluster.try_lock(&vg.id_of(reserve), Mode::Cr, "erases it")?;
            if !is_locked {
                return Err(Stop::failed(format_args!("{}/{} is active.", vg.name, reserve.name)));
            }
        }
        Ok(Self { cluster, _file: file_lock(session, vg, reserve, Kind::Shared)? })
    }

    /// Releases the locks. Unlike a drop, this waits for the cluster's answer.
    fn release(self, vg: &Vg, reserve: &Lv) {
        if let Some(mut cluster) = self.cluster {
            // If this fails, the lock ends with the connection.
            let _ = cluster.client.unlock(&vg.id_of(reserve));
        }
    }
}

/// Whether a process on any host has a [`Hold`] on the volume. Also true if that cannot be found out.
fn is_held(session: &Session, opened: &mut Opened, reserve: &Lv) -> bool {
    let vg = opened.vg();
    let is_held_here = file_lock(session, &vg, reserve, Kind::Exclusive).is_err();
    if is_held_here {
        return true;
    }
    let Some(cluster) = &mut opened.cluster else { return false };
    match cluster.other_holders(&vg, reserve) {
        Ok(hosts) => !hosts.is_empty(),
        Err(_) => true,
    }
}

/// Whether the command erases the extents that it gives to a volume of `vg`. `shows_old_data`: a user of the volume could
/// read them before writing them.
///
/// # Errors
/// The options contradict each other.
pub fn is_wanted(session: &Session, vg: &Vg, shows_old_data: bool) -> Result<bool> {
    let options = &session.options;
    match (options.has("erase"), options.has("no-erase")) {
        (true, true) => Err(wrong_usage(session.command, "Please specify either --erase or --no-erase but not both.")),
        (true, false) => Ok(true),
        (false, true) => Ok(false),
        (false, false) => Ok(vg.is_clustered() && shows_old_data && options.yes_no("zero")? != Some(false)),
    }
}

/// Checks that the metadata `new` leaves all extents alone that are being erased.
///
/// # Errors
/// The change affects a volume that is being erased.
pub fn check_undisturbed(session: &Session, opened: &mut Opened, new: &Vg) -> Result<()> {
    let old = opened.vg();
    for lv in old.lvs.iter().filter(|lv| is_reserve(lv) || is_unerased(lv)) {
        let stays = new
            .lvs
            .with_id(lv.id)
            .is_some_and(|after| after.segments == lv.segments && is_reserve(&after) == is_reserve(&lv));
        if !stays && is_held(session, opened, lv) {
            return Err(Stop::failed(format_args!("{}/{} is being erased. Try again afterwards.", old.name, lv.name)));
        }
    }
    Ok(())
}

/// Removes the reserves of commands that have failed or were killed.
///
/// # Errors
/// The group cannot be changed.
pub fn free_abandoned(session: &Session, group: &str) -> Result<()> {
    change_group(session, group, |opened| {
        let old = opened.vg();
        let mut vg = Vg::clone(&old);
        for lv in old.lvs.iter().filter(is_reserve) {
            if !is_held(session, opened, lv) && !session.has_devices(&old, lv)? {
                vg.lvs.retain(|other| other.id != lv.id);
            }
        }
        Ok((if vg.lvs.len() == old.lvs.len() { Change::Nothing } else { Change::Write(vg) }, ()))
    })
}

/// Erases the new extents of a change before the change is made.
///
/// 1. `plan` returns the changed group, and a value for `finish`.
/// 2. The new extents go to a reserve, and are erased while the group is unlocked.
/// 3. `finish` locks the group again, and makes the change with [`Erased::hand_out`]. It gets `None` if there was
///    nothing to erase.
///
/// # Errors
/// No volume has got any extent.
pub fn before<P, T>(
    session: &Session,
    mut opened: Opened,
    plan: impl FnOnce(&mut Opened) -> Result<(Vg, P)>,
    finish: impl FnOnce(P, Option<Erased>) -> Result<T>,
) -> Result<T> {
    let group = &opened.vg().name.clone();
    if opened.vg().lvs.iter().any(|lv| is_reserve(&lv)) {
        drop(opened);
        free_abandoned(session, group)?;
        opened = Opened::lock_and_read(session, group, Purpose::Change)?;
    }
    let (rest, work) = change_opened(session, opened, |opened| {
        let old = Vg::clone(&opened.vg());
        let (planned, rest) = plan(opened)?;
        separation::check(session, &old, &planned)?;
        let mut reserve = reserve(&old, &planned, new_volume(session, "", 0)?)?;
        if reserve.segments.is_empty() || session.is_test {
            return Ok((Change::Nothing, (rest, None)));
        }
        reserve.name = format!("erasing_{}", reserve.id.compact().replace(['!', '#'], "_"));
        VolumeProperty::ActivationSkip.set(&mut reserve, true);
        let mut vg = old.clone();
        let hold = Hold::take(session, &old, &reserve)?;
        vg.insert_lv(reserve.clone());
        let samples = Samples::of(opened, &old, &reserve)?;
        let erased = Erased { old, planned, reserve, hold };
        let work = Some((erased, hosts(opened), samples));
        Ok((Change::Write(vg), (rest, work)))
    })?;
    let erased = match work {
        Some((erased, hosts, samples)) => erased.write_zeros(session, &hosts, &samples).map(|()| Some(erased)),
        None => Ok(None),
    };
    let result = erased.and_then(|erased| finish(rest, erased));
    if result.is_err() {
        // If the reserve stays, vg-keeper or the next command that erases frees it.
        let _ = free_abandoned(session, group);
    }
    result
}

impl Erased {
    /// `hosts` has the host of each disk.
    fn write_zeros(&self, session: &Session, hosts: &[String], samples: &Samples) -> Result<()> {
        still_locked(self.hold.cluster.as_ref(), &self.old.name)?;
        samples.mark()?;
        by_hosts::erase(session, &self.old, &self.reserve, hosts, None)?;
        samples.check()
    }

    /// Gives a planned volume another name.
    ///
    /// # Errors
    /// The planned group has that name.
    pub fn rename(&mut self, old: &str, new: &str) -> Result<()> {
        self.planned = rename_volume(self.planned.clone(), old, new)?;
        Ok(())
    }

    /// The group with the planned change.
    ///
    /// # Errors
    /// Another command has changed the volume or the disks meanwhile.
    pub fn hand_out(self, opened: &Opened) -> Result<Vg> {
        self.hold.release(&self.old, &self.reserve);
        hand_out(&opened.vg(), &self.reserve, &self.old, &self.planned)
            .ok_or_else(|| Stop::failed("Another command has changed the volume or the disks meanwhile. Try again."))
    }
}
