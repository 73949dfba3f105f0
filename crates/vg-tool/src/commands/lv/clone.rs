//! clone: copies a volume to a new volume. The new volume has a temporary name until all data is on the disk. The
//! volume groups are not locked during the copy.

use std::time::Instant;

use lvm2_edit::{NewVolume, Refusal, Retag, VolumeProperty, create_volume, remove_volumes, rename_volume, set_volume};
use lvm2_format::{Id, Vg};

use crate::args::options::opt;
use crate::args::progress::Progress;
use crate::args::size::in_words;
use crate::args::stop::{OK, Result, Stop, no_such_syntax, wrong_usage};
use crate::args::values::{self, LvMode};
use crate::changes::lv::{create, erase};
use crate::changes::opened::{Opened, Purpose};
use crate::changes::session::Session;
use crate::changes::target::{Named, check_new_volume};
use crate::changes::transaction::{Change, change_group};
use crate::changes::{guest_md, in_use, ranges};
use crate::cluster::lock::{FileLock, Kind};
use crate::commands::Command;
use crate::devices::FirstActivation;
use crate::disks::copy::{Side, Zeros, copy};

pub const COMMAND: Command = Command {
    name: "clone",
    about: "copy a logical volume to a new one",
    usage: "[--thinpool POOL] [-a y|n] VG/LV VG/NEW [DEVICE[:EXTENTS]...]",
    examples: &[
        ("clone pool/virgin pool/web-01 /dev/etherd/e0.1", "a copy on this disk, activated on this host"),
        ("clone --thinpool thin pool/virgin pool/web-02", "a thin copy, which needs no space for zeros"),
    ],
    options: &[&[
        opt("thinpool", None, Some("POOL"), "make the copy a thin volume in this pool of its group"),
        opt("activate", Some('a'), Some("y|n"), "n: deactivate the copy when it is complete"),
    ]],
    run,
};

/// Until the copy is complete, it has this suffix in its name, and this tag.
const UNFINISHED: &str = ".unfinished";
const TAG: &str = "unfinished-clone";

const CLONE_A_SNAPSHOT: &str = "Make a snapshot with lvcreate -s, and clone that.";

/// The names of a volume's group and of the volume.
struct Name {
    vg: String,
    lv: String,
}

fn run(session: &Session) -> Result<u8> {
    let [from, to, devices @ ..] = session.options.args.as_slice() else { return Err(no_such_syntax("clone")) };
    session.refuse_test()?;
    session.check_may_change()?;
    let name = |text| match Named::volume(&session.conf, text)? {
        Named { vg, lv: Some(lv) } => Ok(Name { vg, lv }),
        Named { .. } => Err(wrong_usage("clone", "Please specify a logical volume path.")),
    };
    let from = name(from)?;
    let to = name(to)?;
    check_new_volume("clone", &to.vg, &to.lv)?;
    check_new_volume("clone", &to.vg, &(to.lv.clone() + UNFINISHED))?;
    let stays_active = values::activation(&session.options)?.is_some();
    lvm2_format::name::check(&from.vg).and(lvm2_format::name::check(&from.lv)).map_err(Stop::usage)?;
    // Allow only one clone of a source volume at a time: a second clone would find the volume in use.
    let source_lock = format!("C_{}", lvm2_format::name::dm_name(&from.vg, &from.lv));
    let _source_lock = FileLock::take(&session.conf.locking_dir(), &source_lock, Kind::Exclusive, true)?;
    let (source, was_active) = open_source(session, &from)?;
    let cloned = clone(session, &source, &to, devices, stays_active);
    drop(source);
    if !was_active && let Err(stop) = deactivate(session, &from) {
        session.say.warning(format_args!("{}/{} stays active: {}", from.vg, from.lv, stop.message));
    }
    cloned.map(|()| OK)
}

fn absent(vg: &str, lv: &str) -> Refusal {
    Refusal::NoSuchVolume { vg: vg.to_owned(), lv: lv.to_owned() }
}

/// Opens the volume to be copied. Also returns whether it was active before.
fn open_source(session: &Session, name: &Name) -> Result<(Side, bool)> {
    let mut opened = Opened::lock_and_read(session, &name.vg, Purpose::Activate)?;
    let vg = opened.vg();
    let is_volume = |lv: &&lvm2_format::Lv| !lv.is_pool() && lvm2_format::roles::Roles::of(&vg).is_visible(lv);
    let lv = vg.lv(&name.lv).filter(is_volume).ok_or_else(|| absent(&name.vg, &name.lv))?;
    let device = session.is_active(&vg, lv)?;
    if device.as_ref().is_some_and(|device| device.open_count > 0 && !device.read_only) {
        return Err(Stop::failed(format_args!("Logical volume {}/{} in use.", name.vg, name.lv))
            .then(format_args!("It could change while it is copied. {CLONE_A_SNAPSHOT}")));
    }
    // Several hosts may read a volume that none of them can write.
    let is_shared = !lv.is_writeable() && vg.with_dependents(vg.root(lv)).len() == 1;
    if device.is_none() {
        erase::halves::check_erased(&mut opened, lv)?;
        let mode = if is_shared { LvMode::Shared } else { LvMode::Exclusive };
        guest_md::activate(session, &mut opened, lv, mode, |opened| opened.activation(session)?.on(lv, mode))?;
    } else if !is_shared && let Some(cluster) = &mut opened.cluster {
        cluster.check_exclusive(&vg, lv)?;
    }
    let source = Side::open(&session.nodes.path(&name.vg, &name.lv), false)?;
    let was_active = device.is_some();
    Ok((source, was_active))
}

