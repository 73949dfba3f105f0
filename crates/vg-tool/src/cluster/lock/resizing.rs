//! The lock of a volume whose file system is being resized. The group is not locked meanwhile, so this lock keeps
//! domains from starting on the volume. The caller of either function must hold the group's lock on this host.

use lvm2_format::{Lv, Vg};

use super::{FileLock, Kind};
use crate::args::conf::Conf;
use crate::args::stop::Result;

fn file_name(vg: &Vg, lv: &Lv) -> String {
    format!("R_{}", vg.id_of(lv))
}

/// Takes the lock. Does not wait, because a resize can take hours.
///
/// # Errors
/// Another command has the lock, or its file cannot be made.
pub fn take(conf: &Conf, vg: &Vg, lv: &Lv) -> Result<FileLock> {
    FileLock::take(&conf.locking_dir(), &file_name(vg, lv), Kind::Exclusive, false).map_err(|stop| {
        stop.then(format_args!(
            "A command is resizing the file system on {}/{}. Try again afterwards.",
            vg.name, lv.name
        ))
    })
}

/// Checks that no command has the lock.
///
/// # Errors
/// As [`take`].
pub fn check_free(conf: &Conf, vg: &Vg, lv: &Lv) -> Result<()> {
    // The lock file rarely exists. Test for it first, because creating one for each volume would slow vgchange down.
    if conf.locking_dir().join(file_name(vg, lv)).exists() { take(conf, vg, lv).map(drop) } else { Ok(()) }
}
