//! The part of `xen-domctl scrub` for a mirror that the guest keeps with md. It reads and compares the halves, and
//! collects their bad sectors. vg-keeper writes those sectors again from the other half.

use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::time::{Duration, Instant};

use anyhow::{Context as _, anyhow};
use md_format::Medium;
use md_format::scrub::{Piece, pieces};
use nines_proto::ctl::ClientError;
use nines_proto::records::copies::Copy;
use nines_proto::records::keys;
use nines_proto::records::unreadable::Searched;
use nines_sys::blk::Disk;
use replica::sectors::search;

use crate::cluster::Cluster;
use crate::gates::all_gates;
use crate::progress;

/// With more unreadable pieces than this, the whole disk is failing. The scrub ends, and leaves the disk to vg-keeper.
pub const MOST_BAD: usize = 64;
/// Why a scrub has ended early.
pub const INTERRUPTED: &str = "a copy has failed, or the domain has moved";
/// How long vg-keeper may take to notice bad sectors in their record, and to write them again.
pub const MEND_TIMEOUT: Duration = Duration::from_secs(120);

/// A copy, and its pages that cannot be read.
pub type Bad<'a> = (&'a Copy, Searched);

/// Adds the unreadable pages `found` to those that `bad` has for `copy`.
pub fn add_bad<'a>(bad: &mut Vec<Bad<'a>>, copy: &'a Copy, found: Searched) {
    match bad.iter_mut().find(|(known, _)| known.id == copy.id) {
        Some((_, searched)) => {
            searched.ranges.extend(found.ranges);
            searched.pages.extend(found.pages);
        }
        None if found.pages.is_empty() => {}
        None => bad.push((copy, found)),
    }
}

/// Waits up to `timeout` until the recorded bad sectors are written again. Returns the copies for which they are not.
pub fn unmended<'a>(cluster: &mut Cluster, bad: &[Bad<'a>], timeout: Duration) -> anyhow::Result<Vec<&'a Copy>> {
    let client = &mut cluster.client;
    let until = Instant::now() + timeout;
    let mut unmended = Vec::new();
    for (half, _) in bad {
        let key = format!("{}{}", keys::UNREADABLE, half.id);
        while let (revision, Some(_)) = client.current_key(&key)? {
            let Some(left) = until.checked_duration_since(Instant::now()) else {
                unmended.push(*half);
                break;
            };
            match client.watch(&key, revision, Some(left)) {
                Ok(_) | Err(ClientError::Slow { .. }) => {}
                Err(error) => return Err(error.into()),
            }
        }
    }
    Ok(unmended)
}

/// Opens the devices behind the gates of two halves.
pub fn open_active(halves: [&Copy; 2]) -> anyhow::Result<[Disk; 2]> {
    let gates = all_gates();
    let open = |half: &Copy| {
        let gate = gates.iter().find(|gate| gate.id == half.id && gate.holds && !gate.failed);
        anyhow::Ok(Disk::open_killable(&gate.context(INTERRUPTED)?.device())?)
    };
    Ok([open(halves[0])?, open(halves[1])?])
}

/// Returns how many bytes differ. The halves are opened for each piece, so that the domain can start, stop or move meanwhile.
pub fn compare_halves<'a, M: Medium>(
    halves: [&'a Copy; 2],
    open: &impl Fn() -> anyhow::Result<[M; 2]>,
    bad: &mut Vec<Bad<'a>>,
) -> anyhow::Result<u64> {
    let read = |piece: &Piece| open().map(|[first, second]| piece.different([&first, &second]));
    let all = open().and_then(|[first, second]| Ok(pieces([&first, &second])?))?;
    let total = all.clone().map(|piece| piece.length).sum::<u64>();
    let done = AtomicU64::new(0);
    anyhow::ensure!(total > 0, "{} has no md superblock", halves[1].volume);
    let work = || {
        let mut different = 0;
        let mut unread = Vec::new();
        for piece in all {
            let began = Instant::now();
            match read(&piece)? {
                Ok(bytes) => different += bytes,
                Err(_) if unread.len() < MOST_BAD => unread.push(piece),
                Err([_, has_second_failed]) => {
                    let failed = if has_second_failed { halves[1] } else { halves[0] };
                    return Err(anyhow!("{}: cannot be read", failed.volume));
                }
            }
            done.fetch_add(piece.length, Relaxed);
            nines_cli::rest_after(began);
        }

        // Retry the unreadable pieces, because the cause may have been the network.
        for piece in &unread {
            let fails = match read(piece)? {
                Ok(bytes) => {
                    different += bytes;
                    [false; 2]
                }
                Err(fails) => fails,
            };
            for (index, disk) in open()?.iter().enumerate().filter(|(index, _)| fails[*index]) {
                add_bad(bad, halves[index], search(disk, &[piece.on(index)], |_| true));
            }
        }
        Ok(different)
    };
    progress::during(&halves[1].volume, total >> 20, || Some(done.load(Relaxed)), work)
}
