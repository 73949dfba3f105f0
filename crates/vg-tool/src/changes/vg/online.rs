//! `pvscan --cache`: notes which disks have appeared, and activates a local group once, when its last disk has. The
//! notes are LVM2's files, so udev's rules and scripts may use either program.

use std::fs::{self, File};
use std::io::ErrorKind;
use std::path::Path;

use crate::args::keep_going::each;
use crate::args::options::bad_value;
use crate::args::stop::{Context, Result};
use crate::args::values::LvMode;
use crate::changes::lv::switch::switch_group;
use crate::changes::session::Session;
use crate::changes::target;
use crate::disks::dev;

const DISKS: &str = "/run/lvm/pvs_online";
const GROUPS: &str = "/run/lvm/vgs_online";

/// Notes the disks on the command line. Without any, it begins afresh with all disks. Returns whether
/// every note and activation has succeeded.
///
/// # Errors
/// The notes cannot be written.
pub fn note(session: &Session) -> Result<bool> {
    let options = &session.options;
    let world = session.read_disks()?;
    if let Some(other) = options.value("activate").filter(|how| *how != "ay") {
        return Err(bad_value("activate", other));
    }
    if session.is_test || !session.conf.flag("global", "event_activation", true) {
        return Ok(true);
    }
    for dir in [DISKS, GROUPS] {
        fs::create_dir_all(dir).at(dir)?;
        let notes = fs::read_dir(dir).at(dir)?;
        if options.args.is_empty() {
            for note in notes.flatten() {
                nines_sys::file::remove(&note.path()).at(dir)?;
            }
        }
    }
    let numbers = |device: &dev::Device| format!("{}:{}", device.major, device.minor);
    let is_named = |at: &usize| {
        let names = |text: &String| *text == numbers(&world.pvs[*at].device) || target::pv(&world, text) == Ok(*at);
        options.args.is_empty() || options.args.iter().any(names)
    };
    let members = (0..world.pvs.len()).filter(is_named).filter_map(|at| {
        let (group, _) = world.group_of(at)?;
        Some((&world.pvs[at], group))
    });
    // A clustered volume is activated only for its domain, never because a disk has appeared.
    let own =
        members.filter(|(_, it)| !it.vg.is_clustered() && !it.vg.is_exported() && session.check_access(&it.vg).is_ok());
    Ok(each(own, |(found, group)| {
        let name = found.device.name();
        let vg = &group.vg;
        let text = format!("{}\nvg:{}\ndev:{name}\n", numbers(&found.device), vg.name);
        fs::write(Path::new(DISKS).join(found.label.id.compact()), text).at(DISKS)?;
        session.say.result(format_args!("pvscan[{}] PV {name} online.", std::process::id()));
        if !options.has("activate") || !vg.pvs.iter().all(|pv| Path::new(DISKS).join(pv.id.compact()).exists()) {
            return Ok(true);
        }
        // Only the command that creates the group's note activates the group.
        match File::create_new(Path::new(GROUPS).join(&vg.name)) {
            Err(error) if error.kind() == ErrorKind::AlreadyExists => Ok(true),
            created => created.at(GROUPS).and_then(|_| switch_group(session, &vg.name, Some(LvMode::Exclusive))),
        }
    }))
}
