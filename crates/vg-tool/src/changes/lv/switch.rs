//! Activates and deactivates volumes, as the options of lvchange and vgchange say.

use lvm2_format::roles::Roles;
use lvm2_format::{Lv, Vg};

use crate::args::keep_going::each;
use crate::args::options::{Opt, opt};
use crate::args::say::error;
use crate::args::stop::{Context, Result};
use crate::args::values::LvMode;
use crate::changes::guest_md;
use crate::changes::lv::erase::halves::check_erased;
use crate::changes::lv::{lost_snapshots, pool_part};
use crate::changes::opened::{Opened, Purpose};
use crate::changes::properties::volume::set_read_ahead;
use crate::changes::session::Session;
use crate::changes::target::{self, Selection};
use crate::cluster::lock::resizing;
use crate::devices::{limits, mappable};

pub const OPTIONS: &[Opt] = &[
    opt(
        "activate",
        Some('a'),
        Some("y|n|ey|sy"),
        "y, ey: for this host alone; sy: shared with other hosts; n: deactivate",
    ),
    opt("ignoreactivationskip", Some('K'), None, "also activate volumes created with --setactivationskip y"),
    opt(
        "activationmode",
        None,
        Some("MODE"),
        "complete: refuse mirrors that lack a leg; degraded, partial: activate them too",
    ),
    opt("partial", Some('P'), None, "the same as --activationmode partial"),
    opt("refresh", None, None, "make the devices of active volumes agree with the metadata"),
    opt("poll", None, Some("y|n"), "vgchange --poll y alone: go on with moves and rebuilds; for vg-keeper"),
    opt("monitor", None, Some("y|n"), "accepted; vg-extender and vg-keeper watch all volumes"),
    opt("ignoremonitoring", None, None, "accepted, and without effect"),
    opt("force", Some('f'), None, "with lvchange --zero-unreadable: take nothing from stale legs"),
    opt("sysinit", None, None, "accepted, for init scripts"),
    opt("ignorelockingfailure", None, None, "accepted, and without effect"),
];

/// Activates the volume in a mode, or deactivates it with `None`. Skips it if lvm.conf or its flags exclude it.
///
/// # Errors
/// The volume is active on another host, in use, being resized, or of a kind this program cannot map.
pub fn switch(session: &Session, opened: &mut Opened, lv: &Lv, wanted: Option<LvMode>) -> Result<()> {
    // Refuse even a deactivation during a file system resize, because another host could then activate the volume.
    resizing::check_free(&session.conf, &opened.vg(), lv)?;
    let is_dry_run = is_dry_run(session, &opened.vg())?;
    if is_dry_run && wanted.is_none() {
        return Ok(());
    }
    let Some(mode) = wanted else { return off(session, opened, lv) };
    if is_skipped(session, &opened.vg(), lv) {
        session.say.detail(format_args!("Skipping {}, which is not to be activated like this.", lv.name));
        return Ok(());
    }
    if !limits::may_activate(&session.conf, &opened.vg(), lv) {
        let name = format!("{}/{}", opened.vg().name, lv.name);
        session.say.detail(format_args!("Not activating {name} since it does not pass activation filter."));
        return Ok(());
    }
    if session.is_active(&opened.vg(), lv)?.is_none() {
        limits::check_complete(&session.conf, opened.group(), lv)?;
        lost_snapshots::check_obstacles(opened, lv)?;
        // A shared activation is for a migration, whose guest has the half already.
        if mode == LvMode::Exclusive {
            check_erased(opened, lv)?;
        }
        if lv.status.has("FIXED_MINOR") {
            let name = format!("{}/{}", opened.vg().name, lv.name);
            session.say.warning(format_args!("{name} does not get its persistent device number. Use it by its name."));
        }
    }
    if is_dry_run {
        if session.is_test && !pool_part::is_pool_part(&opened.vg(), lv) {
            mappable(&opened.vg(), lv)?;
        }
        return Ok(());
    }
    if pool_part::is_pool_part(&opened.vg(), lv) {
        return pool_part::on(&mut opened.activation(session)?, lv);
    }
    guest_md::activate(session, opened, lv, mode, |opened| opened.activation(session)?.on(lv, mode))?;
    set_read_ahead(session, &opened.vg(), lv)
}

/// Whether to report success without touching a device. Callers rely on the lock of a clustered volume, so for those
/// it is an error if device-mapper is switched off.
fn is_dry_run(session: &Session, vg: &Vg) -> Result<bool> {
    Ok(session.is_test || !(vg.is_clustered() || session.activation_allowed()?))
}

