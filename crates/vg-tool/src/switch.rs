//! Activates and deactivates volumes, as the options of lvchange and vgchange say.

use lvm2_format::{Lv, Vg};

use crate::halves;
use crate::limits;
use crate::lock::{LvMode, resizing};
use crate::opened::Opened;
use crate::opts::{Opt, opt};
use crate::session::Session;
use crate::stop::Result;

pub const OPTIONS: &[Opt] = &[
    opt(
        "activate",
        Some('a'),
        Some("y|n|ey|sy"),
        "y, ey: for this host alone; sy: shared with other hosts; n: deactivate",
    ),
    opt("ignoreactivationskip", Some('K'), None, "also activate volumes created with --setactivationskip y"),
    opt("sysinit", None, None, "accepted, for init scripts"),
    opt("noudevsync", None, None, "do not wait until udev has handled the change"),
    opt("ignorelockingfailure", None, None, "accepted, and without effect"),
];

/// Activates the volume in a mode, or deactivates it with `None`. Skips it if lvm.conf or its flags exclude it.
///
/// # Errors
/// The volume is active on another host, in use, being resized, or of a kind this program cannot map.
pub fn switch(session: &Session, opened: &mut Opened, lv: &Lv, wanted: Option<LvMode>) -> Result<()> {
    // Refuse even a deactivation during a file system resize, because another host could then activate the volume.
    resizing::check_free(&session.conf, &opened.vg(), lv)?;
    if session.is_test {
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
        if lv.status.has("FIXED_MINOR") {
            let name = format!("{}/{}", opened.vg().name, lv.name);
            session.say.warning(format_args!("{name} does not get its persistent device number. Use it by its name."));
        }
    }
    halves::activate(session, opened, lv, mode, |opened| opened.activation(session)?.on(lv, mode))
}

fn off(session: &Session, opened: &mut Opened, lv: &Lv) -> Result<()> {
    let vg = opened.vg();
    let mut activation = opened.activation(session)?;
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
