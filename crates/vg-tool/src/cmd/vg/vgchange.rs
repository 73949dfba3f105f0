//! vgchange: activates and deactivates all volumes of groups, or changes properties of groups.

use lvm2_edit::{Retag, set_clustered};
use lvm2_format::Vg;
use lvm2_format::roles::Roles;

use crate::active::mappable;
use crate::change::{Change, change_opened};
use crate::cmd::{Command, no_such_syntax, wrong_usage};
use crate::each::{each, exit_code};
use crate::lock::LvMode;
use crate::opened::{Opened, Purpose};
use crate::opts::opt;
use crate::say::error;
use crate::session::Session;
use crate::stop::{Result, Stop};
use crate::switch::{OPTIONS, switch};
use crate::values::{self, TAG_OPTIONS};
use crate::{inactive, moving, partial, target};

pub const COMMAND: Command = Command {
    name: "vgchange",
    about: "activate or deactivate all volumes of groups, or change groups",
    usage: "-a y|n|ey|sy|--addtag TAG|--deltag TAG|--poll y [VG...], or -c y|n VG...",
    examples: &[
        ("vgchange -ay local", "activate every volume of a group"),
        ("vgchange -an", "deactivate every volume on this host"),
        ("vgchange -cn pool", "take a group out of the cluster, for this host alone"),
        ("vgchange --addtag ssd pool", "give a group a tag"),
    ],
    options: &[
        OPTIONS,
        &[
            opt("clustered", Some('c'), Some("y|n"), "y: lock the group in the cluster; n: do not"),
            opt("poll", None, Some("y"), "go on with the moves of pvmove that this host can carry out; for vg-keeper"),
        ],
        TAG_OPTIONS,
    ],
    run,
};

fn run(session: &Session) -> Result<u8> {
    let options = &session.options;
    let (retag, clustered) = (values::retag(options)?, options.yes_no("clustered")?);
    let is_change = clustered.is_some() || !retag.is_empty();
    if options.has("poll") {
        if is_change || options.has("activate") || options.yes_no("poll")? != Some(true) {
            return Err(no_such_syntax("vgchange"));
        }
        return Ok(exit_code(each(target::groups_or_all(session)?, |name| poll(session, &name).map(|()| true))));
    }
    match options.value("activate") {
        Some(how) if is_change => {
            return Err(Stop::usage(format_args!("Command does not accept option: --activate {how}.")));
        }
        None if !is_change => return Err(no_such_syntax("vgchange")),
        _ => {}
    }
    // Require a name. Otherwise the command would apply to all groups, and make this host's local groups clustered.
    if clustered.is_some() && options.args.is_empty() {
        return Err(wrong_usage("vgchange", "--clustered needs the name of a volume group."));
    }
    let wanted = values::activation(options)?;
    let groups = target::groups_or_all(session)?;
    Ok(exit_code(each(groups, |name| {
        if is_change {
            change(session, &name, &retag, clustered).map(|()| true)
        } else {
            switch_group(session, &name, wanted)
        }
    })))
}

/// Continues the group's pvmoves. Opening the group also updates returned disks, and finishes a killed command's work.
fn poll(session: &Session, name: &str) -> Result<()> {
    session.refuse_test()?;
    let vg = Opened::lock_and_read(session, name, Purpose::Activate)?.vg();
    moving::work(session, &vg, &|_| true, &mut |_| ()).map(drop)
}

fn change(session: &Session, name: &str, retag: &Retag, clustered: Option<bool>) -> Result<()> {
    let purpose = if clustered == Some(true) { Purpose::MakeClustered } else { Purpose::Change };
    change_opened(session, Opened::lock_and_read(session, name, purpose)?, |opened| {
        let old = opened.vg();
        let vg = retag.group(Vg::clone(&old));
        let Some(on) = clustered else { return Ok((Change::Write(vg), ())) };
        if on == old.is_clustered() {
            let not = if on { "" } else { "not " };
            return Err(Stop::failed(format_args!("Volume group \"{name}\" is already {not}clustered.")));
        }
        partial::check_whole(opened.group())?;
        moving::check_none(&old)?;
        // The volumes must be inactive. Otherwise they would lack a lock in a group that becomes clustered, or keep
        // their lock for ever in a group that becomes local.
        inactive::everywhere(session, opened.cluster.as_mut(), &old, &old.lvs.iter().collect::<Vec<_>>())?;
        Ok((Change::Write(set_clustered(vg, on, session.conf.system_id())), ()))
    })?;
    if clustered == Some(false) && session.conf.system_id().is_none() {
        session.say.warning(format_args!("Every host that sees the disks of VG {name} can now use it without a lock."));
    }
    session.say.result(format_args!("Volume group \"{name}\" successfully changed"));
    Ok(())
}

/// Activates or deactivates all volumes of one group. Returns whether that succeeded for every volume.
fn switch_group(session: &Session, name: &str, wanted: Option<LvMode>) -> Result<bool> {
    let purpose = if wanted.is_some() { Purpose::Activate } else { Purpose::Deactivate };
    let mut opened = Opened::lock_and_read(session, name, purpose)?;
    if wanted.is_some() && !session.is_test {
        session.need_mapper()?;
    }
    let vg = opened.vg();
    let roles = Roles::of(&vg);
    let visible = || vg.lvs.iter().filter(|lv| roles.is_visible(lv));
    let (mut complete, mut open, mut active) = (true, 0, 0);
    for lv in visible() {
        let device = session.is_active(&vg, lv)?;
        // In a clustered group this host may hold the lock of an inactive volume. Deactivating the volume releases it.
        let has_lock = opened.cluster.is_some() && mappable(&vg, lv).is_ok();
        if wanted.is_some() || device.is_some() || has_lock {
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
