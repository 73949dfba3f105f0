//! Compares the halves of a guest's mirror, and has their bad sectors written again.

use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::time::{Duration, Instant};

use anyhow::{Context as _, anyhow};
use md_format::scrub::{Piece, pieces};
use nines_proto::ctl::ClientError;
use nines_proto::records::copies::Copy;
use nines_proto::records::keys;
use nines_proto::records::unreadable::{Searched, Unreadable};
use nines_sys::blk::Disk;
use replica::sectors::search;

use crate::cluster::Cluster;
use crate::gates::all_gates;
use crate::progress;

/// With more unreadable pieces than this, the whole disk is failing. The scrub ends, and leaves the disk to vg-keeper.
const MOST_BAD: usize = 64;
pub const INTERRUPTED: &str = "a copy has failed, or the domain has moved";
/// How long vg-keeper may take to notice bad sectors in their record, and to write them again.
const MENDS: Duration = Duration::from_secs(120);

/// A half, and its pages that cannot be read.
pub type Bad<'a> = (&'a Copy, Searched);

/// Records the bad sectors, and waits until vg-keeper has written them again. Returns the halves for which it has not.
pub fn mend<'a>(cluster: &mut Cluster, bad: &[Bad<'a>]) -> anyhow::Result<Vec<&'a Copy>> {
    let (client, until, mut unmended) = (&mut cluster.client, Instant::now() + MENDS, Vec::new());
    bad.iter().try_for_each(|(half, searched)| Unreadable::note(client, (&half.id, &half.volume), searched))?;
    for (half, _) in bad {
        let key = format!("{}{}", keys::UNREADABLE, half.id);
        while let (revision, Some(_)) = client.get(&key, false)? {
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

pub fn compare_halves<'a>(halves: [&'a Copy; 2], bad: &mut Vec<Bad<'a>>) -> anyhow::Result<u64> {
    // The devices are opened for each piece, so that the domain can stop or move meanwhile.
    let open = || {
        let gates = all_gates();
        let open = |half: &Copy| {
            let gate = gates.iter().find(|gate| gate.id == half.id && gate.holds && !gate.failed);
            anyhow::Ok(Disk::open_killable(&gate.context(INTERRUPTED)?.device())?)
        };
        anyhow::Ok([open(halves[0])?, open(halves[1])?])
    };
    let read = |piece: &Piece| open().map(|[first, second]| piece.different([&first, &second]));
    let all = open().and_then(|[first, second]| Ok(pieces([&first, &second])?))?;
    let (total, done) = (all.clone().map(|piece| piece.length).sum::<u64>(), AtomicU64::new(0));
    anyhow::ensure!(total > 0, "{} has no md superblock", halves[1].volume);
    let work = || {
        let (mut different, mut unread) = (0, Vec::new());
        for piece in all {
            let began = Instant::now();
            match read(&piece)? {
                Ok(bytes) => different += bytes,
                Err(_) if unread.len() < MOST_BAD => unread.push(piece),
                Err([_, second]) => return Err(anyhow!("{}: cannot be read", halves[usize::from(second)].volume)),
            }
            done.fetch_add(piece.length, Relaxed);
            nines_cli::rest_after(began);
        }
        // Retry the unreadable pieces, because the cause may have been the network.
        for piece in &unread {
            let fails = read(piece)?.map(|bytes| different += bytes).err().unwrap_or_default();
            for (index, disk) in open()?.iter().enumerate().filter(|(index, _)| fails[*index]) {
                let found = search(disk, &[piece.on(index)], |_| true);
                match bad.iter_mut().find(|(half, _)| half.id == halves[index].id) {
                    Some((_, searched)) => {
                        searched.ranges.extend(found.ranges);
                        searched.pages.extend(found.pages);
                    }
                    None => bad.extend((!found.pages.is_empty()).then_some((halves[index], found))),
                }
            }
        }
        Ok(different)
    };
    progress::during(&halves[1].volume, total >> 20, || Some(done.load(Relaxed)), work)
}
