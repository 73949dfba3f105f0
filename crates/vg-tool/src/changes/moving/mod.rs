//! Moves the data of volumes to other disks while they are in use: pvmove, and lvconvert --replace.
//!
//! A move is recorded in the group's metadata first (`lvm2_edit::Move`), as a "reserve": a hidden volume that holds the
//! destination extents. The reserve's id also identifies the move.
//!
//! The host that has the volume active then copies it piece by piece, and each piece ends with a change of the
//! metadata. Until that change, all writes go to the old extents. So a move needs no recovery: after a kill, a crash or
//! a migration, the next command copies the same piece again.
//!
//! ```text
//! begin    chooses the destinations, and records or aborts the moves
//! piece    moves the next piece of one volume
//! spans    copies between two disks
//! homes    the cluster's records of where each copy is
//! ```

mod begin;
mod homes;
mod piece;
mod spans;

use std::thread;
use std::time::{Duration, Instant};

use lvm2_edit::Move;
use lvm2_format::{Id, Lv, Vg};
use nines_proto::ctl::{Client, Mode};
use nines_proto::records::keys;

use crate::args::progress::Progress;
use crate::args::stop::{Result, Stop};
use crate::changes::opened::{Opened, Purpose};
use crate::changes::ranges;
use crate::changes::session::Session;
use crate::cluster::lock::{Cluster, FileLock, Kind};
pub use begin::{Request, call_off};
use piece::{Mover, Step};

/// The time between two lines of progress, as for LVM2.
pub const PROGRESS_INTERVAL: Duration = Duration::from_secs(15);
/// The longest poll interval while another process carries out a move.
const POLL_INTERVAL: Duration = Duration::from_secs(2);

/// The right to copy data into a move's reserve, or into a leg that is resynced while its volume is inactive. Only the
/// holder may write to these extents or free them.
pub struct CopyLock {
    /// The connection that holds the lock against other hosts. `None` in a local group.
    pub cluster: Option<Cluster>,
    /// The lock against the other processes of this host.
    _file: FileLock,
}

impl CopyLock {
    /// Takes the locks without waiting. `None`: another process holds them.
    pub fn take(session: &Session, vg: &Vg, target: &Lv) -> Result<Option<Self>> {
        let resource = vg.id_of(target);
        let file = FileLock::take(&session.conf.locking_dir(), &format!("M_{resource}"), Kind::Exclusive, false);
        let Ok(file) = file else { return Ok(None) };
        let mut cluster = Cluster::join_for(vg)?;
        // A removal of `target` needs the same cluster lock, so its extents cannot be freed during the copy.
        if let Some(cluster) = &mut cluster {
            let is_locked = cluster.try_lock(&resource, Mode::Ex, "pvmove")?;
            if !is_locked {
                return Ok(None);
            }
        }
        Ok(Some(Self { cluster, _file: file }))
    }
}

/// Begins a move, and waits for its end unless the command has `--background`.
///
/// # Errors
/// The move cannot begin, has failed, or was aborted.
pub fn run(session: &Session, request: Request<'_>, interval: Duration) -> Result<()> {
    let (vg, reserves) = begin::begin(session, request)?;
    if session.is_test || session.options.has("background") {
        return Ok(());
    }
    let (device, _) = ranges::split(request.from);
    follow(session, &vg, &reserves, device, interval)?;
    let opened = Opened::lock_and_read(session, request.group, Purpose::Activate)?;
    let now = opened.vg();
    let source = ranges::source(&opened, request.from)?;
    let still_on_source = request.volumes(&now, &source);
    if let Some(lv) = still_on_source.first() {
        let name = format!("{}/{}", vg.name, lv.name);
        return Err(Stop::failed(format_args!(
            "{name} is still on {device}: its move was called off, or it was put on that disk meanwhile."
        )));
    }
    session.say.result(format_args!("{device}: Moved: 100.00%"));
    Ok(())
}