/// Makes the devices of a volume agree with the metadata, if it is active here. A parked volume stays parked.
///
/// # Errors
/// The kernel refuses.
pub fn refresh(session: &Session, opened: &mut Opened, lv: &Lv) -> Result<()> {
    let vg = opened.vg();
    if !lv.is_visible() || session.is_active(&vg, lv)?.is_none() {
        return Ok(());
    }
    mappable(&vg, lv)?;
    let mut activation = opened.activation(session)?;
    if activation.is_parked(lv)? { Ok(()) } else { activation.refresh(vg.root(lv)) }
}

/// Makes the names in /dev agree with the devices, for the volumes on the command line or for all.
///
/// # Errors
/// Device-mapper cannot be used.
pub fn make_nodes(session: &Session) -> Result<bool> {
    let mut selections = Selection::parse(&session.conf, &session.options.args)?;
    if selections.is_empty() {
        selections.extend(target::groups_or_all(session)?.into_iter().map(|vg| Selection { vg, lvs: None }));
    }
    session.need_mapper()?;
    Ok(each(selections, |selection| {
        let mut opened = Opened::lock_and_read(session, &selection.vg, Purpose::Activate)?;
        let vg = opened.vg();
        let complete = each(selection.volumes(&vg).into_iter().filter(|lv| !session.is_test && !lv.is_pool()), |lv| {
            if session.options.has("refresh") {
                refresh(session, &mut opened, lv)?;
            }
            let made = match session.is_active(&vg, lv)? {
                Some(device) => session.nodes.add(&vg.name, &lv.name, device.major, device.minor),
                None => session.nodes.remove(&vg.name, &lv.name),
            };
            made.map(|()| true).at(format_args!("{}/{}", vg.name, lv.name))
        });
        Ok(selection.check_names(&vg) && complete)
    }))
}

fn off(session: &Session, opened: &mut Opened, lv: &Lv) -> Result<()> {
    let vg = opened.vg();
    let mut activation = opened.activation(session)?;
    if pool_part::is_pool_part(&vg, lv) {
        return pool_part::off(&mut activation, lv);
    }
    // Only warn: several domains may use snapshots of one origin. The last domain to end removes all devices.
    if vg.snapshot(lv).is_some()
        && let Some(open) = activation.open_relative(lv)?.filter(|open| open.id != lv.id)
    {
        session.say.warning(format_args!(
            "Snapshot {0}/{1} stays active while {0}/{2} is in use.",
            vg.name, lv.name, open.name
        ));
        return Ok(());
    }
    activation.off(lv)
}

/// Whether this command skips the volume: it has the activation skip flag, or `-aay` excludes it.
#[must_use]
pub fn is_skipped(session: &Session, vg: &Vg, lv: &Lv) -> bool {
    let options = &session.options;
    // `-aay` is what init scripts use when the host starts.
    let at_start = options.value("activate").is_some_and(|how| how.starts_with('a'));
    (lv.flags.has("ACTIVATION_SKIP") && !options.has("ignoreactivationskip"))
        || (at_start && !limits::starts_by_itself(&session.conf, vg, lv))
}

/// Activates or deactivates all volumes of one group. Returns whether that succeeded for every volume.
///
/// # Errors
/// The group cannot be used.
pub fn switch_group(session: &Session, name: &str, wanted: Option<LvMode>) -> Result<bool> {
    let purpose = if wanted.is_some() { Purpose::Activate } else { Purpose::Deactivate };
    let mut opened = Opened::lock_and_read(session, name, purpose)?;
    if wanted.is_some() && !is_dry_run(session, &opened.vg())? {
        session.need_mapper()?;
    }
    let vg = opened.vg();
    let roles = Roles::of(&vg);
    let visible = || vg.lvs.iter().filter(|lv| roles.is_visible(lv));
    let mut complete = true;
    let mut open = 0;
    let mut active = 0;
    for lv in visible() {
        let device = session.is_active(&vg, lv)?;
        // In a clustered group this host may hold the lock of an inactive volume. Deactivating the volume releases it.
        let has_lock = opened.cluster.is_some() && mappable(&vg, lv).is_ok();
        // A part of an inactive pool may be active by itself.
        if wanted.is_some() || device.is_some() || has_lock || (lv.is_pool() && session.has_devices(&vg, lv)?) {
            open += usize::from(device.is_some_and(|device| device.open_count > 0));
            if let Err(stop) = switch(session, &mut opened, lv, wanted) {
                error(&stop.message);
                complete = false;
            }
        }
    }
    // Count only now: switching one volume can also switch an earlier one, such as its origin.
    for lv in visible() {
        active += usize::from(session.is_active(&vg, lv)?.is_some());
    }
    if wanted.is_none() && open > 0 {
        error(format_args!("Can't deactivate volume group \"{}\" with {open} open logical volume(s)", vg.name));
        return Ok(false);
    }
    session.say.result(format_args!("{active} logical volume(s) in volume group \"{}\" now active", vg.name));
    Ok(complete)
}
