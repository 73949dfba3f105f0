//! `lvconvert --repair` of a thin pool: thin_repair(8) rebuilds the pool's metadata, and the pool gets the result on new
//! extents. The damaged metadata is never written, and one change of the group switches to the new extents.
//!
//! The program works on temporary files. So a command that is killed leaves no device that maps free extents.

use std::fs::File;
use std::os::fd::AsRawFd;
use std::os::unix::fs::{FileExt, OpenOptionsExt};
use std::path::PathBuf;
use std::process::Command;
use std::time::Duration;

use lvm2_edit::{find, renew_metadata};
use lvm2_format::{Lv, Vg};
use md_format::Medium;
use md_format::superblock::Patch;
use nix::fcntl::OFlag;

use crate::args::stop::{Context, Result, Stop};
use crate::changes::lv::create::new_volume;
use crate::changes::opened::Opened;
use crate::changes::session::Session;
use crate::changes::transaction::{Change, change_group};
use crate::changes::{in_use, moving, ranges};
use crate::cluster::lock::still_locked;

/// The timeout for `thin_repair`. The group stays locked while it runs.
const REPAIR_TIMEOUT: Duration = Duration::from_secs(60 * 60);
/// How many bytes are copied at once.
const PIECE: usize = 1 << 20;
/// The magic number of a pool's superblock and two of its offsets (Linux, `drivers/md/dm-thin-metadata.c`).
const MAGIC: u64 = 27_022_010;
const MAGIC_AT: u64 = 32;
const TRANSACTION_AT: u64 = 48;

/// Repairs the pool `name`. Its new metadata gets extents on `devices`, or anywhere.
///
/// # Errors
/// The pool is active, the group has no room, or thin_repair fails. The pool is as it was.
pub fn repair(session: &Session, group: &str, name: &str, devices: &[String]) -> Result<()> {
    let kept = change_group(session, group, |opened| {
        let old = opened.vg();
        let pool = find(&old, name)?;
        let metadata = find(&old, pool.text("metadata").unwrap_or_default())?;
        moving::check_none(&old)?;
        in_use::check_inactive(session, opened.cluster.as_mut(), &old, &old.with_dependents(pool))?;
        let kept = (0..=old.lvs.len())
            .map(|number| format!("{name}_meta{number}"))
            .find(|it| old.lv(it).is_none())
            .unwrap_or_default();
        let new = new_volume(session, &kept, metadata.extents())?;
        let vg = renew_metadata(Vg::clone(&old), &metadata.name, new, &ranges::named(opened, devices)?)?;
        if !session.is_test {
            rebuild(session, opened, &vg, pool, &metadata.name)?;
        }
        Ok((Change::Write(vg), kept))
    })?;
    session.say.warning(format_args!(
        "LV {group}/{kept} holds a backup of the unrepaired metadata. Use lvremove when no longer required."
    ));
    Ok(())
}

/// Reads the volume `metadata` where it is now, and writes its repaired content where `new` has it.
fn rebuild(session: &Session, opened: &Opened, new: &Vg, pool: &Lv, metadata: &str) -> Result<()> {
    let name = format!("{}/{metadata}", new.name);
    let place = |vg: &Vg| {
        opened.world.extents(vg, find(vg, metadata)?).ok_or("its disk is missing, or it is not linear").at(&name)
    };
    let from = place(&opened.vg())?;
    let to = place(new)?;
    let dir = std::env::var_os("TMPDIR").map_or_else(|| "/var/tmp".into(), PathBuf::from);
    let dir_name = format!("a temporary file in {} (see TMPDIR)", dir.display());
    let temporary = || {
        let file =
            File::options().read(true).write(true).mode(0o600).custom_flags(OFlag::O_TMPFILE.bits()).open(&dir)?;
        file.set_len(from.size()).map(|()| file)
    };
    let damaged = temporary().at(&dir_name)?;
    let repaired = temporary().at(&dir_name)?;
    for offset in (0..from.size()).step_by(PIECE) {
        let bytes = from.read(offset, PIECE as u64).at(&name)?;
        if bytes.iter().any(|byte| *byte != 0) {
            damaged.write_all_at(&bytes, offset).at(&dir_name)?;
        }
    }
    let found = thin_repair(session, &damaged, &repaired).map_err(|stop| {
        stop.then(format_args!(
            "Repair of thin metadata volume of thin pool {}/{} failed. Manual repair required!",
            new.name, pool.name
        ))
    })?;
    let wanted = pool.number("transaction_id").unwrap_or_default();
    // A pool is one transaction behind until it has got its messages.
    if found != wanted && (pool.messages().is_empty() || found.checked_add(1) != Some(wanted)) {
        session.say.warning(format_args!(
            "Transaction id {wanted} from pool \"{}/{}\" does not match repaired transaction id {found}.",
            new.name, pool.name
        ));
    }
    for place in (0..to.size()).step_by(PIECE) {
        let mut bytes = vec![0; usize::try_from(to.size() - place).map_or(PIECE, |rest| rest.min(PIECE))];
        repaired.read_exact_at(&mut bytes, place).at(&dir_name)?;
        // Without the lock, another host could have allocated these extents.
        still_locked(opened.cluster.as_ref(), &new.name)?;
        to.write(&Patch { place, bytes }).at(&name)?;
    }
    Ok(())
}

/// Runs the program, and returns the transaction number in the metadata that it has written.
fn thin_repair(session: &Session, input: &File, output: &File) -> Result<u64> {
    let program = session.conf.text("global", "thin_repair_executable").unwrap_or("thin_repair");
    let options = session.conf.list("global", "thin_repair_options").unwrap_or_default();
    let path = |file: &File| format!("/proc/{}/fd/{}", std::process::id(), file.as_raw_fd());
    let mut command = Command::new(program);
    command.args(options.into_iter().filter(|option| !option.is_empty())).args([
        "-i",
        &path(input),
        "-o",
        &path(output),
    ]);
    let ended = nines_sys::child::output(&mut command, 0, REPAIR_TIMEOUT)
        .at(format_args!("Cannot run {program} (package thin-provisioning-tools)"))?;
    let (status, _) = ended.ok_or("timed out").at(program)?;
    if !status.success() {
        return Err(status).at(program);
    }
    let number = |offset| {
        let mut bytes = [0; 8];
        output.read_exact_at(&mut bytes, offset).map(|()| u64::from_le_bytes(bytes)).at(program)
    };
    // The kernel would take empty metadata for a new pool, and give its data blocks away.
    if number(MAGIC_AT)? != MAGIC {
        return Err(Stop::failed(format_args!("{program} has written no metadata.")));
    }
    number(TRANSACTION_AT)
}