/// Carries out the moves that `wanted` selects, as far as this host can. Calls `on_progress` with the new metadata
/// after each piece. Returns whether a move remains that another process has to carry out.
///
/// # Errors
/// A move has failed, and can be resumed later. The other moves were still tried.
pub fn work(
    session: &Session,
    vg: &Vg,
    wanted: &dyn Fn(&Move<'_>) -> bool,
    on_progress: &mut dyn FnMut(&Vg),
) -> Result<bool> {
    let mut is_any_pending = false;
    let mut failure: Option<Stop> = None;
    for pvmove in Move::all(vg).filter(wanted) {
        match carry_out(session, vg, &pvmove, on_progress) {
            Ok(has_ended) => is_any_pending |= !has_ended,
            Err(stop) => {
                failure = Some(match failure {
                    Some(earlier) => earlier.then(stop.message),
                    None => stop,
                });
            }
        }
    }
    match failure {
        Some(stop) => Err(stop),
        None => Ok(is_any_pending),
    }
}

/// Copies all remaining pieces of one move. Returns false if another process or host has to do that.
fn carry_out(session: &Session, vg: &Vg, pvmove: &Move<'_>, on_progress: &mut dyn FnMut(&Vg)) -> Result<bool> {
    let Some(lock) = CopyLock::take(session, vg, pvmove.reserve)? else { return Ok(false) };
    let mut mover = Mover::new(session, vg, pvmove.reserve.id, lock.cluster.as_ref());
    loop {
        match mover.piece()? {
            Step::Moved(now) => on_progress(&now),
            Step::Ended => return Ok(true),
            Step::Elsewhere => return Ok(false),
        }
    }
}

/// Waits until the moves with these reserve volumes have ended, and carries out those that this host can. Prints the
/// progress under the name `what` after each `interval`.
///
/// # Errors
/// As [`work`].
pub fn follow(session: &Session, vg: &Vg, reserves: &[Id], what: &str, interval: Duration) -> Result<()> {
    let wanted = |pvmove: &Move<'_>| reserves.contains(&pvmove.reserve.id);
    let total: u64 = Move::all(vg).filter(wanted).map(|pvmove| u64::from(pvmove.total)).sum();
    let bytes = |extents: u64| extents.saturating_mul(vg.extent_size * 512);
    let left = |vg: &Vg| Move::all(vg).filter(wanted).map(|pvmove| pvmove.left.len() as u64).sum::<u64>();
    let left_at_start = left(vg);
    let mut printed = Instant::now();
    let progress = Progress::new(session.say, what, bytes(left_at_start));
    let mut on_progress = |now: &Vg| {
        progress.show(bytes(left_at_start.saturating_sub(left(now))));
        if !progress.is_shown() && left(now) > 0 && printed.elapsed() >= interval {
            // In hundredths of a percent.
            let share = total.saturating_sub(left(now)) * 10_000 / total.max(1);
            session.say.result(format_args!("{what}: Moved: {}.{:02}%", share / 100, share % 100));
            printed = Instant::now();
        }
    };
    let mut now = vg.clone();
    let mut has_waited = false;
    while Move::all(&now).any(|pvmove| wanted(&pvmove)) {
        let is_any_pending = work(session, &now, &wanted, &mut on_progress)
            .map_err(|stop| stop.then("To go on later: vg-tool pvmove"))?;
        if is_any_pending {
            if !has_waited {
                has_waited = true;
                session
                    .say
                    .warning("Waiting for another pvmove, or for vg-keeper on the host that has the volume active.");
            }
            wait_for_change(&now);
        }
        let opened = Opened::lock_and_read(session, &vg.name, Purpose::Activate)?;
        now = Vg::clone(&opened.vg());
        drop(opened);
        on_progress(&now);
    }
    Ok(())
}

/// Waits until the group changes, at most for [`POLL_INTERVAL`]. For a local group, which has no notifications, just sleeps.
fn wait_for_change(vg: &Vg) {
    let key = keys::group(vg.id.compact());
    let until = Instant::now() + POLL_INTERVAL;
    let watch = |mut client: Client| {
        client.last_seen_key(&key).and_then(|(revision, _)| client.watch(&key, revision, Some(POLL_INTERVAL)))
    };
    if vg.is_clustered() {
        let watched = Client::connect(None).and_then(watch);
        if watched.is_ok() {
            return;
        }
    }
    thread::sleep(until.saturating_duration_since(Instant::now()));
}

/// Checks that no volume of the group is being moved.
///
/// # Errors
/// A move has not ended, or extents are being erased.
pub fn check_none(vg: &Vg) -> Result<()> {
    if let Some(lv) = vg.lvs.iter().find(lvm2_edit::is_reserve) {
        let name = format!("{}/{}", vg.name, lv.name);
        return Err(Stop::failed(format_args!(
            "{name} is being erased. Wait, or lvremove it if its command was killed."
        )));
    }
    if Move::all(vg).next().is_none() {
        return Ok(());
    }
    Err(Stop::failed(format_args!(
        "VG {} has a pvmove in progress. To wait for it: vg-tool pvmove. To call it off: vg-tool pvmove --abort",
        vg.name
    )))
}
