//! Controls who may write to a single copy of a guest's mirror: its domain, or an admin who gives up the other copies.

use std::fs::File;

use lvm2_format::{Lv, Vg};
use nines_cli::now;
use nines_sys::blk;

use super::{Half, volume_of};
use crate::args::stop::{Context, Result};
use crate::args::values::LvMode;
use crate::changes::opened::Opened;
use crate::changes::session::Session;
use crate::devices::{dm_uuid, limits};

/// Activates `lv` by calling `on`. If `lv` is a copy in a guest's mirror, its new device is made read-only, unless it
/// is activated for its domain. The kernel keeps the read-only flag when the table changes.
///
/// # Errors
/// `on` has failed, or the cluster has no majority.
pub fn activate(
    session: &Session,
    opened: &mut Opened,
    lv: &Lv,
    mode: LvMode,
    on: impl FnOnce(&mut Opened) -> Result<()>,
) -> Result<()> {
    let vg = &opened.vg();
    let Some(cluster) = &mut opened.cluster else { return on(opened) };
    // Activating a snapshot also activates its origin.
    let origin = vg.snapshot(lv).map_or(lv, |snapshot| snapshot.origin);
    let was_active = session.is_active(vg, origin)?.is_some();
    let is_for_domain = std::env::var_os(replica::FOR_DOMAIN).is_some();
    if origin.id == lv.id && !lv.is_pool() && is_for_domain {
        on(opened)?;
        return if was_active { make_writeable(session, vg, lv) } else { Ok(()) };
    }
    let half = if was_active { None } else { Half::of(cluster, vg, origin)? };
    let Some(half) = half else { return on(opened) };
    // Stay writeable if the domain is migrating here. An admin who hands its volumes over sets no `VG_TOOL_FOR_DOMAIN`.
    let is_migrating_here =
        mode == LvMode::Shared && half.host(cluster)?.is_some() && !cluster.other_holders(vg, lv)?.is_empty();
    if is_migrating_here {
        return on(opened);
    }
    on(opened)?;
    if session.is_active(vg, origin)?.is_some() {
        set_read_only(session, vg, origin, true)?;
        if !session.options.has("accept-stale") {
            let Half { name, domain, .. } = &half;
            session.say.result(format_args!("{name} is read-only, because it is a copy in the mirror of {domain}."));
        }
    }
    Ok(())
}

/// Makes an active volume writeable again, including a table that was loaded while the device was read-only.
fn make_writeable(session: &Session, vg: &Vg, lv: &Lv) -> Result<()> {
    set_read_only(session, vg, lv, false)?;
    if session.is_active(vg, lv)?.is_none_or(|info| !info.read_only) || limits::is_read_only(&session.conf, vg, lv) {
        return Ok(());
    }
    let mapper = session.need_mapper()?;
    let uuid = dm_uuid(vg, lv);
    let name = format!("{}/{}", vg.name, lv.name);
    let table = mapper.table(&uuid).at(&name)?;
    mapper.load(&uuid, &table, false).at(&name)?;
    mapper.resume(&uuid, true).map(drop).at(&name)
}

fn set_read_only(session: &Session, vg: &Vg, lv: &Lv, is_read_only: bool) -> Result<()> {
    let path = session.nodes.path(&vg.name, &lv.name);
    File::open(&path).and_then(|device| blk::set_read_only(&device, is_read_only)).at(path.display())
}

/// A copy in a guest's mirror that is about to change without the other copies.
#[derive(Debug)]
pub struct Alone(Half);

impl Alone {
    /// Checks that a snapshot may be merged into `origin`. `None`: the merge needs no change of a mirror's record.
    ///
    /// # Errors
    /// The origin is a mirror copy, and its domain runs or another copy has newer data.
    pub fn for_merge(opened: &mut Opened, origin: &Lv) -> Result<Option<Self>> {
        let Some(Self(half)) = Self::of(opened, origin)? else { return Ok(None) };
        match (half.copy.is_in_sync(), half.copy.overwrite) {
            (true, _) => Ok(Some(Self(half))),
            // A snapshot of another copy was merged earlier, so this copy is already marked to be overwritten.
            (false, true) => Ok(None),
            (false, false) => Err(half.refusal("and is stale").then(format_args!(
                "Nothing is merged into a stale copy. To give up the newer copies, run this first: vg-tool lvchange \
                 -aey --accept-stale REASON {}",
                half.name
            ))),
        }
    }

    /// Calls `on`, which activates `lv`. If `lv` is a mirror copy, it becomes writeable, and is recorded as the only
    /// in-sync copy with the admin's `reason`.
    ///
    /// # Errors
    /// The domain runs or is saved, the copy has never had all data, another copy is active, or `on` has failed.
    pub fn for_writing(
        session: &Session,
        opened: &mut Opened,
        lv: &Lv,
        reason: &str,
        on: impl FnOnce(&mut Opened) -> Result<()>,
    ) -> Result<()> {
        let vg = opened.vg();
        let Some(alone) = Self::of(opened, lv)? else { return on(opened) };
        let Some(cluster) = &mut opened.cluster else { return on(opened) };
        let Self(half) = &alone;
        if half.copy.state.is_incomplete() {
            return Err(half.refusal("and has never had all data").then(format_args!(
                "It cannot be opened for writing. If the disk that it had before its rebuild is back: vg-tool \
                 lvconvert --repair {}",
                half.name
            )));
        }
        // Another admin may be writing to another copy with `--accept-stale`.
        let others: Vec<_> = half.others().filter_map(|other| volume_of(&vg, other)).collect();
        cluster.check_unlocked(&vg, &others, true)?;
        on(opened)?;
        if session.is_test || session.is_active(&vg, lv)?.is_none() {
            return Ok(());
        }
        alone.record(session, opened, &format!("{} was opened for writing: {reason}", half.name))?;
        make_writeable(session, &vg, lv)
    }

    /// Looks `lv` up, and checks that its domain neither runs nor is saved. `None`: the volume is no mirror copy.
    fn of(opened: &mut Opened, lv: &Lv) -> Result<Option<Self>> {
        let vg = opened.vg();
        let Some(cluster) = &mut opened.cluster else { return Ok(None) };
        let Some(half) = Half::of(cluster, &vg, lv)? else { return Ok(None) };
        cluster.check_unsaved(&vg, &[lv])?;
        match half.host(cluster)? {
            Some(host) => Err(half.refusal(format_args!("which is on {host}")).then("Shut the domain down first.")),
            None => Ok(Some(Self(half))),
        }
    }

    /// Records that this copy is the only one in sync, and that the guest must fully resync the other copies.
    ///
    /// # Errors
    /// The record was not written, so the copy must not change.
    pub fn record(&self, session: &Session, opened: &mut Opened, why: &str) -> Result<()> {
        let Self(half) = self;
        if let Some(cluster) = &mut opened.cluster {
            half.change(cluster, |record| record.with_only(&half.copy.id, now(), why))?;
        }
        for other in half.others() {
            session
                .say
                .result(format_args!("{} is stale now, and gets a full resync from {}.", other.volume, half.name));
        }
        Ok(())
    }
}