fn deactivate(session: &Session, name: &Name) -> Result<()> {
    let mut opened = Opened::lock_and_read(session, &name.vg, Purpose::Activate)?;
    let vg = opened.vg();
    opened.activation(session)?.off(lvm2_edit::find(&vg, &name.lv)?)
}

fn clone(session: &Session, source: &Side, to: &Name, devices: &[String], stays_active: bool) -> Result<()> {
    let size = source.size()?;
    let began = Instant::now();
    let group = &to.vg;
    let unfinished = to.lv.clone() + UNFINISHED;
    // Only one command at a time may create this destination volume, even from different sources.
    let making = format!("N_{}", lvm2_format::name::dm_name(group, &to.lv));
    let _making = FileLock::take(&session.conf.locking_dir(), &making, Kind::Exclusive, false)
        .map_err(|stop| stop.then(format_args!("Another command is making {group}/{}.", to.lv)))?;
    discard(session, group, &unfinished)?;
    let (id, zeros) = change_group(session, group, |opened| begin(session, opened, to, size, devices))?;
    let copied = Side::open(&session.nodes.path(group, &unfinished), true).and_then(|target| {
        let before = source.changes();
        let data = copy(source, &target, zeros, &Progress::new(session.say, &format!("{group}/{}", to.lv), size))?;
        // A domain may start on the source during the copy, because domains have priority. So check for writes.
        if source.changes() == before {
            return Ok(data);
        }
        Err(Stop::failed("The source has changed while it was copied.").then(CLONE_A_SNAPSHOT))
    });
    let data = copied.map_err(|stop| match discard(session, group, &unfinished) {
        Ok(()) => stop,
        Err(also) => stop.then(format_args!("{group}/{unfinished} stays: {}", also.message)),
    })?;
    change_group(session, group, |opened| {
        let old = opened.vg();
        let lv = old.lv(&unfinished).filter(|lv| lv.id == id).ok_or_else(|| absent(group, &unfinished))?;
        let vg = Retag { add: Vec::new(), remove: vec![TAG.into()] }.volume(Vg::clone(&old), &unfinished)?;
        let vg =
            rename_volume(set_volume(vg, &unfinished, VolumeProperty::ActivationSkip, false)?, &unfinished, &to.lv)?;
        if stays_active {
            let to_reactivate = in_use::check_renamable(session, opened, &[lv])?;
            return Ok((Change::Reactivate(vg, to_reactivate), ()));
        }
        opened.deactivate_for_good(session, lv)?;
        Ok((Change::Write(vg), ()))
    })?;
    let data = in_words(data / 512);
    let size = in_words(size / 512);
    let seconds = began.elapsed().as_secs_f64();
    session.say.result(format_args!("Copied {size} in {seconds:.1} s, of which {data} are not zeros."));
    session.say.result(format_args!("Logical volume \"{}\" created.", to.lv));
    Ok(())
}

/// Plans the unfinished destination volume. Also returns its id, and how the copy must treat ranges of zeros.
fn begin(
    session: &Session,
    opened: &mut Opened,
    to: &Name,
    size: u64,
    devices: &[String],
) -> Result<(Change, (Id, Zeros))> {
    let old = opened.vg();
    let volume = to.lv.clone() + UNFINISHED;
    if old.lv(&to.lv).is_some() {
        return Err(Refusal::VolumeExists { vg: to.vg.clone(), lv: to.lv.clone() }.into());
    }
    let new = create::new_volume(session, &volume, size.div_ceil(old.extent_size * 512))?;
    let id = new.id;
    let new = NewVolume { tags: vec![TAG.into()], ..new };
    let pool = session.options.value("thinpool").and_then(|pool| pool.rsplit('/').next());
    let vg = match pool {
        Some(pool) => create::thin(session, opened, new, pool, None)?,
        None => create_volume(Vg::clone(&old), new, &ranges::named(opened, devices)?)?,
    };
    // If the pool does not zero new chunks, the rest of a partly written chunk has old data.
    let is_clean =
        |pool: &lvm2_format::Lv| pool.number("zero_new_blocks") == Some(1) || pool.number("chunk_size") == Some(128);
    let zeros = if pool.and_then(|pool| old.lv(pool)).is_some_and(is_clean) { Zeros::Skip } else { Zeros::Write };
    let vg = set_volume(vg, &volume, VolumeProperty::ActivationSkip, true)?;
    let first = FirstActivation {
        volume,
        mode: LvMode::Exclusive,
        wipe: false,
        zero: pool.is_none(),
        is_erased: false,
        yes: true,
    };
    Ok((Change::WriteAndActivate(vg, first), (id, zeros)))
}

/// Removes the unfinished copy that this command, or a killed earlier command, has left.
fn discard(session: &Session, group: &str, name: &str) -> Result<()> {
    change_group(session, group, |opened| {
        let vg = opened.vg();
        let Some(lv) = vg.lv(name).filter(|lv| lv.tags.iter().any(|tag| tag == TAG)) else {
            return Ok((Change::Nothing, ()));
        };
        opened.deactivate_for_good(session, lv)?;
        Ok((Change::Write(remove_volumes(Vg::clone(&vg), &[name.to_owned()])?), ()))
    })
}
