//! A volume gets its new extents only when they hold zeros, so that it never shows another volume's data. That is the
//! default in a clustered group. In a local group it takes `--erase`, because LVM2 does not erase.
//!
//! The extents first go to a reserve volume. Each disk's own host erases them, a few seconds at a time and without the
//! group's lock. Whoever works on a reserve holds its lock, and no command changes a reserve that is locked. So an order
//! that comes late finds either the same extents, or no reserve.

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
    old: Vg,
    planned: Vg,
    reserve: Lv,
    hold: Hold,
}

/// Keeps the extents of a volume as they are while it is erased.
struct Hold {
    cluster: Option<Cluster>,
    _file: FileLock,
}

fn file_lock(session: &Session, vg: &Vg, reserve: &Lv, kind: Kind) -> Result<FileLock> {
    FileLock::take(&session.conf.locking_dir(), &format!("M_{}", vg.id_of(reserve)), kind, kind == Kind::Shared)
}

impl Hold {
    /// The caller has the group's lock.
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

    /// Returns when the cluster knows it.
    fn release(self, vg: &Vg, reserve: &Lv) {
        if let Some(mut cluster) = self.cluster {
            // If this fails, the lock ends with the connection.
            let _ = cluster.client.unlock(&vg.id_of(reserve));
        }
    }
}

fn is_held(session: &Session, opened: &mut Opened, reserve: &Lv) -> bool {
    let vg = opened.vg();
    file_lock(session, &vg, reserve, Kind::Exclusive).is_err()
        || opened.cluster.as_mut().is_some_and(|it| !it.other_holders(&vg, reserve).is_ok_and(|all| all.is_empty()))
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
/// It does not.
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

/// Makes a change in two steps. `plan` returns the changed group. Once its new extents are erased, `finish` gets the rest
/// of that result, and makes the change with [`Erased::hand_out`]. It gets `None` if there was nothing to erase. The group
/// is unlocked in between.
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
        Ok((Change::Write(vg), (rest, Some((Erased { old, planned, reserve, hold }, hosts(opened), samples)))))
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
